"""When the leader upgrades the data format, and which requests are rejected until then."""

import asyncio
import sqlite3
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path

import msgspec
import pytest
from blake3 import blake3

from raftfs import limits
from raftfs.compatibility.version_numbers import FORMAT_VERSION, SERVED_FORMAT_MIN, UNDECIDED
from raftfs.errors import DataTooNew, Unavailable, UpgradeUnfinished
from raftfs.server.consensus import Configuration, MemberRecord
from raftfs.server.service.cluster.format_upgrade import FormatUpgrader, choose_next_format
from raftfs.server.service.cluster.status import NodeStatus
from raftfs.server.service.repair.state_snapshot_protocol import hash_piece
from raftfs.server.state import StateMachine
from raftfs.server.state.commands import MakeDirectory
from raftfs.server.state.reads.position import read_cluster_identity, read_timeline_id_at
from tests.fault_injection.in_memory.fakes import FakeTransport
from tests.support.three_services import FakeCluster, fake_cluster


def supports(newest: int) -> NodeStatus:
    """Return the status of a member that supports this format and the previous one."""
    return NodeStatus(0, 0, 0, 0, format_min=max(1, newest - 1), format_max=newest)


@pytest.mark.parametrize(
    ("members", "version"),
    [
        ([supports(96), supports(96), supports(96)], 96),
        ([supports(96), supports(96), supports(95)], None),
        ([supports(96), supports(96), None], None),
        ([supports(95), supports(95), supports(95)], None),
        ([supports(96)], 96),
        ([], None),
    ],
)
@pytest.mark.parametrize("wait_for_all", [True, False])
def test_format_upgrade_requires_every_member(
    members: list[NodeStatus | None], version: int | None, wait_for_all: bool
) -> None:
    assert choose_next_format(95, members, wait_for_all=wait_for_all) == version


@pytest.mark.parametrize(
    ("members", "wait_for_all", "version"),
    [
        ([supports(96), supports(96), supports(96)], True, 96),
        ([supports(96), supports(95), supports(96)], True, 95),
        ([supports(96), supports(96), None], True, None),
        ([supports(96), supports(96), None], False, 96),
        ([supports(96), supports(95), None], False, 95),
        ([supports(97), supports(95), supports(96)], False, None),  # no format is common to all
    ],
)
def test_new_cluster_starts_with_the_newest_format_that_all_members_support(
    members: list[NodeStatus | None], wait_for_all: bool, version: int | None
) -> None:
    assert choose_next_format(UNDECIDED, members, wait_for_all=wait_for_all) == version


@asynccontextmanager
async def unformed_cluster(directory: Path) -> AsyncIterator[FakeCluster]:
    trio = FakeCluster(directory, version=UNDECIDED)
    try:
        yield trio
    finally:
        await trio.close()


def active_formats(trio: FakeCluster) -> list[int]:
    return [machine.active_format for machine in trio.machines.values()]


async def test_writes_are_rejected_until_the_cluster_is_formed(tmp_path: Path) -> None:
    async with unformed_cluster(tmp_path) as trio:
        with pytest.raises(Unavailable, match="still forming") as refused:
            await trio.leader.proposer.propose(MakeDirectory("/early"))
        assert refused.value.outcome == "not_applied"
        assert ("format", False) in [(name, good) for name, good, _ in trio.leader.cluster.readiness_checks()]
        assert trio.log.entries == [], "refused before it came into the log"
        await asyncio.wait_for(trio.leader.format_switcher.run(), 20)
        assert active_formats(trio) == [FORMAT_VERSION] * 3
        await trio.leader.proposer.propose(MakeDirectory("/late"))
        status = await trio.leader.cluster.status()
        assert status.format == FORMAT_VERSION
        assert {member.formats.max for member in status.members if member.formats} == {FORMAT_VERSION}
        assert ("format", True) in [(name, good) for name, good, _ in trio.leader.cluster.readiness_checks()]


async def test_cluster_with_one_member_down_is_formed_after_a_timeout(tmp_path: Path) -> None:
    async with unformed_cluster(tmp_path) as trio:
        trio.network.down.add("n3")
        for _ in range(3):
            await trio.leader.format_switcher.run_round(UNDECIDED)
        assert active_formats(trio) == [UNDECIDED] * 3, "it waits for the third"
        trio.clock.advance(limits.FORMING_S_MAX)
        await trio.leader.format_switcher.run_round(UNDECIDED)
        assert active_formats(trio) == [FORMAT_VERSION, FORMAT_VERSION, UNDECIDED]


async def test_format_choice_also_waits_for_learners(tmp_path: Path) -> None:
    async with unformed_cluster(tmp_path) as trio:
        three = trio.log.configuration
        learner = MemberRecord("n4", "127.0.0.1:7414", "http://127.0.0.1:7404", voter=False)
        trio.log.configuration = Configuration((*three.members, learner))
        trio.network.down.add("n4")
        await trio.leader.format_switcher.run_round(UNDECIDED)
        assert active_formats(trio) == [UNDECIDED] * 3, "nobody knows what n4 understands"
        trio.log.configuration = three
        await trio.leader.format_switcher.run_round(UNDECIDED)
        assert active_formats(trio) == [FORMAT_VERSION] * 3


async def test_clusters_created_at_the_same_instant_have_different_identities(tmp_path: Path) -> None:
    found = []
    for name in "ab":
        (tmp_path / name).mkdir()
        async with unformed_cluster(tmp_path / name) as trio:
            await trio.leader.format_switcher.run_round(UNDECIDED)
            found.append(
                {
                    (one.reader.run_query(read_cluster_identity), one.reader.run_query(read_timeline_id_at, 0))
                    for one in trio.services.values()
                }
            )
    (one,), (other,) = found
    assert set(one).isdisjoint(other)


async def test_old_format_rejects_commands_until_a_majority_has_switched(tmp_path: Path) -> None:
    old = SERVED_FORMAT_MIN - 1
    async with fake_cluster(tmp_path, version=old) as trio:
        with pytest.raises(Unavailable, match=f"has data format {old}") as refused:
            await trio.leader.proposer.propose(MakeDirectory("/early"))
        assert (refused.value.outcome, trio.log.entries) == ("not_applied", [])

        trio.network.down.add("n3")
        await trio.leader.format_switcher.run_round(old)
        assert active_formats(trio) == [SERVED_FORMAT_MIN, SERVED_FORMAT_MIN, old]
        await trio.leader.proposer.propose(MakeDirectory("/late"))

        await trio.leader.format_switcher.run_round(SERVED_FORMAT_MIN)
        assert active_formats(trio)[0] == SERVED_FORMAT_MIN, "the absent member may still run the previous release"


async def test_only_the_leader_queries_the_supported_formats(tmp_path: Path) -> None:
    async with unformed_cluster(tmp_path) as trio:
        await trio.services["n2"].format_switcher.run_round(UNDECIDED)
        assert not trio.network.requests
        assert active_formats(trio) == [UNDECIDED] * 3


@pytest.mark.parametrize("manual", [True, False])
async def test_disabling_auto_switch_suppresses_the_format_check(tmp_path: Path, manual: bool) -> None:
    """The leader supports one format more than the others. It queries them unless upgrades are manual."""
    trio = FakeCluster(tmp_path, auto_switch=not manual)
    leader = trio.leader
    upgrader = FormatUpgrader(leader.context, leader.cluster, leader.proposer, newest=FORMAT_VERSION + 1)
    await upgrader.run_round(FORMAT_VERSION)
    assert trio.network.requests["n2", "status"] == (0 if manual else 1)
    assert active_formats(trio) == [FORMAT_VERSION] * 3
    await trio.close()


async def test_command_that_needs_a_newer_format_is_rejected_before_it_is_proposed(tmp_path: Path) -> None:
    trio = FakeCluster(tmp_path)
    await trio.leader.proposer.propose(MakeDirectory("/a"))
    before = len(trio.log.entries)
    with pytest.raises(UpgradeUnfinished, match=f"requires data format {FORMAT_VERSION + 1}") as refused:
        trio.leader.proposer.require_data_format(FORMAT_VERSION + 1)
    assert refused.value.outcome == "not_applied"
    assert len(trio.log.entries) == before
    await trio.close()


async def test_state_snapshot_of_a_newer_format_stops_the_node_instead_of_retrying(tmp_path: Path) -> None:
    trio = FakeCluster(tmp_path)
    newer = tmp_path / "newer.db"
    with closing(StateMachine(newer, version=FORMAT_VERSION)) as state:
        state.apply(1, 1, [])
    with closing(sqlite3.connect(newer, isolation_level=None)) as db:
        db.execute(f"PRAGMA user_version = {FORMAT_VERSION + 1}")
        db.execute("PRAGMA wal_checkpoint(TRUNCATE)")
    data = newer.read_bytes()

    async def on_open(_peer: str, _payload: bytes) -> bytes:
        return msgspec.msgpack.encode([1, 1000, 1, len(data), blake3(data).digest(), hash_piece(data)])

    async def on_read(_peer: str, _payload: bytes) -> bytes:
        return data

    leader = FakeTransport(trio.network, "n1")
    leader.set_handler("snapshot.open", on_open)
    leader.set_handler("snapshot.read", on_read)
    fetcher = trio.services["n2"].snapshot_fetcher
    fetcher.start_catch_up("n1")
    await asyncio.wait_for(fetcher.restart_needed.wait(), 20)
    assert isinstance(fetcher.format_error, DataTooNew)
    assert f"install a release that supports format {FORMAT_VERSION + 1}" in str(fetcher.format_error)
    assert not (tmp_path / "n2" / "snapshot" / "ready.json").exists(), "nothing is left to be installed"
    await trio.close()
