"""The pieces of a content, in order. Each one is either inline bytes, or a chunk or the beginning of one.

A file that is written at once is a single inline piece or a list of chunks. An append adds pieces at the end, and all
versions of the file share the content: a version of ``size`` bytes consists of its first ``size`` bytes. So neither an
append nor the history of a growing file copies anything. Small appends stay inline until a chunk replaces them
(``CompactAppends``).

There is one exception: an append to a version whose content already has more bytes, from appends to another version.
That happens with a copy of a log file, or an old version that was brought back. It then gets a new content, which
shares the chunks.
"""

from __future__ import annotations

import sqlite3
from itertools import groupby
from typing import Final, NamedTuple

from raftfs.limits import CHUNK_BYTES
from raftfs.server.state.commands import ChunkRef, Patch
from raftfs.server.state.storage.packs import LENGTH, Database

_PIECES: Final = (
    "SELECT offset, length, digest, NULL FROM content_chunk WHERE content = :id AND offset < :stop AND offset >="
    " COALESCE((SELECT max(offset) FROM content_chunk WHERE content = :id AND offset <= :start), 0) UNION ALL"
    " SELECT offset, length(data), NULL, data FROM content_appended WHERE content = :id AND offset < :stop AND"
    " offset >= COALESCE((SELECT max(offset) FROM content_appended WHERE content = :id AND offset <= :start), 0)"
    f" UNION ALL SELECT 0, {LENGTH}, NULL, data FROM content WHERE id = :id AND {LENGTH} > :start"
    " ORDER BY 1 LIMIT :rows"
)

_SIZE: Final = (
    "SELECT max("
    "COALESCE((SELECT offset + length FROM content_chunk WHERE content = :id ORDER BY offset DESC LIMIT 1), 0),"
    "COALESCE((SELECT offset + length(data) FROM content_appended WHERE content = :id ORDER BY offset DESC LIMIT 1),"
    f" 0), COALESCE((SELECT {LENGTH} FROM content WHERE id = :id), 0))"
)


class Piece(NamedTuple):
    """A piece of a content: ``length`` bytes from ``offset`` on. They are either ``data``, or the first bytes of the
    chunk ``digest`` with ``patches`` over them, the oldest first."""

    offset: int
    length: int
    digest: bytes | None
    data: bytes | None
    patches: tuple[Patch, ...] = ()

    @property
    def end(self) -> int:
        return self.offset + self.length

    @property
    def chunk(self) -> ChunkRef:
        assert self.digest is not None
        return ChunkRef(self.digest, self.length)


class InlineRun(NamedTuple):
    """Inline bytes of a content, from ``offset`` on, that a chunk could replace."""

    content: int
    offset: int
    data: bytes


def read_pieces(db: Database, content: int, start: int, stop: int, limit: int = -1) -> list[Piece]:
    """Return the pieces that have the bytes [start, stop) of a content, from about ``limit`` rows (-1: all). Pieces are
    not cut at ``start`` and ``stop``, and adjacent inline pieces are joined."""
    # Each of the two tables may return a first row that ends before ``start``.
    rows = db.execute(_PIECES, {"id": content, "start": start, "stop": stop, "rows": limit + 2 if limit > 0 else -1})
    # All rows first: after an error, an unfinished query would keep the connection at this state.
    found = [
        Piece(offset, length, digest, None if data is None else db.packs.read(content, data))
        for offset, length, digest, data in rows.fetchall()
        if offset + length > start
    ]
    pieces: list[Piece] = []
    # Only a placeholder is empty, see ``Packs.tolerating_damage``.
    for inline, group in groupby((one for one in found if one.data != b""), key=lambda piece: piece.digest is None):
        if inline:
            first, *others = group
            data = b"".join(piece.data or b"" for piece in (first, *others))
            pieces.append(Piece(first.offset, len(data), None, data))
        else:
            pieces += group
    return pieces


def whole_chunks(
    db: sqlite3.Connection, content: int, start: int, stop: int, limit: int = -1
) -> list[tuple[int, ChunkRef]]:
    """Return the chunks that lie wholly in the bytes [start, stop) of a content, each with its offset. There may be
    gaps between them: inline bytes, and chunks of which the content has only a part."""
    rows = db.execute(
        "SELECT offset, digest, length FROM content_chunk JOIN chunk USING (digest, length)"
        " WHERE content = ? AND offset >= ? AND offset < ? AND offset + length <= ? ORDER BY offset LIMIT ?",
        (content, start, stop, stop, limit),
    )
    return [(offset, ChunkRef(digest, length)) for offset, digest, length in rows]


def content_size(db: sqlite3.Connection, content: int) -> int:
    """Return how many bytes a content has. A version that refers to it may have fewer."""
    row = db.execute(_SIZE, {"id": content}).fetchone()
    return int(row[0])


def append_inline(db: sqlite3.Connection, content: int, offset: int, data: bytes, row_bytes_max: int) -> None:
    """Append bytes to a content that ends at ``offset``: to its last row, if that has at most ``row_bytes_max`` bytes
    then, or else in a new one."""
    last = db.execute(
        "SELECT offset, data FROM content_appended WHERE content = ? ORDER BY offset DESC LIMIT 1", (content,)
    ).fetchone()
    if last is not None and last[0] + len(last[1]) == offset and len(last[1]) + len(data) <= row_bytes_max:
        offset, data = last[0], last[1] + data
    db.execute("REPLACE INTO content_appended VALUES (?, ?, ?)", (content, offset, data))


def find_inline_run(db: Database, content: int, begin: int, stop: int) -> InlineRun | None:
    """Return the inline bytes between the last chunk before ``stop`` and ``stop``, at most the first CHUNK_BYTES of
    them. None if there are none. ``begin``: where the content's own pieces begin."""
    before = db.execute(
        "SELECT offset + length FROM content_chunk WHERE content = ? AND offset < ? ORDER BY offset DESC LIMIT 1",
        (content, stop),
    ).fetchone()
    start = begin if before is None else before[0]
    if start >= stop:
        return None
    stop = min(stop, start + CHUNK_BYTES)
    pieces = read_pieces(db, content, start, stop)
    data = pieces[0].data if pieces else None
    first = db.execute(f"SELECT {LENGTH} FROM content WHERE id = ?", (content,)).fetchone()
    if not data or (first is not None and stop < first[0]):  # ``stop`` belongs to an earlier content of the file
        return None
    return InlineRun(content, start, data[: stop - start])
