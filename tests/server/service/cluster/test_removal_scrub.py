"""A member does not leave with the last intact replica, although the others have files of the right length."""

import os
from pathlib import Path

import pytest

from raftfs.errors import Unavailable
from tests.server.service.cluster.member_changes import rejection
from tests.server.service.placed_chunks import data_in_half, set_placement, store_on
from tests.server.service.repair.corrupt_packs import flip_bit
from tests.support.three_services import FakeCluster, fake_cluster, until


@pytest.mark.parametrize("is_placed", [False, True])
@pytest.mark.parametrize("is_running", [False, True])
async def test_last_intact_chunk_blocks_until_it_is_copied(tmp_path: Path, is_placed: bool, is_running: bool) -> None:
    async with fake_cluster(tmp_path) as cluster:
        if is_placed:
            await set_placement(cluster, "n1 n2", "n1 n2", copies=2, leaving="n3")
        data = data_in_half(0)
        digest = await store_on(cluster, cluster.names, "/f", data)
        for name in ("n1", "n2"):
            await cluster.backfill(name)
            cluster.chunk_file(name, digest).write_bytes(bytes(len(data)))
        members = cluster.leader.members
        if is_running:
            assert "n3 holds the only replica of 1 chunk of /f" in await rejection(members.remove, "n3")
        else:
            async with cluster.member_down("n3"):
                assert "no reachable member has 1 chunk of /f" in await rejection(members.replace, "n3")
        for name in ("n1", "n2"):
            await cluster.backfill(name)
        await members.remove("n3", timeout_s=60)
        assert [cluster.chunk_file(name, digest).read_bytes() for name in ("n1", "n2")] == [data, data]


@pytest.mark.parametrize("is_running", [False, True])
async def test_last_intact_small_file_is_copied_or_blocks(three: FakeCluster, is_running: bool) -> None:
    data = os.urandom(4000)
    await three.put("/small", data)
    flip_bit(three, ["n1", "n2"], data)
    members = three.leader.members
    if is_running:
        await members.remove("n3", timeout_s=60)
        three.network.down.add("n3")
        assert await three.read("n1", "/small") == data
    else:
        three.network.down.add("n3")
        assert "corrupt small files" in await rejection(members.replace, "n3")
        await members.replace("n3", force=True)


async def test_small_file_that_is_corrupt_everywhere_does_not_block(three: FakeCluster) -> None:
    data = os.urandom(4000)
    await three.put("/small", data)
    flip_bit(three, three.names, data)
    await three.leader.members.remove("n3", timeout_s=60)


async def test_verification_outlasts_its_request(three: FakeCluster) -> None:
    await three.put("/f", os.urandom(100_000))
    for name in three.names:
        await three.backfill(name)
    scrubs = [three.services[name].scrub for name in ("n1", "n2")]
    three.network.block("n2", "scrub")
    with pytest.raises(Unavailable, match="verifying their data"):
        await three.leader.members.remove("n3", timeout_s=0.3)
    await until(lambda: scrubs[0].report().part == "done")
    bytes_read = scrubs[0].bytes_read
    three.network.unblock("n2", "scrub")
    await until(lambda: scrubs[1].report().part == "done")
    await three.leader.members.remove("n3", timeout_s=60)
    assert scrubs[0].bytes_read == bytes_read
