"""A learner that starts before its disk is mounted, and therefore sees an empty data directory."""

from pathlib import Path

import pytest

from raftfs.config import MemberConfig, NodeConfig
from raftfs.server.node import Node
from raftfs.server.state.commands import MakeDirectory, SetPlacement
from tests.support.clusters import SMALL_RESERVE_BYTES
from tests.support.ports import free_address
from tests.support.three_services import until


def _bound_uuid(leader: Node) -> str:
    """Return the UUID of the data directory to which the learner's id is bound."""
    member = leader.service.context.consensus.configuration.get("n2")
    assert member is not None
    return member.uuid


def _rejection(leader: Node) -> str:
    return leader.service.context.consensus.status().peers["n2"].rejection or ""


@pytest.mark.parametrize("holds_slots", [False, True])
async def test_empty_directory_takes_over_the_learner_id_only_if_it_owns_no_slots(
    tmp_path: Path, holds_slots: bool
) -> None:
    first, second = (
        MemberConfig(id=name, peer=free_address(), url=f"http://{free_address()}") for name in ("n1", "n2")
    )
    config = NodeConfig(
        id="n1", cluster_id="c", data_dir=tmp_path / "n1", reserve_bytes=SMALL_RESERVE_BYTES, members=[first]
    )
    # The learner checks its chunks only once, before it has a log, so it is never promoted to voter.
    joining = NodeConfig(
        id="n2",
        cluster_id="c",
        data_dir=tmp_path / "n2",
        reserve_bytes=SMALL_RESERVE_BYTES,
        members=[first, second],
        backfill_period_s=3600,
    )
    async with Node(config) as leader:
        await until(lambda: all(ok for _, ok, _ in leader.service.cluster.readiness_checks()))
        propose = leader.service.proposer.propose
        await leader.service.members.add("n2", second.peer, second.url)
        await propose(SetPlacement(0, 2, [["n1", "n2"]] * 256) if holds_slots else SetPlacement(0))
        async with Node(joining) as learner:
            await until(lambda: bool(_bound_uuid(leader)) and learner.service.reader.placement().number == 1)
        bound = _bound_uuid(leader)
        joining.data_dir.rename(tmp_path / "not mounted")
        async with Node(joining):
            if holds_slots:
                await until(lambda: _bound_uuid(leader) != bound or "a different data directory" in _rejection(leader))
                for number in range(20):  # each one makes the leader recheck the connected members
                    await propose(MakeDirectory(f"/{number}"))
                assert _bound_uuid(leader) == bound
            else:
                await until(lambda: _bound_uuid(leader) not in ("", bound))
        joining.data_dir.rename(tmp_path / "empty")
        (tmp_path / "not mounted").rename(joining.data_dir)
        async with Node(joining):
            await until(lambda: _bound_uuid(leader) == bound and leader.service.context.transport.connected("n2"))
