"""``restore`` to a revision of which even a file's name was pruned, which takes a node whose time can be advanced."""

import asyncio
import time
from pathlib import Path

from raftfs import AsyncClient, limits
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.config import MemberConfig, NodeConfig, RaftTimes
from raftfs.server.node import Node
from raftfs.server.state.commands import Envelope, Prune, encode
from tests.support.clusters import SMALL_RESERVE_BYTES
from tests.support.ports import free_address


async def test_restore_keeps_a_modified_file_whose_old_name_was_pruned(tmp_path: Path) -> None:
    member = MemberConfig(id="n1", peer=free_address(), url=f"http://{free_address()}")
    config = NodeConfig(
        id="n1",
        cluster_id="c",
        data_dir=tmp_path,
        reserve_bytes=SMALL_RESERVE_BYTES,
        members=[member],
        times=RaftTimes(20, 100, 200),
    )
    async with Node(config) as node, AsyncClient(node.url) as fs:
        while (await fs.admin.cluster.status()).format != FORMAT_VERSION:  # noqa: ASYNC110
            await asyncio.sleep(0.05)
        await fs.write("/log", b"old")
        await fs.write("/a", b"old")
        revision = await fs.revision()
        await fs.rename("/log", "/log.1")
        await fs.append("/log.1", b" and more")
        for _ in range(limits.HISTORY_VERSIONS_DEFAULT + 1):
            await fs.write("/log", b"")
            await fs.remove("/log")
        for path in ("/a", "/added-1", "/added-2"):
            await fs.write(path, b"new")
        later_ms = int(time.time() + limits.HISTORY_READ_S + 10) * 1000
        await node.service.context.consensus.propose(encode(Envelope(Prune(), later_ms)), timeout_s=30)

        done = await fs.snapshots.restore("/", revision=revision)
        assert done.removed == ["/added-1", "/added-2"]
        assert done.failed.keys() == {"/log", "/log.1"}
        assert await fs.read("/log.1") == b"old and more"
        assert await fs.read("/a") == b"old"
