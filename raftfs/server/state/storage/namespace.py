"""Reads and writes single rows of the tree: names (table ``dirent``) and what inodes contain (table ``version``), now
and at older revisions.

A row is valid from the revision ``rev_from`` up to, not including, ``rev_to``. A read at revision R takes the live row
if that began at R or before, and otherwise the past row that includes R. If there is a name but no version, the version
was pruned, and Pruned is raised. ``tree`` decides what a command may do.
"""

from __future__ import annotations

import sqlite3
from typing import NamedTuple

import msgspec

from raftfs import paths
from raftfs.errors import Pruned
from raftfs.server.state.commands import Stat
from raftfs.server.state.storage.schema import ROOT_INODE

VERSION_COLUMNS = "inode, rev_from, size, created_ms, modified_ms, content, content_type, metadata"
PRUNED_INODE = 0
"""The inode of a past name that was pruned although its revisions can still be read: the name meant something then, or
may have, but what is not known any more."""

_metadata_encoder = msgspec.msgpack.Encoder(order="deterministic")
_metadata_decoder = msgspec.msgpack.Decoder(dict[str, str] | tuple[int, dict[str, str]])


class Version(NamedTuple):
    """A row of the table ``version``: what an inode contains from the revision ``rev_from`` on. ``content``: id of a
    file's content, None for a directory. ``metadata``: see ``encode_metadata``."""

    inode: int
    rev_from: int
    size: int
    created_ms: int
    modified_ms: int
    content: int | None
    content_type: str | None
    metadata: bytes | None

    @property
    def is_directory(self) -> bool:
        return self.content is None


def encode_metadata(metadata: dict[str, str], contents_rev: int = 0) -> bytes | None:
    """Encode metadata for the column of that name. ``contents_rev``: the revision at which a file got its bytes, if
    only its metadata changed since. It has no column of its own, so that all formats have the same columns."""
    if contents_rev:
        return _metadata_encoder.encode((contents_rev, metadata))
    return _metadata_encoder.encode(metadata) if metadata else None


def decode_metadata(data: bytes | None) -> tuple[dict[str, str], int]:
    """Return the metadata and ``contents_rev`` as they were given to ``encode_metadata``."""
    found = _metadata_decoder.decode(data) if data else {}
    return (found, 0) if isinstance(found, dict) else (found[1], found[0])


def to_stat(path: str, version: Version) -> Stat:
    metadata, contents_rev = decode_metadata(version.metadata)
    return Stat(
        path,
        version.content is None,
        version.inode,
        version.size,
        version.rev_from,
        version.created_ms,
        version.modified_ms,
        version.content_type,
        metadata,
        contents_rev,
    )


def lookup(db: sqlite3.Connection, parent: int, name: str) -> int | None:
    """Return the inode that ``name`` in the directory ``parent`` means now, None if there is no such name."""
    row = db.execute("SELECT inode FROM dirent WHERE parent = ? AND name = ?", (parent, name)).fetchone()
    return row[0] if row else None


def lookup_at(db: sqlite3.Connection, parent: int, name: str, revision: int) -> int | None:
    """Return the inode that ``name`` in the directory ``parent`` meant at ``revision``, None if there was no such name.
    Raises Pruned."""
    row = db.execute(
        "SELECT inode FROM dirent WHERE parent = :parent AND name = :name AND rev_from <= :at UNION ALL"
        " SELECT inode FROM dirent_past"
        " WHERE parent = :parent AND name = :name AND rev_from <= :at AND rev_to > :at",
        {"parent": parent, "name": name, "at": revision},
    ).fetchone()
    if row and row[0] == PRUNED_INODE:
        raise Pruned(f"the entry named {name!r} at revision {revision} was pruned from the history")
    return row[0] if row else None


def version(db: sqlite3.Connection, inode: int) -> Version:
    """Return the present version of a live inode."""
    return Version._make(db.execute(f"SELECT {VERSION_COLUMNS} FROM version WHERE inode = ?", (inode,)).fetchone())


def version_at(db: sqlite3.Connection, inode: int, revision: int) -> Version:
    """Return the version at ``revision`` of an inode that had a name then. Raises Pruned."""
    row = db.execute(
        f"SELECT {VERSION_COLUMNS} FROM version WHERE inode = :inode AND rev_from <= :at UNION ALL"
        f" SELECT {VERSION_COLUMNS} FROM version_past WHERE inode = :inode AND rev_from <= :at AND rev_to > :at",
        {"inode": inode, "at": revision},
    ).fetchone()
    if row is None:
        raise Pruned(f"some of the entries at revision {revision} were pruned from the history")
    return Version._make(row)


def find(db: sqlite3.Connection, path: str, revision: int | None = None) -> Version | None:
    """Return the file or directory at a path in normal form, now or at ``revision``. None if there is none, or a file
    is above it. Raises Pruned."""
    inode: int | None = ROOT_INODE
    for name in paths.components(path):
        assert inode is not None
        inode = lookup(db, inode, name) if revision is None else lookup_at(db, inode, name, revision)
        if inode is None:
            return None
    assert inode is not None
    return version(db, inode) if revision is None else version_at(db, inode, revision)


def add_name(db: sqlite3.Connection, parent: int, name: str, inode: int, revision: int) -> None:
    db.execute("INSERT INTO dirent VALUES (?, ?, ?, ?)", (parent, name, inode, revision))


def end_name(db: sqlite3.Connection, parent: int, name: str, revision: int, now_ms: int, *, moved: bool) -> None:
    """Move a live name to the past. Unless its inode ``moved`` to another name, the file or directory with all below it
    is removed: from ``revision`` on, only history shows it."""
    db.execute(
        "INSERT INTO dirent_past SELECT parent, name, inode, rev_from, ?, ?, ? FROM dirent"
        " WHERE parent = ? AND name = ?",
        (revision, now_ms, not moved, parent, name),
    )
    db.execute("DELETE FROM dirent WHERE parent = ? AND name = ?", (parent, name))


def add_version(db: sqlite3.Connection, new: Version) -> None:
    db.execute("INSERT INTO version VALUES (?, ?, ?, ?, ?, ?, ?, ?)", new)


def replace_version(db: sqlite3.Connection, new: Version, now_ms: int) -> None:
    """Store a new version of an inode, and move its present one to the past."""
    db.execute(
        f"INSERT INTO version_past SELECT {VERSION_COLUMNS}, ?, ? FROM version WHERE inode = ?",
        (new.rev_from, now_ms, new.inode),
    )
    db.execute("REPLACE INTO version VALUES (?, ?, ?, ?, ?, ?, ?, ?)", new)


def is_empty(db: sqlite3.Connection, inode: int) -> bool:
    return db.execute("SELECT 1 FROM dirent WHERE parent = ? LIMIT 1", (inode,)).fetchone() is None


def children(db: sqlite3.Connection, parent: int, after: str, limit: int) -> list[tuple[str, Version]]:
    """Return up to ``limit`` present entries of a directory, sorted by the bytes of their names, from after
    ``after``."""
    rows = db.execute(
        "SELECT d.name, v.inode, v.rev_from, v.size, v.created_ms, v.modified_ms, v.content, v.content_type, v.metadata"
        " FROM dirent d CROSS JOIN version v ON v.inode = d.inode"
        " WHERE d.parent = ? AND d.name > ? ORDER BY d.name LIMIT ?",
        (parent, after, limit),
    ).fetchall()
    return [(row[0], Version._make(row[1:])) for row in rows]


def children_at(
    db: sqlite3.Connection, parent: int, after: str, limit: int, revision: int
) -> list[tuple[str, Version]]:
    """Return the same for the directory as it was at ``revision``. Raises Pruned."""
    rows = db.execute(
        "SELECT n.name, n.inode, v.rev_from, v.size, v.created_ms, v.modified_ms, v.content, v.content_type, v.metadata"
        " FROM (SELECT name, inode FROM dirent WHERE parent = :parent AND name > :after AND rev_from <= :at UNION ALL"
        " SELECT name, inode FROM dirent_past"
        " WHERE parent = :parent AND name > :after AND rev_from <= :at AND rev_to > :at ORDER BY name LIMIT :limit) n"
        " LEFT JOIN version v ON v.inode = n.inode AND v.rev_from <= :at ORDER BY n.name",
        {"parent": parent, "after": after, "at": revision, "limit": limit},
    ).fetchall()
    return [(row[0], version_at(db, row[1], revision) if row[2] is None else Version._make(row[1:])) for row in rows]
