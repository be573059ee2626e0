"""Random schedules with membership changes: all guarantees hold, and each membership rule is necessary.

Each name stands for one data directory and joins at most once, which the roster enforces with UUIDs in production. A
removed node keeps running with its old state.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest

from raftfs.errors import CorruptData
from raftfs.fault_injection.checkers.invariants import Violation
from raftfs.server.consensus.core.progress import Progress
from raftfs.server.consensus.core.raft import Raft, SafetyViolation
from raftfs.server.consensus.log.membership import Configuration, MemberRecord
from tests.server.consensus.core.test_random_schedules import memory_directory
from tests.server.consensus.harness.cluster import ELECTION_S
from tests.server.consensus.harness.guarded_cluster import GuardedCluster, GuardedMaker
from tests.server.consensus.harness.plain_cluster import virtual_engine
from tests.server.consensus.harness.schedules import Schedule
from tests.support.stages import batches

STEPS = 5000
CHANGES = 8.0  # relative to the schedule's other actions


@pytest.fixture(autouse=True)
def quiet() -> Iterator[None]:
    logging.disable(logging.CRITICAL)
    yield
    logging.disable(logging.NOTSET)


class Changing(Schedule):
    """A schedule in which every node that believes it is the leader adds, promotes and removes members."""

    def __init__(self, cluster: GuardedCluster, seed: int) -> None:
        self.changes = 0
        self.was: set[str] = set(cluster.voters)
        self.guarded = cluster
        super().__init__(cluster, seed, power=True)
        self._actions.append(self._change)
        self._weights.append(CHANGES)

    def _change(self) -> None:
        leaders = [name for name in self._live() if self.cluster.is_leader(name)]
        if not leaders:
            return
        leader = self.random.choice(leaders)
        raft = self.guarded.nodes[leader].raft
        new = self._next(raft.configuration, leader)
        if new is None:
            return
        with suppress(ValueError):
            if raft.change(new) is not None:
                self.changes += 1
                self.was |= new.ids
        self.guarded._settle(leader)
        self._look(leader)

    def _next(self, present: Configuration, leader: str) -> Configuration | None:
        learners = sorted(present.ids - present.voters)
        strangers = sorted(set(self.cluster.names) - self.was)
        gone = sorted(present.ids - {leader})
        kind = self.random.choice(("add", "promote", "promote", "remove"))
        if kind == "add" and strangers:
            return present.with_member(MemberRecord(self.random.choice(strangers), "", "", voter=False))
        if kind == "promote" and learners:
            return present.with_member(MemberRecord(self.random.choice(learners), "", ""))
        if kind == "remove" and gone and len(present.voters) > 1:
            return present.without(self.random.choice(gone))
        return None

    def _members(self) -> list[str]:
        """Return the members in the newest configuration of the leader with the highest term."""
        leaders = [name for name in self._live() if self.cluster.is_leader(name)]
        if not leaders:
            return self.cluster.names
        leader = max(leaders, key=self.cluster.term)
        return sorted(self.guarded.nodes[leader].raft.configuration.ids)


def run(seed: int, names: str = "abcdefgh", voters: str = "abc", **options: Any) -> Changing:
    with virtual_engine(seed) as clock, memory_directory() as directory:
        cluster = GuardedCluster(
            names, clock, directory, voters=voters, lazy_disk=True, segment_bytes=4096, tail_bytes_max=1024, **options
        )  # fmt: skip
        try:
            schedule = Changing(cluster, seed)
            schedule.run(STEPS)
            return schedule
        finally:
            cluster.close()


def _seeds() -> list[Any]:
    first, _, stop = os.environ.get("RAFTFS_MEMBERSHIP_SCHEDULES", "0-50").partition("-")
    return batches(range(int(first), int(stop)), 5)


@pytest.mark.parametrize("seeds", _seeds())
def test_every_promise_is_kept_while_members_come_and_go(seeds: range) -> None:
    changes = acknowledged = 0
    for seed in seeds:
        try:
            schedule = run(seed)
        except Exception as error:
            raise AssertionError(f"seed {seed}: {error}") from error
        changes += schedule.changes
        acknowledged += len(schedule.answered_at)
    assert changes > len(seeds)
    assert acknowledged > 10 * len(seeds)


class ListenersCount(Raft):
    """Counts a learner's acknowledgement as if every voter had sent it."""

    def _count_ack(self, peer: str, progress: Progress) -> None:
        super()._count_ack(peer, progress)
        if peer in self._learners:
            for voter in sorted(self.state.peers):
                reached = min(progress.match_index, self.journal.durable_index) + 1
                self._engine.deliver(voter, type="next_node_idx", next_node_idx=reached, reset=False, success=True)


class TwoAtOnce(Raft):
    """Starts a membership change before the previous one is committed."""

    def check_change(self, new: Configuration) -> None:
        if not self.state.leads_with_committed_term or self.state.me not in new.voters:
            raise ValueError("not now")


class TooNew(Raft):
    """Changes the membership before an entry of its own term is committed."""

    def check_change(self, new: Configuration) -> None:
        if self.configuration_index > self.state.commit_index or self.state.me not in new.voters:
            raise ValueError("not now")


class AtCommit(Raft):
    """Applies a configuration only once it is committed."""

    def update_configuration(self) -> None:
        newest = self.journal.configuration
        if newest is None or newest[0] <= self.state.commit_index:
            super().update_configuration()

    def tick(self, applied_index: int) -> None:
        self.update_configuration()
        super().tick(applied_index)


@pytest.mark.deep
@pytest.mark.parametrize(
    ("left_out", "first"),
    [({"raft": TwoAtOnce}, 0), ({"raft": AtCommit}, 110)],
    ids=["two changes at once", "counted at commit"],
)
def test_a_rule_of_changes_that_is_left_out_is_missed(left_out: dict[str, Any], first: int) -> None:
    for seed in range(first, first + 100):
        try:
            run(seed, **left_out)
        except (Violation, SafetyViolation, CorruptData) as error:
            if not (isinstance(error, Violation) and error.rule == "liveness"):
                print(f"seed {seed}: {error}")
                return
    pytest.fail("no schedule needed the rule")


def two_leaders_change_the_members(cluster: GuardedCluster) -> None:
    """``a`` adds ``e`` and is partitioned with it. ``b`` removes ``a`` in the next term, which reaches only ``c``. Then
    ``a`` is re-elected by ``d`` and ``e`` (Ongaro, raft-dev, July 2015). Too rare for random schedules.

    Raises ValueError if the rule is enforced, because ``b`` has committed nothing in its term.
    """
    network, nodes = cluster.network, cluster.nodes
    cluster.elect("a")
    cluster.run(0.5)
    for name in "bcd":
        network.reset("a", name)
    assert nodes["a"].raft.change(nodes["a"].raft.configuration.with_member(MemberRecord("e", "", ""))) is not None
    cluster.run_only("a", 0.4)
    cluster.clock.advance(ELECTION_S)
    cluster.tick("b")
    network.drain()
    cluster.tick("b")
    network.block("b", "d")
    network.deliver("b", "d")  # only the vote request, nothing after it
    network.drain()
    assert cluster.is_leader("b")
    assert nodes["b"].raft.change(nodes["b"].raft.configuration.without("a")) is not None
    precious = cluster.put("b", "precious")
    cluster.run_only("b", 0.4, step_s=0.05)
    assert precious.acknowledged
    cluster.crash("b")
    network.isolate("c")
    network.connect("a", "d")
    cluster.run(5.0)
    assert cluster.is_leader("a") or cluster.is_leader("e")
    for name in "ade":
        network.connect(name, "c")
    cluster.run(1.0)


def test_a_leader_changes_members_only_once_its_term_has_a_committed_entry(guarded: GuardedMaker) -> None:
    with pytest.raises(SafetyViolation, match="has committed one with term"):
        two_leaders_change_the_members(guarded("abcde", voters="abcd", raft=TooNew))
    with pytest.raises(ValueError, match="just elected"):
        two_leaders_change_the_members(guarded("abcde", voters="abcd"))


def written_beside_a_listener(cluster: GuardedCluster) -> bool:
    """Write while the leader reaches only the learner ``d``, and return whether the write is acknowledged."""
    cluster.elect("a")
    cluster.run(0.5)
    raft = cluster.nodes["a"].raft
    assert raft.change(raft.configuration.with_member(MemberRecord("d", "", "", voter=False))) is not None
    cluster.run(0.5)
    for name in "bc":
        cluster.network.reset("a", name)
        cluster.network.reset("d", name)
    write = cluster.put("a", "precious")
    cluster.run_only("a", 0.3, step_s=0.05)
    assert cluster.log("d")[-1] == cluster.log("a")[-1], "the listener has it"
    cluster.run(3.0)
    assert cluster.is_leader("b") or cluster.is_leader("c")
    assert "precious" not in cluster.values("b") + cluster.values("c")
    return write.acknowledged


def test_what_a_listener_acknowledges_counts_for_nothing(guarded: GuardedMaker) -> None:
    assert written_beside_a_listener(guarded("abcd", voters="abc", raft=ListenersCount)), "lost"
    assert not written_beside_a_listener(guarded("abcd", voters="abc"))
