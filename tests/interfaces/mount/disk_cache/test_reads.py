"""Reads through the disk cache: what is cached, and that the store still decides who may read."""

import asyncio
import os
import random
from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path

import pytest

from raftfs import Slice, errors, limits
from raftfs.interfaces.mount.content.readahead import FileVersionReader
from raftfs.interfaces.mount.disk_cache.cached_version import CachedVersion
from raftfs.interfaces.mount.store_client import MountClient
from raftfs.server.state.queries.export import EXPORT_HASHED_BYTES_MAX
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.interfaces.mount.conftest import MountProcess, SharedDirectory
from tests.interfaces.mount.disk_cache.caches import PATIENT, running_cache
from tests.support.host_resources import MIB
from tests.system.security.token_requests import AUTH, ROOT

DATA = random.Random(1).randbytes(9 * MIB + 5)


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[MountClient]:
    async with InProcessCluster(tmp_path / "cluster") as cluster, MountClient(cluster.urls) as store:
        yield store


async def _read_sequentially(store: MountClient, path: str, directory: Path) -> bytes:
    observed = await store.read_entry(path)
    async with running_cache(directory) as cache:
        with closing(FileVersionReader(store, observed, cache)) as reader:
            return b"".join([await reader.read(start, start + MIB) for start in range(0, observed.entry.size, MIB)])


async def test_sequential_read_caches_unaligned_chunks_for_copies_too(client: MountClient, tmp_path: Path) -> None:
    await client.write("/file", DATA[:MIB])
    await client.append("/file", DATA[MIB:])
    assert await _read_sequentially(client, "/file", tmp_path / "cache") == DATA
    await client.copy("/file", "/copy")
    async with running_cache(tmp_path / "cache") as cache:
        version = CachedVersion(cache, client, await client.read_entry("/copy"))
        await version._wait_for_listing(len(DATA))
        assert await version.read_cached(0, len(DATA)) == DATA
    await client.write("/file", changed := DATA[: 5 * MIB] + b"changed" + DATA[5 * MIB :])
    assert await _read_sequentially(client, "/file", tmp_path / "cache") == changed


async def test_random_reads_cache_only_the_chunks_that_they_repeat(client: MountClient, tmp_path: Path) -> None:
    await client.write("/file", DATA)
    async with running_cache(tmp_path / "cache") as cache:
        version = CachedVersion(cache, client, await client.read_entry("/file"))
        await version._wait_for_listing(len(DATA))
        for start in [0, *range(5 * MIB, 6 * MIB, MIB // 8)]:
            assert await version.fetch(start, start + 10) == DATA[start : start + 10]
        await asyncio.gather(*cache._fills.values())
        assert await version.read_cached(7 * MIB, 7 * MIB + 10) == DATA[7 * MIB : 7 * MIB + 10]
        assert await version.read_cached(0, 10) is None


async def test_revoked_token_cannot_read_cached_data(tmp_path: Path) -> None:
    async with (
        InProcessCluster(tmp_path, nodes=1, auth=AUTH) as cluster,
        MountClient(cluster.urls, token=ROOT) as root,
        MountClient(cluster.urls, token=await root.admin.tokens.create("mount", ["reader:/"])) as client,
        running_cache(tmp_path / "cache", PATIENT._replace(authorized_s=0)) as cache,
    ):
        await root.write("/file", DATA[:MIB])
        version = CachedVersion(cache, client, await client.read_entry("/file"))
        assert [bytes(block) async for block in version.read_blocks(0, MIB, MIB)] == [DATA[:MIB]]
        await asyncio.gather(*cache._fills.values())
        assert await version.read_cached(0, 10) == DATA[:10]
        await root.admin.tokens.revoke("mount")
        assert version.read_now(0, 10) is None
        with pytest.raises(errors.Unauthorized):
            await version.read_cached(0, 10)


@pytest.mark.cluster
def test_mount_uses_the_cache_after_a_remount(place: SharedDirectory, tmp_path: Path) -> None:
    place.fs.write(f"{place.path}/file", DATA)
    source = f"{place.fs.options.endpoints[0]}:{place.path}"
    mount = MountProcess(tmp_path / "mount", source, "-o", f"cache_dir={tmp_path / 'cache'},cache_size=64M")
    assert (mount.directory / "file").read_bytes() == DATA
    assert mount.stop() == 0
    files = list(tmp_path.glob("cache/*/*.chunk"))
    assert files
    for file in files:
        os.utime(file, (0, 0))
    with max(files, key=lambda file: file.stat().st_size).open("r+b") as corrupt:
        os.pwrite(corrupt.fileno(), bytes(MIB), MIB)
    mount.start()
    try:
        with (mount.directory / "file").open("rb", buffering=0) as opened:
            for start in random.Random(1).sample(range(len(DATA)), 200):
                assert os.pread(opened.fileno(), 4096, start) == DATA[start : start + 4096]
            assert opened.read() == DATA
    finally:
        assert mount.stop() == 0
    assert any(file.stat().st_mtime for file in files), "a read marks the file as used"


@pytest.mark.deep
async def test_patched_file_with_several_pages_of_chunks(client: MountClient, tmp_path: Path) -> None:
    data = bytearray(random.Random(2).randbytes(EXPORT_HASHED_BYTES_MAX + 8 * MIB))
    await client.write("/file", bytes(data))
    for start in range(7, len(data), limits.CHUNK_BYTES):
        data[start : start + 5] = b"patch"
        await client.compose("/file", [Slice("/file", 0, start), b"patch", Slice("/file", start + 5)])
    assert (await client._export_page("/file")).entries[0].more
    assert await _read_sequentially(client, "/file", tmp_path / "cache") == data
    async with running_cache(tmp_path / "cache") as cache:
        version = CachedVersion(cache, client, await client.read_entry("/file"))
        await version._wait_for_listing(len(data))
        assert version._listed_bytes == len(data)
        assert await version.read_cached(60 * MIB, 61 * MIB) == data[60 * MIB : 61 * MIB]
