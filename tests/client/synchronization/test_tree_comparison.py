"""The merge join that restores, backups and replication share, on seeded random trees with odd names."""

import random
from collections.abc import AsyncIterator, Iterable
from typing import NamedTuple

import pytest

from raftfs import AsyncClient
from raftfs.client.export_pages import TreeEntry
from raftfs.client.synchronization.tree_comparison import (
    RemoteTree,
    diff_trees,
    join_continued_entries,
    pair_by_path,
)
from raftfs.common import paths
from raftfs.common.revisions import FileRevision

NAMES = ["a", "a\x01", "a\n", "a b", "a-", "a.b", "a0", "A", "\u00e9", "e\u0301", "\uffff", "\U0001f600"]
"""Several continue "a" with a character that sorts before the slash. UTF-16 would swap the last two."""

Tree = dict[str, bytes | None]
"""Maps each path to the file's content, or to None for a directory."""


class Item(NamedTuple):
    path: str


def random_tree(rng: random.Random, top: str, depth: int = 3) -> Tree:
    tree: Tree = {top: None}
    for name in rng.sample(NAMES, rng.randrange(8)):
        path = paths.join(top, name)
        if depth > 1 and rng.random() < 0.5:
            tree |= random_tree(rng, path, depth - 1)
        else:
            tree[path] = rng.choice([b"one", b"two"])
    return tree


def depth_first(selected: Iterable[str]) -> list[str]:
    """Sort paths by the definition of the order, without ``tree_order_key``."""
    return sorted(selected, key=lambda path: [name.encode() for name in paths.components(path)])


async def stream(selected: Iterable[str]) -> AsyncIterator[Item]:
    for path in depth_first(selected):
        yield Item(path)


async def replace_tree(fs: AsyncClient, top: str, tree: Tree) -> RemoteTree:
    await fs.mkdir(top, parents=True, exist_ok=True)
    async with fs.transaction() as changes:
        changes.remove(top, recursive=True)
        for path, content in tree.items():
            if content is None:
                changes.mkdir(path)
            else:
                changes.write(path, content)
    return RemoteTree(fs, await fs.revision())


async def test_each_path_is_paired_once_and_in_tree_order() -> None:
    for seed in range(300):
        rng = random.Random(seed)
        left = random_tree(rng, paths.ROOT) if seed % 7 else {}
        right = random_tree(rng, paths.ROOT) if seed % 11 else {}
        expected = [
            (path, Item(path) if path in left else None, Item(path) if path in right else None)
            for path in depth_first(left | right)
        ]
        found = [tuple(pair) async for pair in pair_by_path(stream(left), stream(right))]
        assert found == expected, f"seed {seed}"


@pytest.mark.parametrize("seed", range(8))
async def test_applying_the_differences_in_order_yields_the_source(fs: AsyncClient, folder: str, seed: int) -> None:
    rng = random.Random(seed)
    top = f"{folder}/top"
    tree = random_tree(rng, top) if seed != 0 else {}
    wanted = random_tree(rng, top) if seed != 1 else {}
    target = await replace_tree(fs, top, tree)
    source = await replace_tree(fs, top, wanted)
    assert [entry.path async for entry in source.entries(top, page_size=7)] == depth_first(wanted)

    async for new, old, _ in diff_trees(source, target, top):
        if new is None:
            assert old is not None
            assert old.path in tree, "a removed directory is a single difference"
            assert old.path not in wanted or (wanted[old.path] is None) != (tree[old.path] is None)
            tree = {path: content for path, content in tree.items() if not paths.is_inside(path, old.path)}
            continue
        parent, _name = paths.split(new.path)
        assert new.path == top or tree[parent] is None, "its directory comes first"
        assert (old is not None) == (new.path in tree), "an entry of another type is removed first"
        assert old is None or tree[new.path] != wanted[new.path]
        tree[new.path] = wanted[new.path]
    assert tree == wanted


async def test_file_that_spans_pages_is_one_entry() -> None:
    def part(path: str, digest: str, *, more: bool) -> TreeEntry:
        return TreeEntry(path, "file", 3, FileRevision(1), 0, 0, more=more, chunks=[(digest, 1)])

    async def pages() -> AsyncIterator[list[TreeEntry]]:
        yield [part("/a", "1", more=False), part("/b", "2", more=True)]
        yield []
        yield [part("/b", "3", more=True)]
        yield [part("/b", "4", more=False), part("/c", "5", more=False)]

    found = [(entry.path, entry.chunks, entry.more) async for entry in join_continued_entries(pages())]
    assert found == [
        ("/a", [("1", 1)], False),
        ("/b", [("2", 1), ("3", 1), ("4", 1)], False),
        ("/c", [("5", 1)], False),
    ]
