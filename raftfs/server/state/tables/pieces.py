"""A content is a sequence of *pieces*, each of which is inline bytes, a chunk, or a prefix of a chunk.

A file that is written at once is one inline piece or a list of chunks. An append adds pieces, and all versions of the
file share the content: a version of ``size`` bytes is its first ``size`` bytes. So neither an append nor the history of
a growing file copies data. Small appends stay inline until ``CompactAppends`` replaces them with a chunk.

The exception is an append to a version whose content was already extended through another version, as with a copied log
file or a restored old version. The file then gets a new content, which shares the chunks.
"""

import sqlite3
from itertools import groupby
from typing import Final, NamedTuple

from raftfs.limits import CHUNK_BYTES
from raftfs.server.state.commands import ChunkRef, Patch
from raftfs.server.state.storage.packs import LENGTH_SQL, StateConnection

_PIECES_SQL: Final = (
    "SELECT offset, length, digest, NULL FROM content_chunk WHERE content = :id AND offset < :stop AND offset >="
    " COALESCE((SELECT max(offset) FROM content_chunk WHERE content = :id AND offset <= :start), 0) UNION ALL"
    " SELECT offset, length(data), NULL, data FROM content_appended WHERE content = :id AND offset < :stop AND"
    " offset >= COALESCE((SELECT max(offset) FROM content_appended WHERE content = :id AND offset <= :start), 0)"
    f" UNION ALL SELECT 0, {LENGTH_SQL}, NULL, data FROM content WHERE id = :id AND {LENGTH_SQL} > :start"
    " ORDER BY 1 LIMIT :rows"
)

_SIZE_SQL: Final = (
    "SELECT max("
    "COALESCE((SELECT offset + length FROM content_chunk WHERE content = :id ORDER BY offset DESC LIMIT 1), 0),"
    "COALESCE((SELECT offset + length(data) FROM content_appended WHERE content = :id ORDER BY offset DESC LIMIT 1),"
    f" 0), COALESCE((SELECT {LENGTH_SQL} FROM content WHERE id = :id), 0))"
)


class ContentPiece(NamedTuple):
    """``length`` bytes of a content, starting at ``offset``: either ``data``, or a prefix of the chunk ``digest`` with
    ``patches`` (oldest first) to apply."""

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


class InlineByteRun(NamedTuple):
    """Contiguous inline bytes of a content, starting at ``offset``, that can be compacted into a chunk."""

    content: int
    offset: int
    data: bytes


def read_pieces(db: StateConnection, content: int, start: int, stop: int, limit: int = -1) -> list[ContentPiece]:
    """Return the pieces that cover the bytes [start, stop) of a content, reading about ``limit`` rows (-1: all). Pieces
    are not clipped to the range, and adjacent inline pieces are merged."""
    # Each of the two tables may return a first row that ends before ``start``.
    rows = db.execute(
        _PIECES_SQL, {"id": content, "start": start, "stop": stop, "rows": limit + 2 if limit > 0 else -1}
    )
    # Fetch all rows first: after an error, an unfinished query would pin the connection to this state.
    found = [
        ContentPiece(offset, length, digest, None if data is None else db.packs.read(content, data))
        for offset, length, digest, data in rows.fetchall()
        if offset + length > start
    ]
    pieces: list[ContentPiece] = []
    # Only a placeholder is empty; see ``PackReader.tolerating_corruption``.
    for inline, group in groupby((one for one in found if one.data != b""), key=lambda piece: piece.digest is None):
        if inline:
            first, *others = group
            data = b"".join(piece.data or b"" for piece in (first, *others))
            pieces.append(ContentPiece(first.offset, len(data), None, data))
        else:
            pieces += group
    return pieces


def find_whole_chunks(
    db: sqlite3.Connection, content: int, start: int, stop: int, limit: int = -1
) -> list[tuple[int, ChunkRef]]:
    """Return (offset, chunk) for the chunks that lie entirely within [start, stop) of a content. Inline bytes and
    partially used chunks leave gaps between them."""
    rows = db.execute(
        "SELECT offset, digest, length FROM content_chunk JOIN chunk USING (digest, length)"
        " WHERE content = ? AND offset >= ? AND offset < ? AND offset + length <= ? ORDER BY offset LIMIT ?",
        (content, start, stop, stop, limit),
    )
    return [(offset, ChunkRef(digest, length)) for offset, digest, length in rows]


def content_size(db: sqlite3.Connection, content: int) -> int:
    """Return the size of a content in bytes. A version that references it may be shorter."""
    row = db.execute(_SIZE_SQL, {"id": content}).fetchone()
    return int(row[0])


def append_inline(db: sqlite3.Connection, content: int, offset: int, data: bytes, row_bytes_max: int) -> None:
    """Append bytes to a content that ends at ``offset``, extending its last row if that fits ``row_bytes_max``."""
    last = db.execute(
        "SELECT offset, data FROM content_appended WHERE content = ? ORDER BY offset DESC LIMIT 1", (content,)
    ).fetchone()
    if last is not None and last[0] + len(last[1]) == offset and len(last[1]) + len(data) <= row_bytes_max:
        offset, data = last[0], last[1] + data
    db.execute("REPLACE INTO content_appended VALUES (?, ?, ?)", (content, offset, data))


def find_compactable_inline_run(db: StateConnection, content: int, own_start: int, stop: int) -> InlineByteRun | None:
    """Return up to CHUNK_BYTES of the inline bytes that follow the last chunk before ``stop``, or None if there are
    none. ``own_start``: the offset at which the content's own pieces start, after any bytes from a patch base."""
    before = db.execute(
        "SELECT offset + length FROM content_chunk WHERE content = ? AND offset < ? ORDER BY offset DESC LIMIT 1",
        (content, stop),
    ).fetchone()
    start = own_start if before is None else before[0]
    if start >= stop:
        return None
    stop = min(stop, start + CHUNK_BYTES)
    pieces = read_pieces(db, content, start, stop)
    data = pieces[0].data if pieces else None
    first = db.execute(f"SELECT {LENGTH_SQL} FROM content WHERE id = ?", (content,)).fetchone()
    if not data or (first is not None and stop < first[0]):  # ``stop`` belongs to an earlier content of the file
        return None
    return InlineByteRun(content, start, data[: stop - start])
