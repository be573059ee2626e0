"""The histogram of fsync latencies, measured with an injected clock."""

from __future__ import annotations

import itertools

import pytest

from raftfs.disk.fsync import RECENT_SYNCS, TIMES_S, Times


def test_without_a_clock_nothing_is_counted() -> None:
    times = Times()
    with times.measured():
        pass
    assert times.read() == ([0] * (len(TIMES_S) + 1), 0.0)


def test_each_sync_is_counted_in_its_class_also_one_that_fails() -> None:
    times = Times()
    moments = itertools.chain([0.0, 0.0005], [1.0, 1.003], [2.0, 102.0])
    times.clock = lambda: next(moments)
    with times.measured():
        pass
    with pytest.raises(OSError, match="gone"), times.measured():
        raise OSError("gone")
    with times.measured():
        pass
    counts, sum_s = times.read()
    assert counts[0] == 1  # a bucket includes its upper bound
    assert counts[TIMES_S.index(0.005)] == 1
    assert counts[-1] == 1
    assert sum(counts) == 3
    assert sum_s == pytest.approx(100.0035)


def test_the_median_is_of_the_last_ones() -> None:
    times = Times()
    assert times.median_s() is None
    moments = iter([*[0.0, 7.0] * RECENT_SYNCS, *[0.0, 1.0] * 51, *[0.0, 3.0] * 49])
    times.clock = lambda: next(moments)
    for _ in range(2 * RECENT_SYNCS):
        with times.measured():
            pass
    assert times.median_s() == 1.0
