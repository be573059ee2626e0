"""A token cannot interrupt another client's upload, or use up all watches of a node."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import aiohttp
import pytest

from raftfs import errors, limits
from raftfs.server.service.caller import Caller
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.commands import Grant
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.support.three_services import until
from tests.system.security.canary_cluster import TUS
from tests.system.security.token_requests import AUTH, ROOT, new_token, send


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[InProcessCluster]:
    async with InProcessCluster(tmp_path, nodes=1, auth=AUTH) as cluster:
        yield cluster


async def test_reader_cannot_interrupt_a_running_upload(cluster: InProcessCluster) -> None:
    """A new request for an upload normally cancels the previous one."""
    (url,), uploads = cluster.urls, cluster.nodes["n1"].service.uploads
    reader, target, size = await new_token(url, "reader", "reader:/"), f"/v1/uploads/{32 * 'a'}", 2 * limits.CHUNK_BYTES
    created = await send(url, "POST", f"/v1/uploads?path=/f&upload={32 * 'a'}", ROOT, Upload_Length=str(size))
    assert created.status == 201

    async def body() -> AsyncIterator[bytes]:
        yield bytes(size - 1)
        await until(lambda: uploads.peek_progress(32 * "a").offset > 0)
        for method in ("HEAD", "DELETE"):
            assert (await send(url, method, target, reader)).status == 403
        yield b"x"

    headers = TUS | {"Authorization": f"Bearer {ROOT}", "Content-Length": str(size)}
    async with (
        asyncio.timeout(60),
        aiohttp.ClientSession() as session,
        session.patch(url + target, data=body(), headers=headers) as response,
    ):
        assert (response.status, response.headers["Upload-Offset"]) == (204, str(size))


async def test_one_token_cannot_use_all_watch_slots(cluster: InProcessCluster) -> None:
    service = cluster.nodes["n1"].service
    async with AsyncExitStack() as stack:

        async def watch(name: str) -> None:
            token = service.reader.run_query(find_token, name=name)
            assert token is not None
            with service.access.acting_as(Caller(name, [Grant("reader", "/")], token.id)):
                await stack.enter_async_context(service.watches.watch("/", None, 5.0))

        for name in ("greedy", "other"):
            await new_token(cluster.urls[0], name, "reader:/")
        for _ in range(limits.WATCHERS_MAX // 2):
            await watch("greedy")
        with pytest.raises(errors.Overloaded, match="reserved"):
            await watch("greedy")
        await watch("other")
