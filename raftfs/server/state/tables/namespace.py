"""Row-level access to the tree, current and past: names (table ``dirent``) and inode attributes (table ``version``).

A row is valid for the revisions [``rev_from``, ``rev_to``). A read at revision R uses the live row if it started at or
before R, and otherwise the past row that covers R. A name without a version raises Pruned. ``files.tree`` decides which
changes a command may make.
"""

import sqlite3
from collections.abc import Callable, Sequence
from functools import cache, partial
from typing import Final, NamedTuple

import msgspec
from blake3 import blake3

from raftfs.common import paths
from raftfs.common.revisions import FileRevision
from raftfs.errors import Pruned
from raftfs.server.state.commands import Stat
from raftfs.server.state.storage.schema import ROOT_INODE

INVARIANTS: Final = {
    "Each inode in `version`, except the root, has one name: a live one, or a past one that is marked `gone`.": f"""
        SELECT inode FROM version WHERE inode != {ROOT_INODE} EXCEPT
        SELECT inode FROM (SELECT inode FROM dirent UNION ALL SELECT inode FROM dirent_past WHERE gone)
        GROUP BY inode HAVING count(*) = 1""",
    "Each such name leads to a row of `version`.": """
        SELECT inode FROM dirent UNION SELECT inode FROM dirent_past WHERE gone EXCEPT SELECT inode FROM version""",
    "The parent of a live name is a directory in `version`, or waits for pruning in `directory_gone`.": """
        SELECT parent FROM dirent EXCEPT SELECT inode FROM version WHERE content IS NULL
        EXCEPT SELECT inode FROM directory_gone""",
    "Only directories in `version` have a usage or a quota.": """
        SELECT inode FROM below UNION SELECT inode FROM quota EXCEPT SELECT inode FROM version WHERE content IS NULL""",
    "A row of `version_past` has ended, and no later than the next version of its inode began.": """
        SELECT inode, rev_from FROM version_past p WHERE rev_to NOT BETWEEN rev_from AND (SELECT revision FROM meta)
        OR rev_to > (SELECT min(rev_from) FROM version_past WHERE inode = p.inode AND rev_from > p.rev_from)
        OR rev_to > (SELECT rev_from FROM version WHERE inode = p.inode)""",
}


VERSION_COLUMNS = "inode, rev_from, size, created_ms, modified_ms, content, content_type, metadata"
_JOINED_NAMES_MAX = 12  # each path length has its own prepared statement
PRUNED_INODE = 0
"""The inode of a past name that was pruned while its revisions are still readable: the name existed or may have existed
then, but its inode is no longer known."""
GONE_INCOMPLETE = 2
"""The mark ``gone`` of a deleted directory that has lost expendable files, and so cannot be restored as a whole."""
PRUNED_REVISION = -1
"""The revision of a placeholder, which stands for a pruned version in a listing. It is never stored."""

_PATH_DIGEST_BYTES = 16


class VersionRecord(msgspec.Struct, frozen=True, array_like=True):
    """The contents of a version's ``metadata`` column, which holds more so that all formats have the same columns.

    ``contents_rev``, ``version_id`` and ``identity_rev`` are as in Stat. ``public_at``: the digest of the path at which
    the version is public, if any. A file is thus private at any other path; see also ``public_flags``.
    ``public_since``: the revision from which the flag counts, if that is later than the version's own.
    """

    contents_rev: int
    metadata: dict[str, str]
    version_id: str = ""
    identity_rev: int = 0
    public_at: bytes = b""
    public_since: int = 0


_metadata_encoder = msgspec.msgpack.Encoder(order="deterministic")
_metadata_decoder = msgspec.msgpack.Decoder(dict[str, str] | VersionRecord)


class VersionRow(NamedTuple):
    """A row of the ``version`` table: the state of an inode from the revision ``rev_from`` on. ``content``: the id of a
    file's content, or None for a directory. ``metadata``: see ``VersionRecord``."""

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

    @property
    def is_placeholder(self) -> bool:
        return self.rev_from == PRUNED_REVISION


_to_version_row: Callable[[Sequence[object]], VersionRow] = partial(tuple.__new__, VersionRow)
"""Like ``VersionRow._make``, at half the cost."""


class StableAncestor(NamedTuple):
    """The only ``inode`` that a name in a path has had, which it got at the revision ``since``."""

    inode: int
    since: int


_to_stable_ancestor: Callable[[Sequence[object]], StableAncestor] = partial(tuple.__new__, StableAncestor)


def encode_record(record: VersionRecord) -> bytes | None:
    """Encode the ``metadata`` column in the oldest form that can hold the record."""
    if record.public_at and record.public_since:
        return _metadata_encoder.encode(record)
    if record.version_id or record.identity_rev or record.public_at:
        fields = (record.contents_rev, record.metadata, record.version_id, record.identity_rev, record.public_at)
        return _metadata_encoder.encode(fields)
    if record.contents_rev:
        return _metadata_encoder.encode((record.contents_rev, record.metadata))
    return _metadata_encoder.encode(record.metadata) if record.metadata else None


def decode_record(data: bytes | None) -> VersionRecord:
    found = _metadata_decoder.decode(data) if data else {}
    return VersionRecord(0, found) if isinstance(found, dict) else found


def path_digest(path: str) -> bytes:
    return blake3(path.encode()).digest(_PATH_DIGEST_BYTES)


def to_stat(path: str, version: VersionRow) -> Stat:
    inode, revision, size, created_ms, modified_ms, content, content_type, encoded = version
    record = decode_record(encoded)
    return Stat(
        path,
        content is None,
        inode,
        size,
        FileRevision(revision),
        created_ms,
        modified_ms,
        content_type,
        record.metadata,
        record.contents_rev,
        record.version_id,
        bool(record.public_at) and record.public_at == path_digest(path),
        record.identity_rev,
    )


def lookup_inode(db: sqlite3.Connection, parent: int, name: str) -> int | None:
    """Return the inode that ``name`` in the directory ``parent`` currently refers to, if any."""
    row = db.execute("SELECT inode FROM dirent WHERE parent = ? AND name = ?", (parent, name)).fetchone()
    return row[0] if row else None


def lookup_inode_at(db: sqlite3.Connection, parent: int, name: str, revision: int) -> int | None:
    """Return the inode that ``name`` in the directory ``parent`` referred to at ``revision``, if any. Raises Pruned."""
    row = db.execute(
        "SELECT inode FROM dirent WHERE parent = :parent AND name = :name AND rev_from <= :at UNION ALL"
        " SELECT inode FROM (SELECT inode, rev_to FROM dirent_past WHERE parent = :parent AND name = :name"
        " AND rev_from <= :at ORDER BY rev_from DESC LIMIT 1) WHERE rev_to > :at",
        {"parent": parent, "name": name, "at": revision},
    ).fetchone()
    if row and row[0] == PRUNED_INODE:
        raise Pruned(f"the entry named {name!r} at revision {revision} was pruned from the history")
    return row[0] if row else None


def current_version(db: sqlite3.Connection, inode: int) -> VersionRow:
    return _to_version_row(db.execute(f"SELECT {VERSION_COLUMNS} FROM version WHERE inode = ?", (inode,)).fetchone())


def version_at(db: sqlite3.Connection, inode: int, revision: int) -> VersionRow:
    """Return an inode's version at a ``revision`` at which the inode had a name. Raises Pruned."""
    row = db.execute(
        f"SELECT {VERSION_COLUMNS} FROM version WHERE inode = :inode AND rev_from <= :at UNION ALL"
        f" SELECT {VERSION_COLUMNS} FROM (SELECT * FROM version_past WHERE inode = :inode AND rev_from <= :at"
        " ORDER BY rev_from DESC LIMIT 1) WHERE rev_to > :at",
        {"inode": inode, "at": revision},
    ).fetchone()
    if row is None:
        raise Pruned(f"some of the entries at revision {revision} were pruned from the history")
    return _to_version_row(row)


def start_of_version_at(db: sqlite3.Connection, inode: int, revision: int) -> int | None:
    """Return ``rev_from`` of an inode's newest version that started at or before ``revision``, if it has one."""
    row = db.execute(
        "SELECT rev_from FROM version WHERE inode = :inode AND rev_from <= :at UNION ALL"
        " SELECT max(rev_from) FROM version_past WHERE inode = :inode AND rev_from <= :at",
        {"inode": inode, "at": revision},
    ).fetchall()[0]
    return None if row[0] is None else int(row[0])


def version_or_placeholder_at(db: sqlite3.Connection, inode: int, revision: int) -> VersionRow:
    """Like ``version_at``, but return a placeholder for a pruned version. Only its inode and type are meaningful."""
    try:
        return version_at(db, inode, revision)
    except Pruned:
        other_version = db.execute(
            "SELECT content FROM version WHERE inode = :inode UNION ALL"
            " SELECT content FROM version_past WHERE inode = :inode LIMIT 1",
            {"inode": inode},
        ).fetchone()
    # A directory keeps at least one version for as long as it has a name at a readable revision.
    is_directory = other_version is not None and other_version[0] is None
    return VersionRow(inode, PRUNED_REVISION, 0, 0, 0, None if is_directory else 0, None, None)


def find(db: sqlite3.Connection, path: str, revision: int | None = None) -> VersionRow | None:
    """Return the entry at a normalized path at ``revision`` (None: now), or None if there is none. Raises Pruned."""
    names = paths.components(path)
    if revision is None and 0 < len(names) <= _JOINED_NAMES_MAX:
        row = db.execute(_find_sql(len(names)), names).fetchone()
        if row is None or row[0] is not None:  # a name without a version is corruption, and must not look absent
            return None if row is None else _to_version_row(row)
    inode: int | None = ROOT_INODE
    if revision is not None:
        stable = find_stable_ancestors(db, names, revision + 1)
        inode = stable[-1].inode if stable else ROOT_INODE
        names = names[len(stable) :]
    for name in names:
        assert inode is not None
        inode = lookup_inode(db, inode, name) if revision is None else lookup_inode_at(db, inode, name, revision)
        if inode is None:
            return None
    assert inode is not None
    return current_version(db, inode) if revision is None else version_at(db, inode, revision)


@cache
def _find_sql(depth: int) -> str:
    """Return a query for the current version at a path of ``depth`` names. It takes half the time of one per name."""
    columns = ", ".join(f"v.{column}" for column in VERSION_COLUMNS.split(", "))
    tables = " CROSS JOIN ".join(f"dirent d{n}" for n in range(depth))
    parents = [ROOT_INODE, *(f"d{n}.inode" for n in range(depth))]
    steps = " AND ".join(f"d{n}.parent = {parents[n]} AND d{n}.name = ?" for n in range(depth))
    return f"SELECT {columns} FROM {tables} LEFT JOIN version v ON v.inode = {parents[-1]} WHERE {steps}"


def find_stable_ancestors(db: sqlite3.Connection, names: Sequence[str], before: int) -> list[StableAncestor]:
    """Return the leading ancestors of a path, without the root, whose names have never referred to anything else and
    began before the revision ``before``. One query finds them, and a search of the past can start below them."""
    parents = names[:-1]
    ancestors = parents[:_JOINED_NAMES_MAX]
    if not ancestors:
        return []
    row = db.execute(_stable_ancestors_sql(len(ancestors)), ancestors).fetchone()
    found = []
    for inode, since in zip(row[::2], row[1::2], strict=True):
        if inode is None or since >= before:
            break
        found.append(_to_stable_ancestor((inode, since)))
    return found


@cache
def _stable_ancestors_sql(depth: int) -> str:
    columns = ", ".join(f"d{n}.inode, d{n}.rev_from" for n in range(depth))
    parents = [ROOT_INODE, *(f"d{n}.inode" for n in range(depth))]
    joins = " ".join(
        f"LEFT JOIN dirent d{n} ON d{n}.parent = {parents[n]} AND d{n}.name = ?"
        f" AND NOT EXISTS (SELECT 1 FROM dirent_past WHERE parent = d{n}.parent AND name = d{n}.name)"
        for n in range(depth)
    )
    return f"SELECT {columns} FROM (SELECT 1) {joins}"


def ancestors_revision(db: sqlite3.Connection, path: str) -> int:
    """Return the revision of the newest current version among the existing directories above a normalized path."""
    query = "SELECT inode, v.rev_from FROM dirent CROSS JOIN version v USING (inode) WHERE parent = ? AND name = ?"
    inode = ROOT_INODE
    (newest,) = db.execute("SELECT rev_from FROM version WHERE inode = ?", (inode,)).fetchone()
    for name in paths.components(path)[:-1]:
        row = db.execute(query, (inode, name)).fetchone()
        if row is None:
            break
        inode, revision = row
        newest = max(newest, revision)
    return int(newest)


def add_dirent(db: sqlite3.Connection, parent: int, name: str, inode: int, revision: int) -> None:
    db.execute("INSERT INTO dirent VALUES (?, ?, ?, ?)", (parent, name, inode, revision))


def retire_name(db: sqlite3.Connection, parent: int, name: str, revision: int, now_ms: int, *, moved: bool) -> None:
    """Move a directory entry to ``dirent_past``. ``moved`` marks a rename. Otherwise this deletes the entry and its
    subtree: from ``revision`` on, they exist only in the history."""
    db.execute(
        "INSERT INTO dirent_past SELECT parent, name, inode, rev_from, ?, ?, ? FROM dirent"
        " WHERE parent = ? AND name = ?",
        (revision, now_ms, not moved, parent, name),
    )
    db.execute("DELETE FROM dirent WHERE parent = ? AND name = ?", (parent, name))


def add_version(db: sqlite3.Connection, new: VersionRow) -> None:
    db.execute("INSERT INTO version VALUES (?, ?, ?, ?, ?, ?, ?, ?)", new)


def replace_version(db: sqlite3.Connection, new: VersionRow, now_ms: int) -> None:
    """Store a new version of an inode, and move its current version to ``version_past``."""
    db.execute(
        f"INSERT INTO version_past SELECT {VERSION_COLUMNS}, ?, ? FROM version WHERE inode = ?",
        (new.rev_from, now_ms, new.inode),
    )
    db.execute("REPLACE INTO version VALUES (?, ?, ?, ?, ?, ?, ?, ?)", new)


def is_directory_empty(db: sqlite3.Connection, inode: int) -> bool:
    return db.execute("SELECT 1 FROM dirent WHERE parent = ? LIMIT 1", (inode,)).fetchone() is None


def children(db: sqlite3.Connection, parent: int, after: str, limit: int) -> list[tuple[str, VersionRow]]:
    """Return up to ``limit`` current entries of a directory, in byte order of their names, starting after ``after``."""
    rows = db.execute(
        "SELECT d.name, v.inode, v.rev_from, v.size, v.created_ms, v.modified_ms, v.content, v.content_type, v.metadata"
        " FROM dirent d CROSS JOIN version v ON v.inode = d.inode"
        " WHERE d.parent = ? AND d.name > ? ORDER BY d.name LIMIT ?",
        (parent, after, limit),
    ).fetchall()
    return [(row[0], _to_version_row(row[1:])) for row in rows]


def count_names_ever(db: sqlite3.Connection, parent: int, limit: int) -> int:
    """Return the number of a directory's current and past entries, which ``list_children_at`` may all have to read.
    Counting stops at ``limit``."""
    query = (
        "SELECT count(*) FROM (SELECT 1 FROM dirent WHERE parent = :parent UNION ALL"
        " SELECT 1 FROM dirent_past WHERE parent = :parent LIMIT :limit)"
    )
    return int(db.execute(query, {"parent": parent, "limit": limit}).fetchone()[0])


def list_children_at(
    db: sqlite3.Connection, parent: int, after: str, limit: int, revision: int, *, placeholders: bool = False
) -> list[tuple[str, VersionRow]]:
    """Like ``children``, but for the directory as it was at ``revision``. Raises Pruned, unless ``placeholders``."""
    read_old = version_or_placeholder_at if placeholders else version_at
    rows = db.execute(
        "SELECT n.name, n.inode, v.rev_from, v.size, v.created_ms, v.modified_ms, v.content, v.content_type, v.metadata"
        " FROM (SELECT name, inode FROM dirent WHERE parent = :parent AND name > :after AND rev_from <= :at UNION ALL"
        " SELECT name, inode FROM dirent_past"
        " WHERE parent = :parent AND name > :after AND rev_from <= :at AND rev_to > :at ORDER BY name LIMIT :limit) n"
        " LEFT JOIN version v ON v.inode = n.inode AND v.rev_from <= :at ORDER BY n.name",
        {"parent": parent, "after": after, "at": revision, "limit": limit},
    ).fetchall()
    entries = []
    for row in rows:
        name, inode, live_since = row[:3]
        if live_since is None:
            entries.append((name, read_old(db, inode, revision)))
        else:
            entries.append((name, _to_version_row(row[1:])))
    return entries
