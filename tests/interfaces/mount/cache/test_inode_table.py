"""The inode table of a mount, without a store."""

import asyncio
import time

from raftfs import limits
from raftfs.interfaces.mount.cache.inode_table import InodeTable
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.cache.replies import Owner, file_times
from raftfs.interfaces.mount.cache.validation import CacheValidator
from raftfs.interfaces.mount.cache.view import CachedView
from raftfs.interfaces.mount.store_client import EntryAtRevision, MountClient
from raftfs.models import Entry


def observed_entry(path: str, revision: int, inode: int) -> EntryAtRevision:
    entry = Entry(
        path=path,
        name=path.rpartition("/")[2],
        type="file" if inode else "directory",
        size=0,
        revision=revision,
        created_ms=0,
        modified_ms=0,
        inode=inode,
    )
    return EntryAtRevision(entry, revision)


def test_root_directory_timestamps_are_not_the_epoch() -> None:
    shown = file_times(InodeTable("/", observed_entry("/", 1, 0)).root)
    assert 0 < shown.atime_ns == shown.mtime_ns == shown.ctime_ns <= time.time_ns()


def test_open_duplicate_keeps_its_path_when_its_merge_target_is_forgotten() -> None:
    """The file was looked up at its new name before its move was reported, while it was open at the old name."""
    tree = InodeTable("/", observed_entry("/", 1, 0))
    old, new = (
        tree.get_add_or_replace(tree.root, "old", observed_entry("/old", 2, 7)),
        tree.get_add_or_replace(tree.root, "new", observed_entry("/new", 3, 7)),
    )
    for node in (old, new):
        node.lookup_count = node.ref_count = 1
        node.content = object()  # type: ignore[assignment]
    tree.move(old, tree.root, "new", 3)
    assert tree.path(old) == tree.path(new) == "/new"
    old.content = None
    tree.release(old)
    tree.forget(old.node_id, 1)
    assert tree.path(new) == "/new"
    new.content = None
    tree.release(new)
    tree.forget(new.node_id, 1)
    assert not tree.root.children


def test_least_recently_used_inodes_are_spilled_and_restored() -> None:
    tree, numbers = InodeTable("/", observed_entry("/", 1, 0)), []
    for inode in range(1, 12_001):
        node = tree.get_add_or_replace(tree.root, f"{inode}", observed_entry(f"/{inode}", 1, inode))
        tree.increment_lookup_count(node)
        node.ref_count = inode == 1
        numbers.append(node.node_id)
        while tree.over_limit.is_set():
            tree.spill_idle(busy={numbers[1]})
    assert len(tree.root.children) <= limits.MOUNT_NODES_MAX
    assert {"1", "2", "12000"} <= tree.root.children.keys(), "one is open, and a request is about the other"
    assert tree.get_add_or_replace(tree.root, "10", observed_entry("/10", 1, 10)).node_id == numbers[9]
    assert (tree[numbers[19]].st_ino, tree.path(tree[numbers[19]])) == (20, "/20")
    tree.root.note_child_changed(2)
    assert not tree[numbers[29]].is_current, "the change may have been one of this file"
    for number in numbers:
        tree.forget(number, 1)
    assert list(tree.root.children) == ["1"]
    assert tree.spill_store.pop_by_name(tree.root.node_id, "40") is None
    tree.spill_store.close()


async def test_no_invalidation_is_in_flight_after_revalidation() -> None:
    """The watch and a lock both find a new version. A notification after the lock was granted would shorten a read."""
    in_flight, kernel = list[Inode](), asyncio.Lock()

    async def invalidate_pages(node: Inode) -> None:
        in_flight.append(node)
        async with kernel:
            await asyncio.sleep(0)
        in_flight.pop()

    async def revalidate() -> int:
        await view.invalidate_old_pages(node)
        return len(in_flight)

    tree = InodeTable("/", observed_entry("/", 1, 0))
    node = tree.get_add_or_replace(tree.root, "f", observed_entry("/f", 2, 7))
    node.ref_count = 1
    async with MountClient(endpoints="http://127.0.0.1:1") as store:  # no request is sent
        view = CachedView(store, tree, Owner(0, 0, 0o22), CacheValidator(store, tree), invalidate_pages, print, print)
        assert await asyncio.gather(revalidate(), revalidate()) == [0, 0]
    assert node.page_cache_revision == 2


async def test_a_write_that_is_rejected_during_an_invalidation_needs_another_one() -> None:
    """A program changes a mapped page after the kernel has dropped the old ones, but before the mount knows that."""
    invalidations = list[Inode]()

    async def invalidate_pages(node: Inode) -> None:
        invalidations.append(node)
        if len(invalidations) == 1:
            node.page_cache_revision = 0  # as ``OpenFiles.write`` records a rejection

    tree = InodeTable("/", observed_entry("/", 1, 0))
    node = tree.get_add_or_replace(tree.root, "f", observed_entry("/f", 2, 7))
    node.ref_count = 1
    async with MountClient(endpoints="http://127.0.0.1:1") as store:  # no request is sent
        view = CachedView(store, tree, Owner(0, 0, 0o22), CacheValidator(store, tree), invalidate_pages, print, print)
        for _ in range(3):
            await view.invalidate_old_pages(node)
    assert len(invalidations) == 2
    assert node.page_cache_revision == 2
