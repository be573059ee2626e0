"""Reads return the right bytes for every access pattern, and random reads fetch little."""

from __future__ import annotations

import os
import random
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftfs import errors, limits
from raftfs.fault_injection.in_memory.cluster import InProcessCluster
from raftfs.mount.store_client import EntryAtRevision, MountClient
from tests.mount.conftest import MountProcess, SharedDirectory

MIB = 1 << 20
PAGE_BYTES = 4096


def _received_bytes(mount: MountProcess) -> int:
    return int(Path(f"/proc/{mount.process.pid}/io").read_text().split()[1])


@pytest.mark.cluster
def test_random_reads_fetch_little_until_caching_the_file_pays_off(place: SharedDirectory, tmp_path: Path) -> None:
    data = random.Random(1).randbytes(24 * MIB)
    place.fs.write(f"{place.path}/file", data)
    starts = random.Random(1).sample(range(0, len(data), 16 * PAGE_BYTES), 300)
    mount = MountProcess(tmp_path / "mount", f"{place.fs.options.endpoints[0]}:{place.path}")
    try:
        with (mount.directory / "file").open("rb", buffering=0) as file:

            def count_fetched_bytes(starts: list[int]) -> int:
                before = _received_bytes(mount)
                for start in starts:
                    assert os.pread(file.fileno(), PAGE_BYTES, start) == data[start : start + PAGE_BYTES]
                return _received_bytes(mount) - before

            assert 40 * PAGE_BYTES < count_fetched_bytes(starts[:40]) < 2 * MIB
            count_fetched_bytes(starts[40:200])
            assert count_fetched_bytes(starts[200:]) < 100 * PAGE_BYTES
    finally:
        assert mount.stop() == 0


@pytest.mark.cluster
def test_reads_from_cached_blocks_see_the_end_of_the_file_and_unsaved_writes(place: SharedDirectory) -> None:
    data = bytearray(random.Random(2).randbytes(9 * MIB + 5))
    place.fs.write(f"{place.path}/file", bytes(data))
    with (place.here / "file").open("r+b", buffering=0) as file:
        for _ in range(2):
            assert os.pread(file.fileno(), 10 * MIB, 0) == data
            data[4 * MIB - 3 : 4 * MIB + 3] = written = os.urandom(6)
            os.pwrite(file.fileno(), written, 4 * MIB - 3)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@pytest.fixture
async def connected(tmp_path: Path) -> AsyncIterator[tuple[InProcessCluster, MountClient, EntryAtRevision]]:
    """A client with a multiplexed connection to the leader, and a version of a file that has since been replaced."""
    async with InProcessCluster(tmp_path) as cluster, MountClient(cluster.urls, deadline_s=2.0) as store:
        await store.write("/a file", b"old data" * 10_000, ack="all")
        for _ in range(2 * limits.CLIENT_SHORTCUT_REQUESTS):
            observed = await store.read_entry("/a file")
        await store.write("/a file", b"new data")
        assert await store.read_version(observed, 1, 3) == b"ld"
        yield cluster, store, observed


async def test_short_reads_from_the_leader_need_no_read_barrier(
    connected: tuple[InProcessCluster, MountClient, EntryAtRevision],
) -> None:
    cluster, store, observed = connected
    cluster.network.down |= {"n2", "n3"}
    assert await store.read_version(observed, 0, 3) == b"old"


async def test_short_reads_continue_after_the_leader_stops(
    connected: tuple[InProcessCluster, MountClient, EntryAtRevision],
) -> None:
    cluster, store, observed = connected
    await cluster.nodes["n1"].stop()
    cluster.log.set_leader("n2")
    assert await store.read_version(observed, 0, 3) == b"old"


async def test_short_read_of_another_version_is_rejected(
    connected: tuple[InProcessCluster, MountClient, EntryAtRevision],
) -> None:
    _, store, observed = connected
    with pytest.raises(errors.Conflict):
        await store.read_version(observed._replace(revision=await store.revision()), 0, 3)
