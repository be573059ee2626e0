"""What `df` shows for a mounted directory that has a quota."""

import asyncio
import os
from pathlib import Path

import pytest

from raftfs import Client
from raftfs.interfaces.mount.handlers.statfs import StatfsHandler
from raftfs.interfaces.mount.kernel import abi
from raftfs.interfaces.mount.store_client import MountClient
from tests.interfaces.mount.conftest import MountProcess, SharedDirectory
from tests.support.clusters import wait_until

pytestmark = pytest.mark.cluster

BLOCK_BYTES = 4096
REQUEST = abi.FuseRequest(abi.Opcode.STATFS, 1, abi.ROOT_NODE_ID, 0, 0, 0, b"")


async def statfs(store: Client, path: str) -> tuple[int, ...]:
    """Return the total, free and available blocks, and the total and free files, as a new mount reports them."""
    async with MountClient(store.options.endpoints) as client:
        handler = StatfsHandler(client, path)
        while True:  # on an overloaded machine, the handler can time out
            await asyncio.gather(handler.handle(REQUEST), handler.handle(REQUEST))
            if handler._capacity is not None:
                return abi.STATFS_OUT.unpack(handler.cached_reply())[:5]


def test_a_mount_shows_its_quota_and_follows_changes(place: SharedDirectory, tmp_path: Path) -> None:
    place.fs.admin.quotas.set(place.path, bytes_max=10 * BLOCK_BYTES, files_max=5)
    place.fs.write(f"{place.path}/file", bytes(BLOCK_BYTES + 1))
    mounted = MountProcess(tmp_path / "mount", f"{place.fs.options.endpoints[0]}:{place.path}")

    def shown() -> tuple[int, ...]:
        found = os.statvfs(mounted.directory)
        return found.f_frsize, found.f_blocks, found.f_bfree, found.f_bavail, found.f_files, found.f_ffree

    try:
        wait_until("the quota", lambda: shown() == (BLOCK_BYTES, 10, 8, 8, 5, 4))
        place.fs.admin.quotas.set(place.path, bytes_max=20 * BLOCK_BYTES)
        wait_until("the larger quota", lambda: shown() == (BLOCK_BYTES, 20, 18, 18, 0, 0))
    finally:
        assert mounted.stop() == 0


async def test_nothing_is_free_above_the_quota(store: Client) -> None:
    for name in "ab":
        store.write(f"/statfs-exceeded/{name}", bytes(BLOCK_BYTES), parents=True)
    store.admin.quotas.set("/statfs-exceeded", bytes_max=1, files_max=1)
    assert await statfs(store, "/statfs-exceeded") == (1, 0, 0, 1, 0)


async def test_no_more_is_available_than_the_cluster_has(store: Client) -> None:
    store.mkdir("/statfs-huge")
    store.admin.quotas.set("/statfs-huge", bytes_max=2**52)
    total, free, available, _, _ = await statfs(store, "/statfs-huge")
    assert total == free == 2**52 // BLOCK_BYTES
    assert 0 < available < free


async def test_a_deleted_directory_shows_the_capacity_of_the_cluster(store: Client) -> None:
    total, free, available, _, _ = await statfs(store, "/statfs-missing")
    assert 0 < available == free <= total
