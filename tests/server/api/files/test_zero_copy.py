"""Sending chunks from a buffer (verified on every read), or through the kernel (verified once)."""

import asyncio
import contextlib
import io
import os
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest

from raftfs import limits
from raftfs.server.chunks import hash_chunk
from tests.fault_injection.in_memory.cluster import InProcessCluster

BIG = os.urandom(6 * limits.CHUNK_BYTES + 12_345)


@pytest.fixture(params=["always", "once"])
async def cluster(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[InProcessCluster]:
    async with InProcessCluster(tmp_path, nodes=3, verify=request.param) as cluster:
        yield cluster


def open_chunk_files(directory: Path) -> list[Path]:
    """Return the chunk files below a directory that this process has open."""
    files = []
    for name in os.listdir("/proc/self/fd"):
        with contextlib.suppress(FileNotFoundError):  # closed since it was listed
            files.append(Path("/proc/self/fd", name).readlink())
    return [file for file in files if file.is_relative_to(directory) and "chunks" in file.parts]


async def test_downloads_are_intact_and_leak_no_chunk_files(
    cluster: InProcessCluster, http: aiohttp.ClientSession, tmp_path: Path
) -> None:
    url = f"{cluster.urls[0]}/v1/files/f"
    await (await http.put(url, data=io.BytesIO(BIG))).read()
    for start, stop in ((0, len(BIG)), (0, len(BIG)), (5, len(BIG) - 5), (limits.CHUNK_BYTES - 1, 2 * 10**7), (7, 9)):
        async with http.get(url, headers={"Range": f"bytes={start}-{stop - 1}"}) as response:
            assert await response.read() == BIG[start:stop]
    async with aiohttp.ClientSession() as leaving, leaving.get(url) as response:
        await response.content.readexactly(1000)  # most of the file is still unsent
        if cluster.nodes["n1"].service.context.config.verify == "once":  # otherwise a chunk is open only briefly
            async with asyncio.timeout(30):  # it may be between two chunks, until the socket's buffers are full
                while not open_chunk_files(tmp_path):  # noqa: ASYNC110
                    await asyncio.sleep(0.01)
    async with http.get(url) as response:
        assert await response.read() == BIG
    for _ in range(1000):  # the server notices the disconnect a little later
        if not open_chunk_files(tmp_path):
            break
        await asyncio.sleep(0.01)
    assert not open_chunk_files(tmp_path)


async def test_modified_chunk_file_is_verified_again_and_repaired(
    cluster: InProcessCluster, http: aiohttp.ClientSession, tmp_path: Path
) -> None:
    url = f"{cluster.urls[0]}/v1/files/f"
    await (await http.put(url, data=io.BytesIO(BIG))).read()
    for _ in range(2):
        async with http.get(url) as response:
            assert await response.read() == BIG
    name = hash_chunk(BIG[limits.CHUNK_BYTES : 2 * limits.CHUNK_BYTES]).hex()
    with (tmp_path / "n1" / "chunks" / name[:2] / name).open("r+b") as file:
        file.write(b"damage")
    async with http.get(url) as response:
        assert await response.read() == BIG
    assert cluster.nodes["n1"].service.replicas.counters.repaired == 1
