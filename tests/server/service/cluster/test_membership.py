"""Membership changes on an in-memory cluster: which requests are rejected, and which conditions they wait for."""

import asyncio
from contextlib import suppress
from pathlib import Path

import msgspec
import pytest

from raftfs import limits
from raftfs.errors import Conflict, InvalidRequest, NotFound, NotLeader, Unavailable
from raftfs.server.consensus import MemberRecord
from tests.server.service.cluster.member_changes import addresses, rejection, set_learner
from tests.support.three_services import FakeCluster, fake_cluster, pieces, until

BIG = b"b" * 5_000_000


async def test_learner_is_promoted_only_when_it_has_every_chunk(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 4) as cluster:
        set_learner(cluster, "n4", "u4")
        async with cluster.member_down("n4"):
            await cluster.put("/big", pieces(BIG), size=len(BIG))
        cluster.log.catch_up("n4")
        members = cluster.leader.members
        await members.run_round()
        assert "n4" not in cluster.log.configuration.voters, "it has the log, and not the chunks"
        await cluster.backfill("n4")
        await members.run_round()
        assert "n4" in cluster.log.configuration.voters


async def test_lagging_learner_is_not_promoted(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 4) as cluster:
        set_learner(cluster, "n4", "u4")
        cluster.log.slow.add("n4")
        await cluster.put("/small", b"small")
        await cluster.backfill("n4")
        await cluster.leader.members.run_round()
        assert "n4" not in cluster.log.configuration.voters


async def test_removal_is_rejected_while_the_other_members_lack_chunks(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, request_deadline_s=1.0) as cluster:
        async with cluster.member_down("n3"):
            await cluster.put("/big", pieces(BIG), size=len(BIG))
        cluster.log.catch_up("n3")
        await cluster.backfill("n1")
        assert await rejection(cluster.leader.members.remove, "n2") == (
            "n2 cannot be removed yet: without n2, 2 chunks of /big would have fewer than 2 replicas. Try again when "
            "the other members have fetched what they lack. Members: n3 is checking its chunks; fully replicated: n1"
        )
        await cluster.backfill("n3")
        await cluster.leader.members.remove("n2", timeout_s=30)
        assert cluster.log.configuration.voters == {"n1", "n3"}


async def test_learner_with_the_last_replica_of_a_chunk_is_not_removed_or_replaced(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 4, request_deadline_s=1.0) as cluster:
        await cluster.put("/big", pieces(BIG), size=len(BIG))
        await until(lambda: cluster.digests("n4") == cluster.digests("n1"))
        set_learner(cluster, "n4", "u4")
        for name in ("n1", "n2", "n3"):
            for digest in cluster.digests(name):
                cluster.chunk_file(name, digest).unlink()
        for change in (cluster.leader.members.remove, cluster.leader.members.replace):
            if change == cluster.leader.members.replace:
                cluster.network.down.add("n4")
            assert "2 chunks of /big" in await rejection(change, "n4")
        cluster.network.down.clear()
        for name in ("n1", "n2", "n3"):
            await cluster.backfill(name)
        await cluster.leader.members.remove("n4", timeout_s=30)
        assert cluster.log.configuration.ids == {"n1", "n2", "n3"}


async def test_removal_is_rejected_if_the_remaining_members_have_no_quorum(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as cluster:
        await cluster.backfill("n1")
        cluster.network.down.add("n3")
        for force in (False, True):
            with pytest.raises(Unavailable, match="reachable: n1"):
                await cluster.leader.members.remove("n2", force=force, timeout_s=0.3)


async def test_replacing_a_lost_member_is_idempotent(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as cluster:
        members = cluster.leader.members
        for name in ("n1", "n2"):
            await cluster.backfill(name)
        with pytest.raises(Conflict, match="is still running"):
            await members.replace("n3")
        cluster.network.down.add("n3")
        await members.replace("n3", *addresses("new"))
        replaced = cluster.log.configuration.get("n3")
        assert replaced == MemberRecord("n3", *addresses("new"), voter=False)
        await members.replace("n3", *addresses("new"))
        assert cluster.log.configuration.get("n3") == replaced


def bind_directory(cluster: FakeCluster, name: str, uuid: str) -> None:
    """Bind a data directory to a member, as the leader does when the member first connects."""
    record = cluster.log.configuration.get(name)
    assert record is not None
    cluster.log.configuration = cluster.log.configuration.with_member(msgspec.structs.replace(record, uuid=uuid))


async def test_retried_replacement_does_not_affect_the_new_machine(tmp_path: Path) -> None:
    """The first response was lost. The retry arrives after the new machine has joined, while it is briefly offline."""
    async with fake_cluster(tmp_path) as cluster:
        members = cluster.leader.members
        await cluster.backfill("n2")
        bind_directory(cluster, "n3", "lost")
        cluster.network.down.add("n3")
        await members.replace("n3", uuid="lost")
        await members.replace("n3", uuid="lost")
        bind_directory(cluster, "n3", "new")
        after_join = cluster.log.configuration
        with pytest.raises(Conflict, match=r"different data directory \(uuid new\) from .* \(lost\)"):
            await members.replace("n3", uuid="lost", force=True)
        cluster.network.down.discard("n3")
        await members.replace("n3", uuid="lost")  # the new machine is reachable, so this is a no-op
        assert cluster.log.configuration == after_join
        with pytest.raises(Conflict, match="now has a different data directory"):
            await members.replace("n3", *addresses("elsewhere"), uuid="lost")


async def test_delayed_removal_does_not_affect_a_member_that_was_added_again(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 4) as cluster:
        members = cluster.leader.members
        set_learner(cluster, "n4", "first")
        await members.remove("n4", uuid="first")
        await members.remove("n4", uuid="first")  # already applied
        with pytest.raises(NotFound):
            await members.remove("n4")
        assert await members.add("n4", *addresses("n4"))
        with pytest.raises(Conflict, match=r"different data directory \(uuid none yet\) from .* \(first\)"):
            await members.remove("n4", uuid="first")
        bind_directory(cluster, "n4", "second")
        with pytest.raises(Conflict, match=r"different data directory \(uuid second\)"):
            await members.remove("n4", uuid="first", force=True)
        assert "n4" in cluster.log.configuration.ids
        await members.remove("n4", uuid="second")


async def test_chunk_check_and_membership_change_share_one_deadline(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as cluster:
        members = cluster.leader.members
        async with cluster.member_down("n3"):
            await cluster.put("/big", pieces(BIG), size=len(BIG))
        cluster.log.catch_up("n3")
        removing = asyncio.create_task(members.remove("n2", timeout_s=1000.0))
        await until(lambda: cluster.network.requests["n3", "status"] > 1)  # its first reply reported missing chunks
        for name in ("n1", "n3"):
            await cluster.backfill(name)
        await removing
        assert cluster.log.last_change_timeout_s <= 1000.0 - limits.MEMBERS_POLL_S


async def test_uncommitted_membership_change_is_not_reported_as_applied(tmp_path: Path) -> None:
    """The leader's log contains the change, but without the other members it cannot know that it is committed."""
    async with fake_cluster(tmp_path) as cluster:
        members = cluster.leader.members
        assert await members.add("n4", *addresses("n4"))
        for name in ("n2", "n3"):
            cluster.network.down.add(name)
        with pytest.raises(Unavailable):
            await members.add("n4", *addresses("n4"))
        with pytest.raises(Unavailable):
            await members.replace("n4")
        with pytest.raises(Unavailable):
            await members.remove("n5")
        cluster.network.down.clear()
        assert not await members.add("n4", *addresses("n4"))
        with pytest.raises(NotFound, match="n5"):
            await members.remove("n5")


async def test_concurrent_replacements_do_not_affect_the_new_machine(tmp_path: Path) -> None:
    """Neither request names a data directory. Both see the same member, and wait until it can be replaced safely."""
    async with fake_cluster(tmp_path) as cluster:
        members = cluster.leader.members
        bind_directory(cluster, "n3", "lost")
        cluster.network.down.add("n3")
        await cluster.put("/big", pieces(BIG), size=len(BIG))
        await cluster.backfill("n1")
        first = asyncio.create_task(members.replace("n3"))
        await asyncio.sleep(limits.MEMBERS_POLL_S / 2)
        second = asyncio.create_task(members.replace("n3"))
        await asyncio.sleep(0)
        await cluster.backfill("n2")
        await first
        bind_directory(cluster, "n3", "new")
        with suppress(Conflict):  # or it succeeds, if it checked before the new machine joined
            await second
        record = cluster.log.configuration.get("n3")
        assert record is not None
        assert record.uuid == "new"


async def test_learner_replaced_during_its_status_query_is_not_promoted(tmp_path: Path) -> None:
    """The status of the old data directory says nothing about the new one."""
    async with fake_cluster(tmp_path, 4) as cluster:
        set_learner(cluster, "n4", "old")
        await cluster.put("/small", b"small")
        await cluster.backfill("n4")
        cluster.network.block("n2", "status")  # stalls the round
        promoting = asyncio.create_task(cluster.leader.members.run_round())
        await asyncio.sleep(0.05)
        bind_directory(cluster, "n4", "new")
        cluster.network.unblock("n2", "status")
        await promoting
        assert "n4" not in cluster.log.configuration.voters
        await cluster.leader.members.run_round()
        assert "n4" in cluster.log.configuration.voters


async def test_member_that_is_too_busy_to_respond_is_not_replaced(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as cluster:
        before = cluster.log.configuration
        cluster.network.block("n3", "status")
        with pytest.raises(Conflict, match="is still running"):
            await cluster.leader.members.replace("n3", force=True)
        assert cluster.log.configuration == before
        cluster.network.unblock("n3", "status")


async def test_invalid_membership_requests_are_rejected(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as cluster:
        members = cluster.leader.members
        with pytest.raises(NotFound, match="members are n1, n2, n3"):
            await members.remove("n9")
        with pytest.raises(InvalidRequest, match="host:port"):
            await members.add("n4", "nowhere", "http://n4.example")
        with pytest.raises(Conflict, match="n2 is already a member"):
            await members.add("n4", cluster.log.configuration.members[1].peer, "http://n4.example")
        assert await members.add("n4", *addresses("n4"))
        assert not await members.add("n4", *addresses("n4")), "a repetition"
        with pytest.raises(Conflict, match="is not a voter yet"):
            await members.transfer_leadership("n4")
        with pytest.raises(NotLeader):
            await cluster.services["n2"].members.remove("n3")


async def test_leader_transfers_the_leadership_before_it_is_removed(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as cluster:
        with pytest.raises(NotLeader):
            await cluster.leader.members.remove("n1")
        assert cluster.log.leader != "n1"
        assert "n1" in cluster.log.configuration.voters, "the new leader is asked next"
