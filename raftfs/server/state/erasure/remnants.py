"""Finds the remnants of forgotten versions whose own rows are deleted: bytes that no version exposes, and copies of
their metadata. The leader removes the remnants (see ``batches``).

The tables have no indexes for these searches, because every write would pay for them. Instead, each search is one scan
for a whole batch of versions, in its own read transaction.
"""

import json
import sqlite3
from collections.abc import Sequence, Set
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.server.state.commands import UploadState, decode_result
from raftfs.server.state.queries.protection import erasable_sql
from raftfs.server.state.tables.pieces import content_size
from raftfs.server.state.version_tables.retained_versions import retaining_tables

ERASURE_BATCH_VERSIONS_MAX: Final = 100_000  # one batch per ``collect_period_s``


class QueuedVersion(NamedTuple):
    """A row of the table ``erasure_queue``. ``last_patch``: the id of the version's last patch, if it had any."""

    id: int
    inode: int
    revision: int
    content: int
    last_patch: int
    has_metadata: bool


class PartiallyUsedChunk(NamedTuple):
    """A piece of a content that uses only the first ``length`` bytes of its chunk."""

    content: int
    offset: int
    length: int


def find_next_erasure_batch(db: sqlite3.Connection) -> list[QueuedVersion]:
    """Return the next batch of versions in the erasure queue that nothing protects any longer."""
    rows = db.execute(
        "SELECT id, inode, revision, content, last_patch, has_metadata FROM erasure_queue q"
        f" WHERE {erasable_sql(db)} ORDER BY id LIMIT ?",
        (ERASURE_BATCH_VERSIONS_MAX,),
    )
    return [QueuedVersion(*row) for row in rows]


def find_contents_to_compact(db: sqlite3.Connection, batch: Sequence[QueuedVersion]) -> list[int]:
    """Return the contents of every patch series that has one of the versions as its base or among its patches. They are
    sorted newest first, so that compacting them in order never makes one the base of another."""
    rows = db.execute(
        "SELECT content FROM patched WHERE series IN ("
        "SELECT id FROM series WHERE base IN (SELECT value FROM json_each(?)) UNION"
        " SELECT series FROM patch WHERE content IN (SELECT value FROM json_each(?))) ORDER BY last DESC, content",
        (json.dumps([one.content for one in batch]), json.dumps([one.last_patch for one in batch])),
    )
    return [content for (content,) in rows]


def find_unreachable_content_tails(db: sqlite3.Connection, batch: Sequence[QueuedVersion]) -> dict[int, int]:
    """Return {content id: size of its longest version} for the contents of ``batch`` that extend past that size.

    That size cannot grow later, because an append to such a version creates a new content. The base of a patch series
    is excluded, because patched contents may expose more of it.
    """
    sizes = {}
    for one in batch:
        may_have_grown = db.execute(
            "SELECT (EXISTS (SELECT 1 FROM content_chunk WHERE content = :id)"
            " OR EXISTS (SELECT 1 FROM content_appended WHERE content = :id))"
            " AND NOT EXISTS (SELECT 1 FROM content_freed WHERE content = :id)",
            {"id": one.content},
        ).fetchone()[0]
        if may_have_grown:
            size = content_size(db, one.content)
            query = "SELECT 1 FROM version WHERE inode = ? AND content = ? AND size = ?"
            if not db.execute(query, (one.inode, one.content, size)).fetchone():
                sizes[one.content] = size
    if not sizes:
        return {}
    tables = ("version", "version_past", *retaining_tables(db))
    versions = " UNION ALL ".join(f"SELECT content, size FROM {table}" for table in tables)
    rows = db.execute(
        f"SELECT content, max(size) FROM ({versions})"
        " WHERE content IN (SELECT value FROM json_each(?)) AND content NOT IN (SELECT base FROM series)"
        " GROUP BY content",
        (json.dumps(list(sizes)),),
    )
    return {content: size for content, size in rows if size < sizes[content]}


def find_partially_used_chunks(
    db: sqlite3.Connection, after: tuple[int, int]
) -> tuple[list[PartiallyUsedChunk], tuple[int, int] | None]:
    """Scan the next pieces after (content, offset). Return the partial chunks among them, and the next cursor (None at
    the end). Partial chunks result from truncations, and from appends to a version whose content had grown."""
    page = "FROM content_chunk WHERE (content, offset) > (?, ?) ORDER BY content, offset LIMIT ?"
    parameters = (*after, limits.ERASURE_SCAN_ROWS)
    rows = db.execute(
        f"SELECT content, offset, piece.length FROM (SELECT * {page}) piece JOIN chunk USING (digest)"
        " WHERE piece.length < chunk.length AND content NOT IN (SELECT id FROM upload)",
        parameters,
    ).fetchall()
    last = db.execute(f"SELECT content, offset {page} OFFSET ?", (*after, 1, limits.ERASURE_SCAN_ROWS - 1)).fetchone()
    return [PartiallyUsedChunk(*row) for row in rows], last


def find_results_to_redact(
    db: sqlite3.Connection, versions: Set[tuple[int, int]], after: int
) -> tuple[list[int], int | None]:
    """Scan the next stored results after the number ``after``. Return those that contain the metadata of one of
    ``versions`` (inode, revision) or of an upload that has ended, and the next cursor (None at the end)."""
    rows = db.execute(
        "SELECT seq, result FROM outcome WHERE seq > ? ORDER BY seq LIMIT ?", (after, limits.ERASURE_SCAN_ROWS)
    ).fetchall()
    found = []
    for seq, stored in rows:
        result = decode_result(stored)
        stat, upload = result.stat, result.upload
        is_of_version = stat is not None and bool(stat.metadata) and (stat.inode, stat.revision) in versions
        if is_of_version or (upload is not None and _is_ended_upload_with_metadata(db, upload)):
            found.append(seq)
    return found, rows[-1][0] if len(rows) == limits.ERASURE_SCAN_ROWS else None


def _is_ended_upload_with_metadata(db: sqlite3.Connection, upload: UploadState) -> bool:
    if upload.plan is None or not (upload.plan.metadata or upload.plan.note):
        return False
    return db.execute("SELECT 1 FROM upload WHERE id = ?", (upload.id,)).fetchone() is None


def has_freed_contents_to_delete(db: sqlite3.Connection) -> bool:
    return db.execute("SELECT 1 FROM content_freed").fetchone() is not None
