"""Finds the name of a deleted file whose rows are still live, because pruning has not reached the deletion yet."""

import sqlite3
from typing import NamedTuple

from raftfs.common import paths
from raftfs.errors import Pruned
from raftfs.server.state.storage.schema import ROOT_INODE
from raftfs.server.state.tables import namespace


class RemovedName(NamedTuple):
    """The ``name`` of a deleted file in the directory ``parent``. If it was deleted with an ancestor, ``directories``
    has the inodes from that ancestor down to ``parent``."""

    parent: int
    name: str
    directories: list[int]


def find_removed_name(db: sqlite3.Connection, path: str, revision: int) -> RemovedName | None:
    """Return the name of the file that left ``path`` at ``revision``; None if it was renamed, restored or pruned."""
    names = paths.components(path)
    stable = namespace.find_stable_ancestors(db, names, revision)
    parent = directory = stable[-1].inode if stable else ROOT_INODE
    name = ""
    directories = list[int]()
    was_removed = False
    for name in names[len(stable) :]:
        if was_removed:
            directories.append(directory)
        else:
            ended = db.execute(
                "SELECT gone FROM dirent_past WHERE parent = ? AND name = ? AND rev_to = ?", (directory, name, revision)
            ).fetchone()
            if ended is not None and not ended[0]:
                return None
            was_removed = ended is not None
        try:
            inode = namespace.lookup_inode_at(db, directory, name, revision - 1)
        except Pruned:
            return None
        if inode is None:
            return None
        parent, directory = directory, inode
    return RemovedName(parent, name, directories) if was_removed else None
