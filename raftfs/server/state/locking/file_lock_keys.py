"""The keys under which locks and delegations are stored, in the column ``path`` of their tables.

A lock on a path has that path as its key. Since format 5, a lock can be on a file instead, with the key ``#INODE``, so
that it follows renames and outlives the name. The two kinds conflict with each other while the file is at the path.
"""

import sqlite3
from typing import Final

from raftfs.compatibility.formats import Since
from raftfs.server.state.tables import namespace

_INODE_PREFIX: Final = "#"


def file_lock_key(path: str, inode: int | None) -> str:
    return path if inode is None else f"{_INODE_PREFIX}{inode}"


def parse_file_lock_key(key: str) -> tuple[str, int | None]:
    """Parse a lock key into (path, None) for a lock on a path, or ("", inode) for a lock on an inode."""
    return ("", int(key.removeprefix(_INODE_PREFIX))) if key.startswith(_INODE_PREFIX) else (key, None)


def conflicting_file_lock_keys(db: sqlite3.Connection, version: int, path: str, inode: int | None) -> list[str]:
    """Return the lock key for ``path`` and ``inode``, then any that conflict with it in data format ``version``."""
    keys = [file_lock_key(path, inode)]
    if version >= Since.INODE_LOCKS and (present := namespace.find(db, path)) is not None:
        if inode is None:
            keys.append(file_lock_key(path, present.inode))
        elif inode == present.inode:
            keys.append(path)
    return keys
