"""Random schedules with membership changes: all guarantees hold, and each membership rule is necessary.

Each name stands for one data directory and joins at most once, which the roster enforces with UUIDs in production. A
removed node keeps running with its old state.
"""

import logging
import os
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest

from raftfs.errors import CorruptData
from raftfs.server.consensus.core.progress import FollowerProgress
from raftfs.server.consensus.core.raft import Raft, SafetyViolation
from raftfs.server.consensus.log.membership import Configuration, MemberRecord
from tests.fault_injection.checkers.invariants import Violation
from tests.server.consensus.core.schedule_runs import memory_directory
from tests.server.consensus.harness.cluster import ELECTION_WAIT_S
from tests.server.consensus.harness.guarded_cluster import GuardedCluster, GuardedFactory
from tests.server.consensus.harness.plain_cluster import virtual_engine
from tests.server.consensus.harness.schedules import RandomSchedule
from tests.support.stages import seed_batches

STEPS = 5000
CHANGE_WEIGHT = 8.0  # relative to the schedule's other actions


@pytest.fixture(autouse=True)
def quiet() -> Iterator[None]:
    logging.disable(logging.CRITICAL)
    yield
    logging.disable(logging.NOTSET)


class MembershipSchedule(RandomSchedule):
    """A schedule in which every node that believes it is the leader adds, promotes and removes members."""

    def __init__(self, cluster: GuardedCluster, seed: int) -> None:
        self.changes = 0
        self.ever_members: set[str] = set(cluster.voters)
        self.guarded = cluster
        super().__init__(cluster, seed, power=True)
        self._actions.append(self._change_membership)
        self._weights.append(CHANGE_WEIGHT)

    def _change_membership(self) -> None:
        leaders = [name for name in self._running_nodes() if self.cluster.is_leader(name)]
        if not leaders:
            return
        leader = self.random.choice(leaders)
        raft = self.guarded.nodes[leader].raft
        new = self._next_configuration(raft.configuration, leader)
        if new is None:
            return
        with suppress(ValueError):
            if raft.propose_configuration(new) is not None:
                self.changes += 1
                self.ever_members |= new.ids
        self.guarded._settle(leader)
        self._check_node(leader)

    def _next_configuration(self, current: Configuration, leader: str) -> Configuration | None:
        learners = sorted(current.ids - current.voters)
        non_members = sorted(set(self.cluster.names) - self.ever_members)
        removable = sorted(current.ids - {leader})
        kind = self.random.choice(("add", "promote", "promote", "remove"))
        if kind == "add" and non_members:
            return current.with_member(MemberRecord(self.random.choice(non_members), "", "", voter=False))
        if kind == "promote" and learners:
            return current.with_member(MemberRecord(self.random.choice(learners), "", ""))
        if kind == "remove" and removable and len(current.voters) > 1:
            return current.without_member(self.random.choice(removable))
        return None

    def _final_members(self) -> list[str]:
        """Return the members in the newest configuration of the leader with the highest term."""
        leaders = [name for name in self._running_nodes() if self.cluster.is_leader(name)]
        if not leaders:
            return self.cluster.names
        leader = max(leaders, key=self.cluster.term)
        return sorted(self.guarded.nodes[leader].raft.configuration.ids)


def run_schedule(seed: int, names: str = "abcdefgh", voters: str = "abc", **options: Any) -> MembershipSchedule:
    with virtual_engine(seed) as clock, memory_directory() as directory:
        cluster = GuardedCluster(
            names, clock, directory, voters=voters, lazy_disk=True, segment_bytes=4096, tail_bytes_max=1024, **options
        )
        try:
            schedule = MembershipSchedule(cluster, seed)
            schedule.run(STEPS)
            return schedule
        finally:
            cluster.close()


def _seeds() -> list[Any]:
    first, _, stop = os.environ.get("RAFTFS_MEMBERSHIP_SCHEDULES", "0-50").partition("-")
    return seed_batches(range(int(first), int(stop)), 5)


@pytest.mark.parametrize("seeds", _seeds())
def test_guarantees_hold_during_random_membership_changes(seeds: range) -> None:
    changes = acknowledged = 0
    for seed in seeds:
        try:
            schedule = run_schedule(seed)
        except Exception as error:
            raise AssertionError(f"seed {seed}: {error}") from error
        changes += schedule.changes
        acknowledged += len(schedule.acknowledged_at)
    assert changes > len(seeds)
    assert acknowledged > 10 * len(seeds)


class CountsLearnerAcks(Raft):
    """Counts a learner's acknowledgement as if every voter had sent it."""

    def _report_ack_to_engine(self, peer: str, progress: FollowerProgress) -> None:
        super()._report_ack_to_engine(peer, progress)
        if peer in self._learners:
            for voter in sorted(self.state.peers):
                reached = min(progress.match_index, self.journal.durable_index) + 1
                self._engine.deliver_message(
                    voter, type="next_node_idx", next_node_idx=reached, reset=False, success=True
                )


class AllowsConcurrentChanges(Raft):
    """Starts a membership change before the previous one is committed."""

    def check_configuration_change(self, new: Configuration) -> None:
        if not self.state.leads_with_committed_term or self.state.me not in new.voters:
            raise ValueError("not now")


class ChangesBeforeFirstCommit(Raft):
    """Changes the membership before an entry of its own term is committed."""

    def check_configuration_change(self, new: Configuration) -> None:
        if self.configuration_index > self.state.commit_index or self.state.me not in new.voters:
            raise ValueError("not now")


class UsesConfigurationAtCommit(Raft):
    """Applies a configuration only once it is committed."""

    def reload_configuration_from_log(self) -> None:
        newest = self.journal.configuration
        if newest is None or newest[0] <= self.state.commit_index:
            super().reload_configuration_from_log()

    def tick(self, applied_index: int) -> None:
        self.reload_configuration_from_log()
        super().tick(applied_index)


@pytest.mark.deep
@pytest.mark.parametrize(
    ("left_out", "first"),
    [({"raft": AllowsConcurrentChanges}, 0), ({"raft": UsesConfigurationAtCommit}, 110)],
    ids=["two changes at once", "counted at commit"],
)
def test_schedules_detect_a_missing_membership_rule(left_out: dict[str, Any], first: int) -> None:
    for seed in range(first, first + 100):
        try:
            run_schedule(seed, **left_out)
        except (Violation, SafetyViolation, CorruptData) as error:
            if not (isinstance(error, Violation) and error.rule == "liveness"):
                print(f"seed {seed}: {error}")
                return
    pytest.fail("no schedule needed the rule")


def change_membership_under_two_leaders(cluster: GuardedCluster) -> None:
    """``a`` adds ``e`` and is partitioned with it. ``b`` removes ``a`` in the next term, which reaches only ``c``. Then
    ``a`` is re-elected by ``d`` and ``e`` (Ongaro, raft-dev, July 2015). Too rare for random schedules.

    Raises ValueError if the rule is enforced, because ``b`` has committed nothing in its term.
    """
    network, nodes = cluster.network, cluster.nodes
    cluster.elect("a")
    cluster.run(0.5)
    for name in "bcd":
        network.reset("a", name)
    assert (
        nodes["a"].raft.propose_configuration(nodes["a"].raft.configuration.with_member(MemberRecord("e", "", "")))
        is not None
    )
    cluster.run_only("a", 0.4)
    cluster.clock.advance(ELECTION_WAIT_S)
    cluster.tick("b")
    network.drain()
    cluster.tick("b")
    network.block("b", "d")
    network.deliver("b", "d")  # only the vote request, nothing after it
    network.drain()
    assert cluster.is_leader("b")
    assert nodes["b"].raft.propose_configuration(nodes["b"].raft.configuration.without_member("a")) is not None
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


def test_leader_changes_membership_only_after_committing_an_entry_of_its_term(guarded: GuardedFactory) -> None:
    with pytest.raises(SafetyViolation, match="has committed one with term"):
        change_membership_under_two_leaders(guarded("abcde", voters="abcd", raft=ChangesBeforeFirstCommit))
    with pytest.raises(ValueError, match="just elected"):
        change_membership_under_two_leaders(guarded("abcde", voters="abcd"))


def is_acknowledged_by_learner_alone(cluster: GuardedCluster) -> bool:
    """Write while the leader reaches only the learner ``d``, and return whether the write is acknowledged."""
    cluster.elect("a")
    cluster.run(0.5)
    raft = cluster.nodes["a"].raft
    assert (
        raft.propose_configuration(raft.configuration.with_member(MemberRecord("d", "", "", voter=False))) is not None
    )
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


def test_learner_acknowledgements_do_not_count_towards_a_majority(guarded: GuardedFactory) -> None:
    assert is_acknowledged_by_learner_alone(guarded("abcd", voters="abc", raft=CountsLearnerAcks)), "lost"
    assert not is_acknowledged_by_learner_alone(guarded("abcd", voters="abc"))
