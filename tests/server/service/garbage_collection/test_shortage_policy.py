"""When expendable history is pruned, and whose. Time is simulated, with the default timing of garbage collection."""

from collections import deque

import pytest

from raftfs.server.service.cluster.status import NodeStatus
from raftfs.server.service.garbage_collection import shortage_policy as policy
from raftfs.server.service.garbage_collection.disk_trends import DiskTrends
from raftfs.server.service.garbage_collection.shortage_policy import Amount, Cut, History, Timing
from raftfs.server.state.storage.released_chunks import ChunkTurnover

GB = 10**9  # one percent of the disk
TIMING = Timing(collection_delay_s=720)


class Member:
    """A disk of 100 GB with a reserve of 1 GB, which is sampled once a minute."""

    def __init__(self, share=1.0):
        self.trends = DiskTrends()
        self.now_s = 0
        self.counters = ChunkTurnover(0, 0)
        self.share = share

    def run(self, minutes, free, *, added=0, released=0, full=False):
        status = NodeStatus(0, 0, 0, 0, 1, 8, free_bytes=free, total_bytes=100 * GB, reserve_bytes=GB, full=full)
        for _ in range(minutes):
            self.now_s += 60
            self.counters = ChunkTurnover(self.counters.added_bytes + added, self.counters.released_bytes + released)
            self.trends.record_space(self.now_s, {"n1": status}, TIMING)
            self.trends.record_turnover(self.now_s, self.counters, TIMING)
        return self

    @property
    def disks(self):
        return self.trends.describe_disks(self.now_s, {"n1": self.share}, TIMING)

    def plan(self, **sizes):
        cuts = policy.plan_cuts(self.disks, {name: History(size, 0) for name, size in sizes.items()})
        return {cut.bucket: cut.size for cut in cuts}


@pytest.mark.parametrize("free", [13 * GB, 0])
def test_shortage_is_warned_about_at_once_and_relieved_only_when_it_has_lasted(free):
    histories = {"b": History(30 * GB, 0)}
    member = Member().run(30, 16 * GB)
    assert not policy.may_be_at_risk(member.disks, 0)
    for _ in range(12):
        member.run(1, free)
        assert policy.find_buckets_at_risk(member.disks, histories) == {"b"}
        assert not policy.plan_cuts(member.disks, histories)
    member.run(1, free)
    assert policy.plan_cuts(member.disks, histories) == [Cut("b", 15 * GB - max(free, GB), is_urgent=not free)]


def test_repeated_shortages_do_not_add_up():
    assert not Member().run(11, 0).run(1, 20 * GB).run(11, 0).plan(b=30 * GB)


def test_unobserved_time_is_no_evidence():
    member = Member().run(5, 0)
    assert not member.plan(b=30 * GB)
    member.now_s += 3600
    assert not member.run(1, 0).plan(b=30 * GB)


def test_spike_neither_deepens_a_lasting_shortage_nor_makes_it_urgent():
    member = Member().run(30, 14 * GB).run(5, 0, full=True)
    assert policy.plan_cuts(member.disks, {"b": History(30 * GB, 0)}) == [Cut("b", GB, is_urgent=False)]


def test_garbage_counts_as_free():
    assert Member().run(30, 10 * GB).run(1, 10 * GB, released=4 * GB).plan(b=30 * GB) == {"b": GB}


def test_disk_without_inodes_is_short_despite_free_bytes():
    assert Member().run(30, 50 * GB, full=True).plan(b=30 * GB)


@pytest.mark.parametrize(("share", "cuts"), [(0.5, {"b": 4 * GB}), (0, {})])
def test_member_gains_only_its_share(share, cuts):
    assert Member(share).run(30, 13 * GB).plan(b=30 * GB) == cuts


@pytest.mark.parametrize(
    ("free", "sizes", "cuts"),
    [
        pytest.param(10 * GB, {"a": 6 * GB, "b": 7 * GB}, {"b": 5 * GB}, id="the largest suffices"),
        pytest.param(10 * GB, {"a": 2 * GB, "b": 4 * GB, "c": 3 * GB}, {"b": 4 * GB, "c": GB}, id="two are needed"),
        pytest.param(10 * GB, {"a": 3 * GB}, {}, id="too small for the shortfall"),
        pytest.param(15 * GB - 1, {"a": 50_000}, {}, id="tiny, like the shortfall"),
        pytest.param(0, {"a": GB // 2}, {}, id="tiny, on a full disk"),
        pytest.param(3 * GB, {"a": 3 * GB, "b": 50_000}, {"a": 2 * GB}, id="doubles the usable space"),
        pytest.param(0, {"a": 3 * GB, "b": 50_000}, {"a": GB}, id="lets writes resume"),
    ],
)
def test_only_history_that_helps_is_pruned(free, sizes, cuts):
    assert Member().run(30, free).plan(**sizes) == cuts


def test_many_small_histories_help_together():
    assert len(Member().run(30, 13 * GB).plan(**{str(number): GB // 10 for number in range(500)})) == 20


def every(minutes, size):
    return [Amount(age_s, size) for age_s in range(0, 4 * 3600, 60 * minutes)]


@pytest.mark.parametrize(
    ("ended", "written", "growth"),
    [
        pytest.param(every(1, GB), every(1, GB), 24 * GB, id="rewriting"),
        pytest.param(every(64, 8 * GB), every(1, GB), 3 * GB, id="hourly compaction"),
        pytest.param([Amount(239, 9 * GB), Amount(241, 9 * GB)], every(1, GB), 0, id="one deletion during an import"),
        pytest.param([Amount(5, 9 * GB), *every(1, 10)], every(1, GB), 480, id="and a heartbeat"),
        pytest.param(every(1, GB), [], 0, id="deleting only"),
    ],
)
def test_only_steady_replacement_is_growth(ended, written, growth):
    assert policy.forecast_growths({"b": ended}, written, TIMING) == {"b": pytest.approx(growth)}


def test_forecast_costs_only_the_growing_history():
    histories = {"trash": History(40 * GB, 1000), "metrics": History(5 * GB, 50 * GB)}
    assert policy.plan_cuts(Member().run(1, 30 * GB).disks, histories) == [Cut("metrics", 5 * GB, is_urgent=True)]
    del histories["metrics"]
    assert not policy.plan_cuts(Member().run(5, 0, added=10 * GB).disks, histories)


def test_forecast_ignores_the_spike_of_another_program():
    member = Member().run(30, 50 * GB, added=GB // 10).run(3, 0, added=GB // 10)
    assert not policy.plan_cuts(member.disks, {"b": History(20 * GB, 3 * GB)})


@pytest.mark.parametrize(("free", "per_minute"), [(60 * GB, 2 * GB), (30 * GB, GB // 5), (8 * GB, GB // 10)])
def test_steady_rewriter_is_warned_about_first_and_never_fills_the_disk(free, per_minute):
    member = Member()
    garbage = deque([0] * 12)  # by minute
    history = 0
    for _ in range(400):
        free += garbage.popleft() - per_minute
        history += per_minute
        assert free > GB
        member.run(1, free, added=per_minute, released=garbage[-1])
        growth = policy.forecast_writes(member.trends.list_writes(member.now_s), TIMING)
        histories = {"metrics": History(history, growth), "documents": History(GB // 100, 0)}
        cuts = policy.plan_cuts(member.disks, histories)
        if cuts:
            assert policy.may_be_at_risk(member.disks, growth)
            assert {cut.bucket for cut in cuts} == policy.find_buckets_at_risk(member.disks, histories) == {"metrics"}
        outside_read_window = max(0, history - 5 * per_minute)
        garbage.append(min(max((cut.size for cut in cuts), default=0), outside_read_window))
        history -= garbage[-1]
