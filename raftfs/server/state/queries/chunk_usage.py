"""Finds the files, old versions and uploads that use given chunks or contents, to show an operator what a loss affects.

No index leads from chunks to paths, because it would slow down every write. So this scans whole tables, once per
directory level. SQLite filters the rows, which is fast and releases the GIL. Never call it on the event loop.
"""

import json
import sqlite3
from collections.abc import Collection, Iterable, Set
from typing import Any, Literal, NamedTuple

from raftfs.server.state.storage.schema import ROOT_INODE
from raftfs.server.state.tables.patches import supports_patches
from raftfs.server.state.version_tables.retained_versions import retaining_tables

_VERSIONS_SQL = (
    "SELECT inode, rev_from, size, content, 1 FROM version WHERE content IS NOT NULL UNION ALL"
    " SELECT inode, rev_from, size, content, 0 FROM version_past WHERE content IS NOT NULL"
)
_NAMES_SQL = (
    "SELECT inode, parent, name, rev_from, NULL FROM dirent UNION ALL"
    " SELECT inode, parent, name, rev_from, rev_to FROM dirent_past"
)


class ChunkUse(NamedTuple):
    """A file, an old version or an unfinished upload that uses some of the given chunks.

    ``path``: its current or former path. ``revision``: the revision of its last change; 0 for an upload. ``chunks`` and
    ``chunk_bytes``: the number and total length of its chunks that are among the given ones.
    """

    kind: Literal["file", "version", "upload"]
    path: str
    size: int
    revision: int
    chunks: int
    chunk_bytes: int


class _Dirent(NamedTuple):
    """A directory entry of an inode, valid for the revisions [``rev_from``, ``rev_to``). ``rev_to`` is None if live."""

    parent: int
    name: str
    rev_from: int
    rev_to: int | None


def find_chunk_uses(db: sqlite3.Connection, digests: Set[bytes]) -> list[ChunkUse]:
    """Return all uses of these chunks, sorted by kind and path. Metadata-only versions are listed separately.
    Scans the whole database."""
    ranges: dict[int, list[tuple[int, int]]] = {}
    rows = _scan(db, "SELECT content, offset, digest, length FROM content_chunk", "digest", digests)
    for content, offset, digest, length in rows:
        if digest in digests:
            ranges.setdefault(content, []).append((offset, length))
    return sorted(use for _, use in _find_uses_of_ranges(db, ranges))


def find_content_uses(db: sqlite3.Connection, contents: Iterable[int]) -> dict[int, list[ChunkUse]]:
    """Return the files and old versions that use each of these inline contents (a file's first bytes or a patch).
    Scans the whole database."""
    requested = set(contents)
    users = {content: {content} for content in requested}  # a version's content → the requested contents in it
    if supports_patches(db):
        shown = (
            "SELECT patched.content, base FROM patched JOIN series ON id = series UNION ALL"
            " SELECT patched.content, patch.content FROM patch JOIN patched USING (series)"
            " WHERE patch.content IN (SELECT value FROM json_each(?)) AND patch.content <= last"
        )
        for user, content in db.execute(shown, (json.dumps([*requested]),)):
            if content in requested:
                users.setdefault(user, set()).add(content)
    found: dict[int, list[ChunkUse]] = {}
    for user, use in sorted(_find_uses_of_ranges(db, {user: [(0, 1)] for user in users}), key=lambda pair: pair[1]):
        for content in users.get(user, ()):
            found.setdefault(content, []).append(use)
    return found


def _find_uses_of_ranges(
    db: sqlite3.Connection, ranges: dict[int, list[tuple[int, int]]]
) -> list[tuple[int, ChunkUse]]:
    """Return (content, use) for each use of ``ranges``, which maps content ids to lists of (offset, length)."""
    if supports_patches(db):
        for content, base, size in db.execute("SELECT content, base, size FROM patched JOIN series ON id = series"):
            if base in ranges:
                shown = [(offset, length) for offset, length in ranges[base] if offset < size]
                ranges[content] = shown + ranges.get(content, [])
    found = []
    for inode, revision, size, content, live in _scan(db, _VERSIONS_SQL, "content", ranges):
        if lengths := _used_lengths(ranges.get(content, ()), size):
            found.append((inode, content, revision, size, live, lengths))
    names = _load_dirents(db, {row[0] for row in found})
    uses = []
    for inode, content, revision, size, live, lengths in found:
        path = _resolve_path(names, inode, None) if live else None
        # List an old version under the path at which it was created, the one path that it is known to have had.
        kind: Literal["file", "version"] = "version" if path is None else "file"
        if not path:
            path = _resolve_path(names, inode, _first_revision_with_path(names, inode, revision)) or f"inode {inode}"
        uses.append((content, ChunkUse(kind, path, size, revision, len(lengths), sum(lengths))))
    listed = {(use.path, use.revision) for _, use in uses}
    for table in retaining_tables(db):
        retained = _scan(db, f"SELECT path, rev_from, size, content FROM {table}", "content", ranges)
        for path, revision, size, content in retained:
            if (lengths := _used_lengths(ranges.get(content, ()), size)) and (path, revision) not in listed:
                listed.add((path, revision))
                uses.append((content, ChunkUse("version", path, size, revision, len(lengths), sum(lengths))))
    for upload, path, offset in db.execute("SELECT id, path, offset FROM upload"):
        if upload in ranges:
            lengths = [length for _, length in ranges[upload]]
            uses.append((upload, ChunkUse("upload", path, offset, 0, len(lengths), sum(lengths))))
    return uses


def _scan(db: sqlite3.Connection, query: str, column: str, wanted: Collection[object]) -> Iterable[Any]:
    """Return the rows of ``query`` whose ``column`` has a wanted value; all rows if there are too many values."""
    if not wanted:
        return ()
    if len(wanted) > db.getlimit(sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER):
        return db.execute(query)
    return db.execute(f"SELECT * FROM ({query}) WHERE {column} IN ({','.join('?' * len(wanted))})", [*wanted])


def _used_lengths(ranges: Iterable[tuple[int, int]], size: int) -> list[int]:
    """Return how much of each (offset, length) a version uses: after appends, it covers a prefix of its content."""
    return [min(length, size - offset) for offset, length in ranges if offset < size]


def _load_dirents(db: sqlite3.Connection, inodes: Iterable[int]) -> dict[int, list[_Dirent]]:
    """Return all current and past directory entries of these inodes and their ancestors, by inode."""
    names: dict[int, list[_Dirent]] = {}
    pending = set(inodes)
    while pending:
        for inode, *name in _scan(db, _NAMES_SQL, "inode", pending):
            if inode in pending:
                names.setdefault(inode, []).append(_Dirent(*name))
        above = {name.parent for inode in pending for name in names.get(inode, ())}
        pending = above - names.keys() - {ROOT_INODE}
    return names


def _resolve_path(names: dict[int, list[_Dirent]], inode: int, revision: int | None) -> str | None:
    """Return the path of an inode at ``revision`` (None: now), or None if it has none."""
    parts: list[str] = []
    while inode != ROOT_INODE:
        name = next((name for name in names.get(inode, ()) if _is_dirent_valid_at(name, revision)), None)
        if name is None:
            return None
        parts.append(name.name)
        inode = name.parent
    return "/" + "/".join(reversed(parts))


def _first_revision_with_path(names: dict[int, list[_Dirent]], inode: int, revision: int) -> int:
    """Return the first revision at which the version ``revision`` of an inode had a name. This can be later than
    ``revision`` if the version was copied or restored."""
    return max(revision, min((name.rev_from for name in names.get(inode, ())), default=0))


def _is_dirent_valid_at(name: _Dirent, revision: int | None) -> bool:
    if revision is None:
        return name.rev_to is None
    return name.rev_from <= revision and (name.rev_to is None or revision < name.rev_to)
