"""Terms and votes are written in the background. Nothing depends on them before that, and elections still finish."""

import math
import random
from functools import partial
from pathlib import Path

import pytest

from raftfs.server.consensus.core.raft import Raft
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.recovery.rejoin_file import RejoinFile
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.simulation.planted.catalog import SendsBeforeTermIsDurable
from tests.server.consensus.core.schedule_runs import run_raftfs_schedule
from tests.server.consensus.harness.guarded_cluster import GuardedFactory

STEP_S = 0.02


@pytest.mark.parametrize("hung", "bc")
def test_election_waits_for_the_disks_of_candidate_and_voter(guarded: GuardedFactory, hung: str) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.2)
    term = cluster.term("a")
    cluster.term_write_s[hung] = math.inf
    cluster.crash("a")
    cluster.run(5)
    assert not any(map(cluster.is_leader, "bc"))
    cluster.term_write_s.clear()
    cluster.run(0.2)
    assert [cluster.term(name) for name in "bc" if cluster.is_leader(name)] == [term + 1]


def test_follower_neither_writes_nor_acknowledges_entries_before_their_term(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.term_write_s["c"] = math.inf
    cluster.elect("a")
    cluster.put("a", "x")
    cluster.run(2)
    assert cluster.nodes["a"].raft.match_index("c") == 0
    cluster.crash("c")
    cluster.start("c")
    assert cluster.term("c") == cluster.nodes["c"].journal.last_term == 0


@pytest.mark.parametrize("names", ["abc", "abcde"])
@pytest.mark.parametrize("fsync_s", [0.3, 1.0])
@pytest.mark.parametrize("leader_returns", [False, True])
def test_elections_finish_on_slow_disks(
    guarded: GuardedFactory, names: str, fsync_s: float, leader_returns: bool
) -> None:
    rng = random.Random(1)
    cluster = guarded(names)
    leader = "a"
    cluster.elect(leader)
    for _ in range(4):
        cluster.run(4 * fsync_s)
        term = cluster.term(leader)
        cluster.term_write_s = {name: 2 * fsync_s * rng.uniform(0.8, 1.2) for name in names}
        cluster.crash(leader)
        if leader_returns:
            cluster.restart(leader)
        deadline_s = cluster.clock() + 2 + 15 * fsync_s  # allows for one split vote
        while not any(map(cluster.is_leader, cluster.nodes)):
            assert cluster.clock() < deadline_s
            cluster.run(STEP_S, STEP_S)
        if not leader_returns:
            cluster.restart(leader)
        (leader,) = filter(cluster.is_leader, names)
        write = cluster.put(leader, f"after term {term}")
        cluster.run(1)
        assert write.acknowledged
        assert cluster.is_leader(leader)


def test_rejoin_stages_and_terms_reach_the_disk_in_order(tmp_path: Path) -> None:
    journal = Journal(tmp_path / "journal")
    mark = RejoinFile(tmp_path)
    mark.schedule_write = journal.hard_state.add
    mark.record_rollback("it had reached term 7")
    journal.setCurrentTerm(7, None)
    journal.setCurrentTerm(7, "a")
    mark.set_stage("log")
    stored = [(RejoinFile(tmp_path).stage, journal.durable_term)]
    while not journal.hard_state.is_durable:
        journal.hard_state.take()()
        journal.hard_state.mark_written()
        stored.append((RejoinFile(tmp_path).stage, journal.durable_term))
    journal.close()
    assert stored == [(None, 0), ("terms", 0), ("terms", 7), ("log", 7)]


def test_schedules_detect_messages_that_do_not_wait_for_the_term() -> None:
    def run_schedules() -> None:
        for seed in range(100):
            run_raftfs_schedule(seed, converge=False, raft=partial(Raft, outbox=SendsBeforeTermIsDurable))

    with pytest.raises(Violation, match="durable votes"):
        run_schedules()
