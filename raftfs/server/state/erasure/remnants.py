"""Finds what rows still have of forgotten versions whose own rows are deleted: bytes that no version shows, and copies
of their metadata. The leader removes these remnants (see ``erasure``).

The tables have no indexes for these searches, as every write would pay for them. So each search is one scan for a whole
batch of versions, in a read transaction of its own.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Sequence, Set
from typing import NamedTuple

from raftfs import limits
from raftfs.server.state.commands import UploadState, decode_result
from raftfs.server.state.storage.pieces import content_size


class Queued(NamedTuple):
    """A row of the table ``erasure_queue``. ``last_patch``: the id of the version's last patch, if it had any."""

    id: int
    inode: int
    revision: int
    content: int
    last_patch: int
    has_metadata: bool


class PartialChunk(NamedTuple):
    """A piece of a content that is only the first ``length`` bytes of its chunk."""

    content: int
    offset: int
    length: int


def find_deleted(db: sqlite3.Connection) -> list[Queued]:
    """Return the next batch: queued versions whose rows are deleted."""
    rows = db.execute(
        "SELECT id, inode, revision, content, last_patch, has_metadata FROM erasure_queue q WHERE NOT EXISTS"
        " (SELECT 1 FROM version_past p WHERE p.inode = q.inode AND p.rev_from = q.revision) ORDER BY id LIMIT ?",
        (limits.ERASURE_BATCH_VERSIONS_MAX,),
    )
    return [Queued(*row) for row in rows]


def find_patched_over(db: sqlite3.Connection, batch: Sequence[Queued]) -> list[int]:
    """Return the contents of all series that have one of the versions as their base or among their patches. The newest
    come first: folded in this order, none of them becomes the base of another."""
    rows = db.execute(
        "SELECT content FROM patched WHERE series IN ("
        "SELECT id FROM series WHERE base IN (SELECT value FROM json_each(?)) UNION"
        " SELECT series FROM patch WHERE content IN (SELECT value FROM json_each(?))) ORDER BY last DESC, content",
        (json.dumps([one.content for one in batch]), json.dumps([one.last_patch for one in batch])),
    )
    return [content for (content,) in rows]


def find_hidden_ends(db: sqlite3.Connection, batch: Sequence[Queued]) -> dict[int, int]:
    """Return the contents of these versions that are longer than every version that shares them, each with the size of
    the longest one. That size cannot rise later, as an append to such a version creates a new content.

    The base of a series is left out, as patched contents may show more of it."""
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
    rows = db.execute(
        "SELECT content, max(size) FROM ("
        "SELECT content, size FROM version UNION ALL SELECT content, size FROM version_past)"
        " WHERE content IN (SELECT value FROM json_each(?)) AND content NOT IN (SELECT base FROM series)"
        " GROUP BY content",
        (json.dumps(list(sizes)),),
    )
    return {content: size for content, size in rows if size < sizes[content]}


def find_partial_chunks(
    db: sqlite3.Connection, after: tuple[int, int]
) -> tuple[list[PartialChunk], tuple[int, int] | None]:
    """Return the partial chunks among the next pieces after (content, offset), and where to continue; None at the end.
    They come from truncations, and from appends to a version whose content had grown."""
    page = "FROM content_chunk WHERE (content, offset) > (?, ?) ORDER BY content, offset LIMIT ?"
    asked = (*after, limits.ERASURE_SCAN_ROWS)
    rows = db.execute(
        f"SELECT content, offset, piece.length FROM (SELECT * {page}) piece JOIN chunk USING (digest)"
        " WHERE piece.length < chunk.length AND content NOT IN (SELECT id FROM upload)",
        asked,
    ).fetchall()
    last = db.execute(f"SELECT content, offset {page} OFFSET ?", (*after, 1, limits.ERASURE_SCAN_ROWS - 1)).fetchone()
    return [PartialChunk(*row) for row in rows], last


def find_outcomes(db: sqlite3.Connection, versions: Set[tuple[int, int]], after: int) -> tuple[list[int], int | None]:
    """Return those of the next stored results after the number ``after`` that have the metadata of one of the
    ``versions`` (inode and revision) or of an upload that has ended, and where to continue; None at the end."""
    rows = db.execute(
        "SELECT seq, result FROM outcome WHERE seq > ? ORDER BY seq LIMIT ?", (after, limits.ERASURE_SCAN_ROWS)
    ).fetchall()
    found = []
    for seq, stored in rows:
        result = decode_result(stored)
        stat, upload = result.stat, result.upload
        is_of_version = stat is not None and bool(stat.metadata) and (stat.inode, stat.revision) in versions
        if is_of_version or (upload is not None and _has_ended_with_metadata(db, upload)):
            found.append(seq)
    return found, rows[-1][0] if len(rows) == limits.ERASURE_SCAN_ROWS else None


def _has_ended_with_metadata(db: sqlite3.Connection, upload: UploadState) -> bool:
    if upload.plan is None or not (upload.plan.metadata or upload.plan.note):
        return False
    return db.execute("SELECT 1 FROM upload WHERE id = ?", (upload.id,)).fetchone() is None


def has_freed_contents(db: sqlite3.Connection) -> bool:
    """Return True if deleted contents still have pieces or patches."""
    return db.execute("SELECT 1 FROM content_freed").fetchone() is not None
