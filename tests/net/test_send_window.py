"""The send window on a simulated link with an unlimited queue, in virtual time."""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Callable

import pytest

from raftfs.net.send_window import SendWindow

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
