"""Two servers, with and without the fast path, and raw requests to compare them."""

import asyncio
import os
import re
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest

from raftfs.common.http import HttpServer
from raftfs.common.http.fast_path import FAST_PATH_VARIABLE, Continuation, FastPathCall, FastPathHandler
from tests.fault_injection.in_memory.cluster import InProcessCluster

requires_fast_path = pytest.mark.skipif(os.environ.get(FAST_PATH_VARIABLE) == "off", reason="the lanes are closed")

PUT_VARIANTS: list[tuple[str, dict[str, str], int]] = [
    ("d/e/f", {}, 404),
    ("d/e/f?parents=true", {"Raftfs_Meta_colour": "r%C3%B6t", "raftfs_meta_B": "2"}, 201),
    ("d/e/f/g?parents=true", {}, 409),
    ("d/e/f", {"If_None_Match": "*"}, 412),
    ("d/e/f", {"If_Match": '"r999"'}, 412),
    ("d/e/f", {"If_Match": "*"}, 400),
    ("d/e/f", {"Raftfs_Meta_a": "%zz"}, 400),
    ("d/e/g", {"If_None_Match": "*"}, 201),
]
"""A sequence of PUTs that the fast path accepts: the target, the headers and the expected status."""


class CountingFastPath:
    """Wraps a fast path and counts the requests that it accepts."""

    def __init__(self, fast_path: FastPathHandler) -> None:
        self._fast_path, self.accepted = fast_path, 0

    def take(self, call: FastPathCall) -> Continuation | None:
        resume = self._fast_path.take(call)
        self.accepted += resume is not None
        return resume


class ServerPair:
    """One node behind two servers: ``fast_url`` has the fast path, and ``slow_url`` does not."""

    def __init__(self, cluster: InProcessCluster, counter: CountingFastPath, fast_url: str, slow_url: str) -> None:
        self.cluster, self.counter, self.fast_url, self.slow_url = cluster, counter, fast_url, slow_url


@asynccontextmanager
async def server_pair(directory: Path) -> AsyncIterator[ServerPair]:
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(InProcessCluster(directory, nodes=1))
        app = cluster.nodes["n1"].app
        counter = CountingFastPath(app.fast_path)
        fast = await stack.enter_async_context(HttpServer(app, "127.0.0.1:0", grace_s=0.1, fast_path=counter))
        slow = await stack.enter_async_context(HttpServer(app, "127.0.0.1:0", grace_s=0.1))
        yield ServerPair(cluster, counter, fast.url, slow.url)


async def exchange(url: str, data: bytes, count: int = 1) -> bytes:
    """Send ``data`` and return the raw bytes of ``count`` responses."""
    host, port = url.removeprefix("http://").split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    writer.write(data)
    received = b""
    async with asyncio.timeout(30):
        for _ in range(count):
            head = await reader.readuntil(b"\r\n\r\n")
            length = re.search(rb"\r\nContent-Length: (\d+)", head)
            received += head + await reader.readexactly(int(length[1]) if length and data[:4] != b"HEAD" else 0)
    writer.close()
    return received
