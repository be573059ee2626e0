"""The inode table of a mount, without a store."""

from __future__ import annotations

import asyncio
import time

from raftfs import limits
from raftfs.models import Entry
from raftfs.mount.cache.inode_table import Tree
from raftfs.mount.cache.inodes import Node
from raftfs.mount.cache.replies import Owner, times
from raftfs.mount.cache.validation import Freshness
from raftfs.mount.cache.view import View
from raftfs.mount.store_client import Seen, Store


def seen(path: str, revision: int, inode: int) -> Seen:
    entry = Entry(
        path=path, name=path.rpartition("/")[2], type="file" if inode else "directory", size=0, revision=revision,
        created_ms=0, modified_ms=0, inode=inode,
    )  # fmt: skip
    return Seen(entry, revision)


def test_the_root_directory_is_not_from_1970() -> None:
    shown = times(Tree("/", seen("/", 1, 0)).root)
    assert 0 < shown.atime_ns == shown.mtime_ns == shown.ctime_ns <= time.time_ns()


def test_an_open_file_keeps_its_name_when_the_node_that_stands_for_it_is_forgotten() -> None:
    """The file was looked up at its new name before its move was reported, while it was open at the old name."""
    tree = Tree("/", seen("/", 1, 0))
    old, new = tree.adopt(tree.root, "old", seen("/old", 2, 7)), tree.adopt(tree.root, "new", seen("/new", 3, 7))
    for node in (old, new):
        node.lookups = node.opened = 1
        node.content = object()  # type: ignore[assignment]
    tree.move(old, tree.root, "new", 3)
    assert tree.path(old) == tree.path(new) == "/new"
    old.content = None
    tree.close(old)
    tree.forget(old.number, 1)
    assert tree.path(new) == "/new"
    new.content = None
    tree.close(new)
    tree.forget(new.number, 1)
    assert not tree.root.children


def test_only_the_nodes_that_were_used_last_stay_in_memory() -> None:
    tree, numbers = Tree("/", seen("/", 1, 0)), []
    for inode in range(1, 12_001):
        node = tree.adopt(tree.root, f"{inode}", seen(f"/{inode}", 1, inode))
        tree.refer(node)
        node.opened = inode == 1
        numbers.append(node.number)
        while tree.crowded.is_set():
            tree.shelve(busy={numbers[1]})
    assert len(tree.root.children) <= limits.MOUNT_NODES_MAX
    assert {"1", "2", "12000"} <= tree.root.children.keys(), "one is open, and a request is about the other"
    assert tree.adopt(tree.root, "10", seen("/10", 1, 10)).number == numbers[9]
    assert (tree[numbers[19]].inode, tree.path(tree[numbers[19]])) == (20, "/20")
    tree.root.note_entry_changed(2)
    assert not tree[numbers[29]].is_current, "the change may have been one of this file"
    for number in numbers:
        tree.forget(number, 1)
    assert list(tree.root.children) == ["1"]
    assert tree.shelf.take_named(tree.root.number, "40") is None
    tree.shelf.close()


async def test_no_invalidation_is_in_flight_when_a_file_is_confirmed() -> None:
    """The watch and a lock both find a new version. A notification after the lock was granted would shorten a read."""
    in_flight, kernel = list[Node](), asyncio.Lock()

    async def drop_bytes(node: Node) -> None:
        in_flight.append(node)
        async with kernel:
            await asyncio.sleep(0)
        in_flight.pop()

    async def confirm() -> int:
        await view.drop_old_bytes(node)
        return len(in_flight)

    tree = Tree("/", seen("/", 1, 0))
    node = tree.adopt(tree.root, "f", seen("/f", 2, 7))
    node.opened = 1
    async with Store(endpoints="http://127.0.0.1:1") as store:  # no request is sent
        view = View(store, tree, Owner(0, 0, 0o22), Freshness(store, tree), drop_bytes, print, print)
        assert await asyncio.gather(confirm(), confirm()) == [0, 0]
    assert node.cached_revision == 2
