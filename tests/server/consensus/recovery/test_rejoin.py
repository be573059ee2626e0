"""A member that lost data does not participate until it has recovered it, and each rejoin rule is necessary.

For more seeds, run ``RAFTFS_SCHEDULES=1000-3000 pytest -m "" tests/server/consensus/recovery/test_rejoin.py``.
"""

from typing import Any

import pytest

from raftfs.server.consensus import messages as m
from raftfs.server.consensus.core.raft import Raft, SafetyViolation
from raftfs.server.consensus.core.read_index import ReadIndex
from raftfs.server.consensus.raft_state import RaftContext
from raftfs.server.consensus.recovery.rejoin import Rejoin, RejoinState
from tests.fault_injection.checkers.invariants import Violation
from tests.server.consensus.core.schedule_runs import ours, quiet, run_raftfs_schedule
from tests.server.consensus.harness.guarded_cluster import GuardedCluster, GuardedFactory, Proposal
from tests.server.consensus.recovery.elections import campaign
from tests.support.stages import seed_batches

__all__ = ["quiet"]  # an autouse fixture


class VotesWhileRejoining(Rejoin):
    """Disables the rule that a rejoining member grants no vote."""

    def ignores(self, message: m.Message) -> bool:
        return self.stage == "terms" and super().ignores(message)


class ListensBeforeTermsKnown(Rejoin):
    """Disables the rule that a member ignores all messages until it knows the terms."""

    def ignores(self, message: m.Message) -> bool:
        return not self.may_participate and isinstance(message, m.VoteRequest | m.PreVote | m.TimeoutNow)


class AcceptsAnyTermReport(Rejoin):
    """Disables the rule that every other member must report its term."""

    def _has_enough_voter_terms(self) -> bool:
        return bool(self._responses)


class StopsAtCommitIndex(Rejoin):
    """Disables the rule that the log must reach the leader's last index, not just its commit index."""

    def _log_target_index(self, target: Any) -> int:
        return target.commit_index or 0


class SkipsRejoin(Rejoin):
    """Disables all rejoin rules."""

    def __init__(self, context: RaftContext, mark: RejoinState, **options: Any) -> None:
        mark.set_stage(None)
        super().__init__(context, mark, **options)


class CountsRejoiningAcks(Raft):
    """Disables the rule that a rejoining member's acknowledgements do not count."""

    def _emit_ack(self, peer: str, term: int, seq: int, index: int, *, reset: bool = False) -> None:
        self._emit(peer, m.AppendAck(term, seq, index, reset))


class ConfirmsWhileRejoining(ReadIndex):
    """Disables the rule that a rejoining member confirms no ReadIndex probe."""

    def receive_probe(self, peer: str, message: m.Probe) -> None:
        if message.term >= self._state.term:
            self._emit(peer, m.ProbeAck(message.term, message.number))


# --- random schedules ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("seeds", ours(200))
def test_guarantees_hold_while_corrupt_members_rejoin(seeds: range) -> None:
    acknowledged = 0
    for seed in seeds:
        try:
            acknowledged += run_raftfs_schedule(seed, damages=True)
        except Exception as error:
            raise AssertionError(f"seed {seed}: {error}") from error
    assert acknowledged > 5 * len(seeds)


@pytest.mark.parametrize("seeds", seed_batches(range(20_000, 20_030), 3))
def test_two_corrupt_members_of_five_rejoin(seeds: range) -> None:
    for seed in seeds:
        try:
            run_raftfs_schedule(seed, "abcde", damages=True)
        except Exception as error:
            raise AssertionError(f"seed {seed}: {error}") from error


@pytest.mark.deep
@pytest.mark.parametrize("rejoin", [SkipsRejoin, VotesWhileRejoining])
def test_schedules_detect_votes_by_rejoining_members(rejoin: type[Rejoin]) -> None:
    for seed in range(400):
        try:
            run_raftfs_schedule(seed, damages=True, rejoin=rejoin)
        except (Violation, SafetyViolation) as error:
            if not (isinstance(error, Violation) and error.rule == "liveness"):
                return
    pytest.fail("no schedule needed the rule")


# --- votes -----------------------------------------------------------------------------------------------------------


def lose_write_then_request_vote(cluster: GuardedCluster) -> Proposal:
    cluster.elect("a")
    cluster.run(0.5)
    cluster.network.isolate("c")
    write = cluster.put("a", "held by a and b")
    cluster.run(0.2)
    cluster.crash("b")
    cluster.corrupt_and_repair("b", log=True, state=True)
    cluster.network.isolate("a")
    cluster.start("b")
    cluster.network.connect("b", "c")
    campaign(cluster, "c")
    return write


def test_rejoining_member_grants_no_vote(guarded: GuardedFactory) -> None:
    cluster = guarded()
    write = lose_write_then_request_vote(cluster)
    assert write.acknowledged
    assert not cluster.is_leader("c")
    cluster.network.connect_all()
    cluster.run(5.0)
    assert cluster.states["b"].mark.stage is None
    assert cluster.values("a") == cluster.values("b") == cluster.values("c") == ["held by a and b"]


def test_vote_of_a_rejoining_member_would_lose_an_acknowledged_write(guarded: GuardedFactory) -> None:
    cluster = guarded(rejoin=VotesWhileRejoining)
    write = lose_write_then_request_vote(cluster)
    assert write.acknowledged
    assert cluster.is_leader("c")
    assert cluster.values("c") == []


def test_rejoining_member_does_not_campaign(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.5)
    cluster.crash("b")
    cluster.corrupt_and_repair("b", log=True)
    cluster.restart("b")
    cluster.crash("a")
    term = cluster.term("b")
    cluster.inject("c", "b", m.TimeoutNow(term))
    campaign(cluster, "b")
    assert (cluster.is_leader("b"), cluster.term("b")) == (False, term)


# --- acknowledgements, reads and terms -------------------------------------------------------------------------------


def lose_term_after_voting(cluster: GuardedCluster) -> Proposal:
    """The partitioned leader ``a`` does not know that ``b`` has elected ``c``, which has acknowledged a write. Then
    ``b`` loses its term and is connected only to ``a``."""
    cluster.elect("a")
    cluster.run(0.5)
    cluster.network.isolate("a")
    for _ in range(4):
        cluster.clock.advance(0.02)
        cluster.tick("c")
        cluster.network.drain()
    assert cluster.is_leader("c")
    write = cluster.put("c", "new")
    for _ in range(2):
        cluster.network.drain()
        cluster.tick("c")
    assert write.acknowledged
    cluster.crash("b")
    cluster.network.isolate("c")
    cluster.corrupt_and_repair("b", term=True, log=True, state=True)
    cluster.start("b")
    cluster.network.connect("a", "b")
    assert cluster.is_leader("a")
    return write


def test_messages_are_ignored_until_all_terms_are_known(guarded: GuardedFactory) -> None:
    cluster = guarded()
    lose_term_after_voting(cluster)
    write = cluster.put("a", "old")
    cluster.run(0.3)
    assert not write.acknowledged
    assert cluster.states["b"].mark.stage == "terms"
    assert "waiting for c to report the current Raft term" in str(cluster.nodes["b"].raft.rejoin.describe_progress())
    cluster.network.connect_all()
    cluster.run(5.0)
    assert cluster.states["b"].mark.stage is None
    assert cluster.values("a") == cluster.values("b") == cluster.values("c") == ["new"]


def test_without_rejoin_rules_a_deposed_leader_commits_a_write(guarded: GuardedFactory) -> None:
    cluster = guarded(rejoin=ListensBeforeTermsKnown, raft=CountsRejoiningAcks)
    lose_term_after_voting(cluster)
    write = cluster.put("a", "old")
    cluster.run(0.3)
    assert write.acknowledged  # although c leads with a different entry at that index
    assert cluster.log("a")[:3] != cluster.log("c")[:3]


def test_uncounted_acknowledgements_are_a_second_line_of_defence(guarded: GuardedFactory) -> None:
    cluster = guarded(rejoin=ListensBeforeTermsKnown)
    lose_term_after_voting(cluster)
    write = cluster.put("a", "old")
    cluster.run(0.3)
    assert not write.acknowledged


@pytest.mark.parametrize(
    ("options", "answered"),
    [
        ({}, False),
        ({"rejoin": ListensBeforeTermsKnown}, False),
        ({"rejoin": ListensBeforeTermsKnown, "reads": ConfirmsWhileRejoining}, True),
    ],
    ids=["both rules", "it hears", "it hears and confirms"],
)
def test_deposed_leader_reads_stale_data_only_if_a_rejoining_member_confirms_it(
    guarded: GuardedFactory, options: dict[str, Any], *, answered: bool
) -> None:
    cluster = guarded(**options)
    lose_term_after_voting(cluster)
    read = cluster.start_read("a", ["new"])
    cluster.run(0.3)
    assert (read.index is not None) is answered
    if answered:
        assert "new" not in cluster.values("a")


def lose_vote_then_request_another(cluster: GuardedCluster) -> None:
    lose_term_after_voting(cluster)
    for _ in range(10):
        cluster.clock.advance(0.05)
        cluster.tick("a", "b")
        cluster.network.drain()
    cluster.crash("a")
    cluster.start("a")
    cluster.network.connect("a", "b")
    campaign(cluster, "a")


def test_no_second_vote_is_granted_in_a_forgotten_term(guarded: GuardedFactory) -> None:
    cluster = guarded()
    lose_vote_then_request_another(cluster)
    assert cluster.is_leader("c")
    assert not (cluster.is_leader("a") and cluster.term("a") == cluster.term("c"))


def test_without_all_term_reports_a_term_has_two_leaders(guarded: GuardedFactory) -> None:
    cluster = guarded(rejoin=AcceptsAnyTermReport)
    lose_vote_then_request_another(cluster)
    assert cluster.is_leader("a")
    assert cluster.is_leader("c")
    assert cluster.term("a") == cluster.term("c")


# --- how far the log must reach --------------------------------------------------------------------------------------


def lose_acknowledged_entry_before_commit(cluster: GuardedCluster) -> Proposal:
    """In a cluster of five, ``b`` acknowledges an entry that only the leader ``a`` also has. ``b`` loses the entry, and
    is killed before it has written it again. Then a third member acknowledges the entry, which commits it."""
    cluster.elect("a")
    cluster.run(0.5)
    for name in "cde":
        cluster.network.isolate(name)
    write = cluster.put("a", "held by a and d")
    cluster.network.drain()
    cluster.crash("b")
    cluster.corrupt_and_repair("b", log=True)
    cluster.stalled_disks = {"b"}
    cluster.restart("b")
    for name in "cde":
        cluster.network.isolate(name)
    for _ in range(6):
        cluster.clock.advance(0.05)
        cluster.tick("a", "b")
        cluster.network.drain()
    cluster.crash("b", power=True)
    cluster.stalled_disks = set()
    cluster.start("b")
    cluster.network.connect("a", "d")
    for _ in range(6):
        cluster.clock.advance(0.05)
        cluster.tick("a")
        cluster.network.drain()
    return write


def test_rejoin_does_not_end_at_the_leaders_commit_index(guarded: GuardedFactory) -> None:
    cluster = guarded("abcde")
    write = lose_acknowledged_entry_before_commit(cluster)
    assert write.acknowledged
    assert cluster.states["b"].mark.stage == "log"
    for name in "ce":
        cluster.network.connect("b", name)
    cluster.network.connect("c", "e")
    campaign(cluster, "c")
    assert not cluster.is_leader("c")


def test_ending_the_rejoin_at_the_commit_index_would_lose_a_write(guarded: GuardedFactory) -> None:
    cluster = guarded("abcde", rejoin=StopsAtCommitIndex)
    write = lose_acknowledged_entry_before_commit(cluster)
    assert write.acknowledged
    assert cluster.states["b"].mark.stage is None
    for name in "ce":
        cluster.network.connect("b", name)
    cluster.network.connect("c", "e")
    campaign(cluster, "c")
    assert cluster.is_leader("c")
    assert "held by a and d" not in cluster.values("c")


def test_rejoin_response_from_before_a_restart_is_ignored(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.5)
    cluster.crash("b")
    cluster.corrupt_and_repair("b", term=True)
    cluster.start("b")
    for peer in "ac":
        cluster.inject(
            peer, "b", m.RejoinAnswer(cluster.term("a"), 1, term_is_certain=True, last_index=None, commit_index=None)
        )
    cluster.tick("b")
    assert cluster.states["b"].mark.stage == "terms"


def test_leader_steps_down_when_its_only_follower_is_rejoining(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.5)
    cluster.crash("b")
    cluster.corrupt_and_repair("b", log=True)
    before = cluster.put("a", "while b is away")
    cluster.run(0.3)
    cluster.stalled_disks = {"b"}  # so that its rejoin cannot finish
    cluster.restart("b")
    cluster.run(0.3)
    cluster.crash("c")
    write = cluster.put("a", "by whom should it be counted?")
    cluster.run(2.0)
    assert not write.acknowledged
    assert not cluster.is_leader("a")
    assert cluster.states["b"].mark.stage == "log"
    cluster.stalled_disks = set()
    cluster.restart("c")
    cluster.run(5.0)
    assert cluster.states["b"].mark.stage is None
    assert write.acknowledged
    assert cluster.values("a") == cluster.values("b") == cluster.values("c") == [before.value, write.value]


def test_states_are_rebuilt_from_intact_logs_even_if_all_are_lost(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    writes = [cluster.put("a", f"write {number}") for number in range(5)]
    cluster.run(0.5)
    for name in "abc":
        cluster.crash(name)
        cluster.corrupt_and_repair(name, state=True)
    for name in "abc":
        cluster.start(name)
    cluster.network.connect_all()
    cluster.run(5.0)
    for name in "abc":
        assert cluster.values(name) == [write.value for write in writes]
        assert cluster.states[name].mark.stage is None
        assert cluster.nodes[name].raft.rejoin.describe_progress() is None


def test_two_members_without_terms_rejoin_if_a_majority_knows_its_term(guarded: GuardedFactory) -> None:
    cluster = guarded("abcde")
    cluster.elect("a")
    cluster.run(0.5)
    term = cluster.term("a")
    for name in "de":
        cluster.crash(name)
        cluster.corrupt_and_repair(name, term=True, log=True, state=True)
        cluster.restart(name)
    cluster.run(5.0)
    for name in "de":
        assert cluster.states[name].mark.stage is None
        assert cluster.term(name) >= term


def test_rejoin_stalls_when_two_of_three_members_have_lost_their_terms(guarded: GuardedFactory) -> None:
    """A majority has forgotten its votes, so no reported term is safe to adopt."""
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.5)
    for name in "bc":
        cluster.crash(name)
        cluster.corrupt_and_repair(name, term=True)
        cluster.restart(name)
    cluster.run(5.0)
    assert [cluster.states[name].mark.stage for name in "bc"] == ["terms", "terms"]
    assert "waiting for c to report the current Raft term" in str(cluster.nodes["b"].raft.rejoin.describe_progress())


def test_adopted_term_survives_a_power_failure(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.5)
    term = cluster.term("a")
    cluster.network.block("a", "b")
    cluster.crash("b")
    cluster.corrupt_and_repair("b", term=True, log=True, state=True)
    cluster.restart("b")
    cluster.run_only("b", 0.4)
    assert cluster.states["b"].mark.stage == "terms"
    cluster.network.release_messages("a", "b")
    cluster.network.drain()
    cluster.network.block("a", "b")
    cluster.tick("b")
    assert cluster.states["b"].mark.stage == "log"
    cluster.crash("b", power=True)
    cluster.restart("b")
    assert cluster.term("b") == term
    assert cluster.nodes["b"].journal.getVotedForNodeId() == "b"
