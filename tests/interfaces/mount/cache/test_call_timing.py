"""The time for which a call waits for the mount is added to the time since it may have started, within bounds."""

import pytest

from raftfs.interfaces.mount.kernel.call_timing import LOOKUP_TO_USE_S, THREADS_MAX, CallTimer, earliest_call_start_s


def waited_s(timer: CallTimer, thread: int, now_s: float) -> float:
    timer.begin_request(thread, now_s)
    return now_s - LOOKUP_TO_USE_S - earliest_call_start_s()


async def test_recent_waits_of_the_same_thread_count_once() -> None:
    timer = CallTimer()
    for start_s, end_s in ((1, 5), (10, 13), (12, 14), (14.5, 20)):
        timer.note_wait(7, start_s, end_s)
    assert waited_s(timer, 7, 20.25) == pytest.approx(9.5)
    assert waited_s(timer, 7, 20.75) == pytest.approx(5.5)
    assert waited_s(timer, 7, 21.25) == pytest.approx(0)
    assert waited_s(timer, 8, 20.25) == pytest.approx(0)


async def test_records_are_bounded() -> None:
    timer = CallTimer()
    for second in range(1000):
        timer.note_wait(0, second, second + 1)
    assert 1 < waited_s(timer, 0, 1000) < 100
    for thread in range(1, THREADS_MAX + 1):
        timer.note_wait(thread, 999, 1000)
    assert waited_s(timer, 0, 1000) == 0
