"""The send window on a simulated link with an unlimited queue, in virtual time."""

import heapq
import itertools
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

import pytest

from raftfs.common.net.send_window import SendWindow

MBIT = 125_000


def simulate(
    bytes_per_s: float, starts_s: list[float], acknowledged_s: Callable[[float], float]
) -> tuple[float, float]:
    """Simulate connections that start at ``starts_s`` and share a link for a minute. ``acknowledged_s`` maps the time
    at which bytes cross the link to the time of their acknowledgement. Return utilization and peak queueing delay."""
    order, free_s, busy_s, longest_s = itertools.count(), 0.0, 0.0, 0.0
    events = [(start_s, next(order), SendWindow(), False) for start_s in starts_s]
    while (event := heapq.heappop(events))[0] < 60:
        now_s, _, window, is_acknowledgement = event
        if is_acknowledgement:
            window.record_ack(now_s)
        while window.can_send(now_s):
            if wait_s := window.pacing_delay_s(now_s):
                heapq.heappush(events, (now_s + wait_s, next(order), window, False))
                break
            size = window.segment_bytes
            assert window.record_sent(size, now_s)
            free_s = max(free_s, now_s) + size / bytes_per_s
            busy_s, longest_s = busy_s + size / bytes_per_s, max(longest_s, free_s - now_s)
            heapq.heappush(events, (acknowledged_s(free_s), next(order), window, True))
    return busy_s / 60, longest_s


@pytest.mark.sample(7)
@pytest.mark.parametrize("starts_s", [[0.0], [0.0, 0.0], [0.0, 2.3, 7.1, 11.9]], ids=["one", "two", "latecomers"])
@pytest.mark.parametrize("round_trip_s", [0.001, 0.02, 0.3])
@pytest.mark.parametrize("mbit", [2, 20, 500])
def test_link_is_saturated_while_its_queue_stays_short(mbit: int, round_trip_s: float, starts_s: list[float]) -> None:
    utilization, queue_s = simulate(mbit * MBIT, starts_s, lambda at_s: at_s + round_trip_s)
    assert utilization > 0.8
    assert queue_s < 0.2 * len(starts_s) + 1.5 * round_trip_s


def test_latency_increase_is_not_mistaken_for_a_queue() -> None:
    utilization, _ = simulate(20 * MBIT, [0.0], lambda at_s: at_s + (0.001 if at_s < 3 else 0.3))
    assert utilization > 0.7


def test_receiver_that_reads_in_bursts_gets_over_a_megabyte_per_burst() -> None:
    utilization, _ = simulate(500 * MBIT, [0.0], lambda at_s: (at_s // 0.2 + 1) * 0.2 + 0.001)
    assert utilization * 500 * MBIT * 0.2 > 2**20


ROUND_TRIP_S = 0.05
MEDIUM_CHUNK_BYTES = 257 * 1024  # with its header


class Transfer(NamedTuple):
    round_trips: int
    longest_queue_s: float


def transfer(window: SendWindow, size: int, start_s: float, mbit: int) -> Transfer:
    """Send ``size`` bytes over an idle link, until all are acknowledged."""
    now_s = free_s = start_s
    longest_queue_s = 0.0
    acknowledgements_s = deque[float]()
    while size > 0 or acknowledgements_s:
        if size > 0 and window.can_send(now_s):
            segment_bytes = window.segment_bytes
            assert window.record_sent(segment_bytes, now_s)
            size -= segment_bytes
            free_s = max(free_s, now_s) + segment_bytes / (mbit * MBIT)
            longest_queue_s = max(longest_queue_s, free_s - now_s)
            acknowledgements_s.append(free_s + ROUND_TRIP_S)
        else:
            now_s = acknowledgements_s.popleft()
            window.record_ack(now_s)
    return Transfer(round((now_s - start_s) / ROUND_TRIP_S), longest_queue_s)


def test_medium_chunk_takes_two_round_trips_after_each_pause() -> None:
    window = SendWindow()
    assert transfer(window, MEDIUM_CHUNK_BYTES, 0, mbit=1000).round_trips == 4
    assert transfer(window, MEDIUM_CHUNK_BYTES, 2, mbit=1000).round_trips == 2
    transfer(window, 24 * 1024, 4, mbit=1000)  # too short to test the path
    assert transfer(window, MEDIUM_CHUNK_BYTES, 3600, mbit=1000).round_trips == 2


@pytest.mark.parametrize("mbit", [2, 5, 20, 25, 50])
def test_queue_stays_short_if_the_link_has_become_slow_during_a_pause(mbit: int) -> None:
    window = SendWindow()
    transfer(window, 16 * 2**20, 0, mbit=1000)
    assert transfer(window, 2**20, 2, mbit).longest_queue_s < 0.2
