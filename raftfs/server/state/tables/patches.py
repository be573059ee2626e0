"""Reads patched contents: another content, the *base*, with small overwrites. ``files.patching`` has the commands.

The successive patches over one base form a *series*. Each version of the file has its own content (table ``patched``),
which includes the series up to its ``last`` patch, so a version costs only the bytes written. A patch's bytes are a
small content, and content ids only increase, so a higher id means a later patch. A base is never itself patched. Bytes
appended to a patched content are its own pieces, starting at its ``size``.
"""

import sqlite3
from bisect import bisect_right
from collections.abc import Iterable
from typing import Final, NamedTuple

from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import ChunkRef, Patch
from raftfs.server.state.rules import RULES
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.packs import StateConnection
from raftfs.server.state.tables.pieces import ContentPiece, content_size, find_whole_chunks, read_pieces

VERSION_CONTENTS_SQL: Final = " UNION ALL ".join(
    f"SELECT content, size FROM {table} WHERE content IS NOT NULL"
    for table in ("version", "version_past", "kept_version", "locked_version", "withheld_version", "read_hold")
)
"""One row for each row that describes a version of a file, and so holds a reference to its content."""

INVARIANTS: Final = {
    "A row of `patched` is the content of a version, and belongs to a series.": f"""
        SELECT content FROM patched EXCEPT SELECT content FROM ({VERSION_CONTENTS_SQL})
        UNION ALL SELECT content FROM patched WHERE series NOT IN (SELECT id FROM series)""",
    "A series has at least one row in `patched`, and its base has none.": """
        SELECT id FROM series WHERE id NOT IN (SELECT series FROM patched) OR base IN (SELECT content FROM patched)""",
    "A patch has its bytes in `content`, and its series exists or is in `content_freed`.": """
        SELECT content FROM patch WHERE content NOT IN (SELECT id FROM content)
        OR series NOT IN (SELECT id FROM series UNION SELECT content FROM content_freed)""",
}


PATCH_ROW_BYTES_MAX: Final = RULES[Since.PATCHES].inline_bytes_max
"""A longer patch is split into several rows, which bounds how far back a search for overlapping patches must look."""

_OVERLAPPING_SQL: Final = (
    f"FROM patch WHERE series = :series AND offset > :start - {PATCH_ROW_BYTES_MAX} AND offset < :stop"
    " AND offset + length > :start AND content <= :last"
)


class PatchedContent(NamedTuple):
    """A patched content and its series. ``newest``: the only content of the series that may get more patches, if any.
    ``patches``, ``bytes``, ``chunks``: the series' patch count, total patch length, and number of touched chunks."""

    content: int
    last: int
    size: int
    series: int
    base: int
    newest: int | None
    patches: int
    bytes: int
    chunks: int

    def accepts_more_patches(self, size: int) -> bool:
        """Return True if a version with this content and size is the newest of its series and has no appended bytes."""
        return self.newest == self.content and size == self.size


def supports_patches(db: sqlite3.Connection) -> bool:
    return active_format(db) >= Since.PATCHES


def find_patched(db: sqlite3.Connection, content: int) -> PatchedContent | None:
    if not supports_patches(db):
        return None
    row = db.execute(
        "SELECT content, last, size, series.* FROM patched JOIN series ON id = series WHERE content = ?", (content,)
    ).fetchone()
    return None if row is None else PatchedContent(*row)


def list_uncompacted_patch_series(db: sqlite3.Connection, after: int, limit: int) -> list[tuple[int, int]]:
    """Return (id, newest content) of the series after the id ``after`` that can still get patches, oldest first."""
    if not supports_patches(db):
        return []
    query = "SELECT id, newest FROM series WHERE id > ? AND newest IS NOT NULL ORDER BY id LIMIT ?"
    return db.execute(query, (after, limit)).fetchall()


def is_range_patched(db: sqlite3.Connection, series: int, last: int, start: int, stop: int) -> bool:
    """Return True if a patch of the series, up to the patch ``last``, overlaps the bytes [start, stop)."""
    parameters = {"series": series, "last": last, "start": start, "stop": stop}
    return db.execute(f"SELECT 1 {_OVERLAPPING_SQL} LIMIT 1", parameters).fetchone() is not None


def find_unpatched_chunks(
    db: sqlite3.Connection, content: int, start: int, stop: int, limit: int
) -> tuple[list[tuple[int, int, ChunkRef]], int]:
    """Return (owning content, offset, chunk) for the unpatched chunks that lie entirely within [start, stop) of a
    content. Examine at most ``limit`` chunks, and also return the offset that the search reached."""
    patched = find_patched(db, content)
    if patched is not None and start < patched.size:
        content, stop = patched.base, min(stop, patched.size)
    else:
        patched = None
    found = find_whole_chunks(db, content, start, stop, limit)
    reached = found[-1][0] + found[-1][1].length if len(found) == limit else stop
    return [
        (content, offset, chunk)
        for offset, chunk in found
        if patched is None or not is_range_patched(db, patched.series, patched.last, offset, offset + chunk.length)
    ], reached


def read_content(db: StateConnection, content: int, start: int, stop: int, limit: int = -1) -> list[ContentPiece]:
    """Like ``read_pieces``, but also for patched contents. Chunks are returned with their overlapping patches attached;
    inline bytes are returned with the patches already applied."""
    patched = find_patched(db, content)
    if patched is None or start >= patched.size:
        return read_pieces(db, content, start, stop, limit)
    end = min(stop, patched.size)
    base_pieces = read_pieces(db, patched.base, start, end, limit)
    reached = base_pieces[-1].end if base_pieces else start
    if reached < min(end, content_size(db, patched.base)):
        stop = end = reached  # the limit is reached
    pieces = [_clip_piece(piece, start, end, patched.size) for piece in base_pieces]
    if reached < end:  # patches have extended the content beyond its base
        pieces.append(ContentPiece(reached, end - reached, None, bytes(end - reached)))
    appended = read_pieces(db, content, end, stop, limit) if end < stop else []
    return _attach_or_apply_patches(pieces, _read_patches(db, patched, start, end)) + appended


def apply_patches(data: bytes | memoryview, offset: int, patches: Iterable[Patch]) -> bytes:
    """Return ``data``, which starts at file offset ``offset``, with the patches applied in order."""
    result = bytearray(data)
    for patch in patches:
        first, last = max(offset, patch.offset), min(offset + len(result), patch.offset + len(patch.data))
        if first < last:
            result[first - offset : last - offset] = patch.data[first - patch.offset : last - patch.offset]
    return bytes(result)


def _clip_piece(piece: ContentPiece, start: int, stop: int, size: int) -> ContentPiece:
    """Clip a piece of a patch base to the file's ``size``, and inline bytes also to the range [start, stop)."""
    if piece.data is None:
        return piece._replace(length=min(piece.length, size - piece.offset))
    first = max(start, piece.offset)
    data = piece.data[first - piece.offset : stop - piece.offset]
    return ContentPiece(first, len(data), None, data)


def _read_patches(db: StateConnection, patched: PatchedContent, start: int, stop: int) -> list[Patch]:
    """Return the patches that overlap [start, stop), oldest first. Of several patches to exactly the same range, such
    as the first page of a database file, only the newest is read."""
    rows = db.execute(
        f"SELECT offset, id, data FROM (SELECT offset, max(content) AS newest {_OVERLAPPING_SQL} GROUP BY offset, "
        "length) JOIN content ON id = newest ORDER BY id",
        {"series": patched.series, "last": patched.last, "start": start, "stop": stop},
    ).fetchall()  # as in ``read_pieces``
    contents = db.packs.read_many([(content, stored) for _, content, stored in rows])
    return [Patch(offset, data) for (offset, _, _), data in zip(rows, contents, strict=True)]


def _attach_or_apply_patches(pieces: list[ContentPiece], patches: list[Patch]) -> list[ContentPiece]:
    """Return the pieces, each with its overlapping patches attached (chunks) or applied (inline bytes)."""
    ends, over = [piece.end for piece in pieces], [list[Patch]() for _ in pieces]
    for patch in patches:
        number = bisect_right(ends, patch.offset)
        while number < len(pieces) and pieces[number].offset < patch.offset + len(patch.data):
            over[number].append(patch)
            number += 1
    return [
        piece._replace(patches=tuple(overlapping))
        if piece.data is None
        else piece._replace(data=apply_patches(piece.data, piece.offset, overlapping))
        for piece, overlapping in zip(pieces, over, strict=True)
    ]
