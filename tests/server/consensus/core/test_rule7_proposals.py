"""Rule 7: every proposal gets a correct result: applied, rejected, or an unknown outcome at its deadline."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from pysyncobj import FAIL_REASON

from raftfs import limits
from raftfs.errors import NotLeader, Overloaded, Unavailable, UnknownOutcome
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.core.proposals import PROPOSALS_WAITING_BYTES_MAX, ProposalQueue
from raftfs.server.consensus.interfaces import MemberComponents
from raftfs.server.consensus.log.entries import decode_batch
from raftfs.server.service.command_weights import HEAVY, MODERATE
from tests.server.consensus.harness.guarded_cluster import GuardedFactory
from tests.server.consensus.harness.members import running_members
from tests.server.consensus.harness.plain_cluster import PySyncObjFactory


def test_pysyncobj_never_resolves_a_proposal_lost_with_its_connection(plain: PySyncObjFactory) -> None:
    cluster = plain()
    cluster.elect("a")
    cluster.run(0.5)
    forwarded = cluster.put("b", "forwarded")
    cluster.tick("b")
    assert cluster.network.messages_in_flight("b", "a")
    cluster.network.reset("a", "b")
    cluster.network.connect("a", "b")
    cluster.run(120.0)
    assert cluster.put("a", "the cluster works").results == []
    cluster.run(1.0)
    assert cluster.values("b") == ["the cluster works"]
    assert forwarded.results == []


def test_pysyncobj_never_resolves_a_proposal_while_there_is_no_leader(plain: PySyncObjFactory) -> None:
    cluster = plain()
    cluster.network.isolate("a")
    waiting = cluster.put("a", "waiting")
    cluster.run(120.0)
    assert waiting.results == []


def test_pysyncobj_reports_leader_changed_for_an_applied_write(plain: PySyncObjFactory) -> None:
    cluster = plain()
    cluster.elect("a")
    cluster.run(0.5)
    cluster.network.block("a", "b")
    write = cluster.put("b", "applied")
    cluster.tick("b")
    cluster.network.drain()
    for _ in range(4):
        cluster.clock.advance(0.2)
        cluster.tick("a")
        cluster.network.drain()
    cluster.crash("a")
    cluster.elect("c")
    cluster.run(1.0)
    assert write.results == [(None, FAIL_REASON.LEADER_CHANGED)]
    assert cluster.values("b") == cluster.values("c") == ["applied"]


def test_pysyncobj_reports_success_for_a_lost_write_after_a_restart(plain: PySyncObjFactory) -> None:
    """Forwarded proposals are numbered from one after each restart, so a late response matches the wrong proposal."""
    cluster = plain()
    network = cluster.network
    cluster.elect("a")
    cluster.run(0.5)
    cluster.put("b", "of the first life")
    cluster.tick("b")
    network.deliver("b", "a", 10)  # it waits for a's next tick
    cluster.crash("b")
    cluster.restart("b")
    network.block("b", "c")
    network.block("c", "b")
    cluster.clock.advance(0.2)
    network.block("b", "a")
    heartbeat = {"type": "append_entries", "term": cluster.term("a"), "commit_index": 2, "entries": []}
    cluster.inject("a", "b", heartbeat | {"prevLogIdx": 2, "prevLogTerm": cluster.term("a")})
    lost = cluster.put("b", "of the second life")
    cluster.tick("b")
    network.reset("a", "b")
    network.connect("a", "b")
    network.release_all_messages()
    cluster.run(2.0)
    assert lost.acknowledged
    assert cluster.values("a") == cluster.values("b") == ["of the first life"]


def test_pysyncobj_retries_a_raising_method_forever_on_every_leader(plain: PySyncObjFactory) -> None:
    cluster = plain()
    cluster.elect("a")
    cluster.run(0.5)
    cluster.nodes["a"].fail(callback=lambda result, reason: None)
    after = cluster.put("a", "after")
    cluster.tick("a")
    cluster.clock.advance(0.2)
    cluster.tick("a")
    cluster.network.drain()
    sent: list[Any] = []
    for _ in range(20):
        cluster.clock.advance(0.2)
        with pytest.raises(ValueError, match="a replicated method that raises"):
            cluster.tick("a")
        sent += cluster.network.messages_in_flight("a", "b")
    assert sent == []  # no heartbeats either
    assert after.results == []

    for name in "bc":  # the other two lead in turn and commit the entry
        cluster.elect(name)
        for _ in range(20):
            cluster.clock.advance(0.02)
            with pytest.raises(ValueError, match="a replicated method that raises"):
                cluster.tick(name)


def test_pysyncobj_applies_twice_on_one_replica_when_a_callback_raises(plain: PySyncObjFactory) -> None:
    cluster = plain()
    cluster.elect("a")
    cluster.run(0.5)
    raised: list[bool] = []

    def callback(result: Any, reason: int) -> None:
        raised.append(True)
        raise ValueError("a callback that raises")

    cluster.nodes["a"].put("once", callback=callback)
    cluster.tick("a")
    with pytest.raises(ValueError, match="a callback that raises"):
        cluster.run(1.0)
    cluster.run(1.0)
    assert raised == [True]
    assert cluster.values("a") == ["once", "once"]
    assert cluster.values("b") == ["once"]


async def test_raftfs_reports_an_unknown_outcome_at_the_deadline(tmp_path: Path) -> None:
    async with running_members(tmp_path) as group:
        leader = await group.propose(b"before")
        group.transports[leader].set_isolated(True)
        with pytest.raises(UnknownOutcome) as raised:
            await group.nodes[leader].propose(b"undecided", timeout_s=0.3)
        assert raised.value.outcome == "unknown"


async def test_raftfs_partitioned_leader_reports_an_unknown_outcome_early(
    tmp_path: Path,
) -> None:
    async with running_members(tmp_path) as group:
        leader = await group.propose(b"before")
        group.transports[leader].set_isolated(True)
        with pytest.raises(UnknownOutcome, match="lost its quorum"):
            await group.nodes[leader].propose(b"undecided", timeout_s=3600)


class NeverAbandons(ProposalQueue):
    def fail_in_flight_as_unknown(self, why: str) -> None:
        """Keep waiting: on a slow machine, the others may need longer than a partitioned leader normally waits."""


async def test_raftfs_rejects_a_proposal_immediately_on_a_non_leader(tmp_path: Path) -> None:
    async with running_members(tmp_path, "abc") as group:
        leader = await group.leader()
        follower = next(name for name in group.nodes if name != leader)
        with pytest.raises(NotLeader) as rejection:
            await group.nodes[follower].propose(b"refused", timeout_s=30)
        assert rejection.value.outcome == "not_applied"
        for wire in group.transports.values():
            wire.set_isolated(True)
        await group.until(lambda: not group.nodes[leader].is_leader)
        with pytest.raises(NotLeader):
            await group.nodes[leader].propose(b"refused", timeout_s=30)
        with pytest.raises(Unavailable):
            await group.nodes[follower].barrier(timeout_s=0.2)


async def test_raftfs_reports_not_applied_only_once_the_entry_is_replaced(tmp_path: Path) -> None:
    async with running_members(tmp_path, parts=MemberComponents(proposals=NeverAbandons)) as group:
        leader = await group.leader()
        others = "".join(name for name in group.nodes if name != leader)
        group.transports[leader].set_isolated(True)
        loser = asyncio.create_task(group.nodes[leader].propose(b"cut off", timeout_s=30))
        for number in range(5):
            await group.propose(b"%d" % number, among=others)
        assert not loser.done()
        group.transports[leader].set_isolated(False)
        with pytest.raises(Unavailable) as rejection:
            await loser
        assert rejection.value.outcome == "not_applied"
        await group.nodes[leader].barrier(timeout_s=30)
        assert group.states[leader].commands == [b"%d" % number for number in range(5)]


async def test_raftfs_stops_a_node_whose_state_machine_raises(tmp_path: Path) -> None:
    async with running_members(tmp_path, "a") as group:
        node = group.nodes["a"]
        await group.leader()
        group.states["a"].raises = True
        with pytest.raises(UnknownOutcome):
            await node.propose(b"a command", timeout_s=0.3)
        assert isinstance(await node.failed, ValueError)
        assert group.states["a"].raised == 1


async def test_raftfs_ignores_messages_after_a_fatal_error(tmp_path: Path) -> None:
    async with running_members(tmp_path) as group:
        leader = await group.propose(b"before")
        broken = next(name for name in group.nodes if name != leader)
        group.states[broken].raises = True
        await group.propose(b"after", among=leader)
        await group.nodes[broken].failed
        term = group.nodes[broken].term
        group.transports[broken].on.message(leader, m.VoteRequest(term + 10, 10**6, term + 9))
        assert group.nodes[broken].term == term


def test_raftfs_never_appends_a_write_that_it_rejected(guarded: GuardedFactory) -> None:
    """The process stalls (a paused machine) in the middle of a proposal."""
    for reading in range(1, 8):
        cluster = guarded()
        cluster.elect("a")
        cluster.run(0.5)
        cluster.clock.stall_before_nth_read(reading, 0.2)
        write = cluster.put("a", "once")
        cluster.run(0.5)
        assert write.acknowledged is not write.rejected
        assert cluster.values("b") == ["once"] * write.acknowledged


async def test_raftfs_resolves_both_proposals_when_a_log_index_is_reused() -> None:
    """The node leads, is deposed, has its log truncated and leads again, so a pending proposal's index is reused."""
    term = 1
    proposals = ProposalQueue(lambda data: (10, term))
    first = asyncio.create_task(proposals.submit(b"first", lambda: None, timeout_s=30))
    await asyncio.sleep(0)
    proposals.append_queued_to_log(0)
    term = 3
    second = asyncio.create_task(proposals.submit(b"second", lambda: None, timeout_s=30))
    await asyncio.sleep(0)
    proposals.append_queued_to_log(0)
    proposals.on_applied(10, 3, ["done"])
    assert await second == "done"
    await asyncio.sleep(0)
    assert first.done()
    with pytest.raises((Unavailable, UnknownOutcome)):
        await first


async def test_raftfs_keeps_heavy_commands_in_separate_entries() -> None:
    entries: list[bytes] = []

    def append(data: bytes) -> tuple[int, int]:
        entries.append(b"".join(decode_batch(data)))
        return len(entries), 1

    proposals = ProposalQueue(append)
    weights = {"H": HEAVY, "m": MODERATE, ".": 0}
    writes = [
        proposals.begin(kind.encode(), lambda: None, timeout_s=30, weight=weights[kind]) for kind in ".H.H." + "m" * 17
    ]
    while proposals.has_queued_proposals:
        proposals.append_queued_to_log(0)
    assert entries == [b".H.", b"H.", b"m" * 16, b"m"]
    proposals.close()
    await asyncio.gather(*writes, return_exceptions=True)


async def test_urgent_commands_overtake_a_full_queue_in_their_own_order() -> None:
    entries: list[list[bytes]] = []

    def append(data: bytes) -> tuple[int, int]:
        entries.append([bytes(command[:1]) for command in decode_batch(data)])
        return len(entries), 1

    proposals = ProposalQueue(append)
    bulk = b"." * limits.COMMAND_BYTES_MAX
    count = PROPOSALS_WAITING_BYTES_MAX // len(bulk)
    writes = [proposals.begin(bulk, lambda: None, timeout_s=30) for _ in range(count)]
    with pytest.raises(Overloaded):
        proposals.begin(b"x", lambda: None, timeout_s=30)
    for urgent in ([b"a", b"b"], [b"c"]):
        writes += [proposals.begin(command, lambda: None, timeout_s=30, is_urgent=True) for command in urgent]
        entries.clear()
        proposals.append_queued_to_log(0)
        assert entries[0] == [*urgent, b"."]
    proposals.close()
    await asyncio.gather(*writes, return_exceptions=True)


async def test_raftfs_batches_commands_while_entries_are_in_flight() -> None:
    """Commands are appended when nothing is in flight, or when as many are waiting as are in flight."""
    entries: list[int] = []

    def append(data: bytes) -> tuple[int, int]:
        entries.append(len(decode_batch(data)))
        return len(entries), 1

    proposals = ProposalQueue(append)
    writes = []

    async def submit(count: int) -> None:
        writes.extend(
            asyncio.create_task(proposals.submit(b"command", lambda: None, timeout_s=30)) for _ in range(count)
        )
        await asyncio.sleep(0)

    await submit(3)
    proposals.append_queued_to_log(0)
    assert entries == [3]
    await submit(2)
    proposals.append_queued_to_log(1)
    assert entries == [3]
    await submit(2)
    proposals.append_queued_to_log(1)
    assert entries == [3, 4]
    await submit(1)
    proposals.append_queued_to_log(2)
    assert entries == [3, 4]
    proposals.on_applied(1, 1, ["done"] * 3)
    proposals.on_applied(2, 1, ["done"] * 4)
    proposals.append_queued_to_log(0)
    assert entries == [3, 4, 1]
    proposals.on_applied(3, 1, ["done"])
    assert await asyncio.gather(*writes) == ["done"] * 8
