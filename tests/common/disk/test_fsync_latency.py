"""The histogram of fsync latencies, measured with an injected clock."""

import itertools

import pytest

from raftfs.common.disk.fsync import LATENCY_BUCKETS_S, RECENT_SYNCS, LatencyHistogram


def test_nothing_is_recorded_without_a_clock() -> None:
    times = LatencyHistogram()
    with times.measure():
        pass
    assert times.counts_and_sum() == ([0] * (len(LATENCY_BUCKETS_S) + 1), 0.0)


def test_each_sync_is_counted_in_its_bucket_even_if_it_fails() -> None:
    times = LatencyHistogram()
    moments = itertools.chain([0.0, 0.0005], [1.0, 1.003], [2.0, 102.0])
    times.clock = lambda: next(moments)
    with times.measure():
        pass
    with pytest.raises(OSError, match="gone"), times.measure():
        raise OSError("gone")
    with times.measure():
        pass
    counts, sum_s = times.counts_and_sum()
    assert counts[0] == 1  # a bucket includes its upper bound
    assert counts[LATENCY_BUCKETS_S.index(0.005)] == 1
    assert counts[-1] == 1
    assert sum(counts) == 3
    assert sum_s == pytest.approx(100.0035)


def test_median_covers_only_recent_syncs() -> None:
    times = LatencyHistogram()
    assert times.median_s() is None
    moments = iter([*[0.0, 7.0] * RECENT_SYNCS, *[0.0, 1.0] * 51, *[0.0, 3.0] * 49])
    times.clock = lambda: next(moments)
    for _ in range(2 * RECENT_SYNCS):
        with times.measure():
            pass
    assert times.median_s() == 1.0
