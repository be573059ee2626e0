"""The chunks that the state references, by digest and by sequence number."""

from collections.abc import Container, Iterable

from raftfs import limits
from raftfs.server.state.commands import (
    ChunkRef,
)
from raftfs.server.state.reads.connection import ReadConnection


def is_chunk_referenced(db: ReadConnection, digest: bytes) -> bool:
    """Return True if a current version, an old version or an upload references this chunk."""
    return db.has_row("SELECT 1 FROM chunk WHERE digest = ?", digest)


def find_chunks(db: ReadConnection, digests: Iterable[bytes]) -> list[tuple[int, ChunkRef]]:
    """Return those of these chunks that are referenced, in the same order, with their sequence numbers (see
    ``chunks_in_sequence_order``)."""
    found = []
    for digest in digests:
        row = db.execute("SELECT seq, length FROM chunk WHERE digest = ?", (digest,)).fetchone()
        if row is not None:
            seq, length = row
            found.append((seq, ChunkRef(digest, length)))
    return found


def read_chunk_length(db: ReadConnection, digest: bytes) -> int | None:
    """Return the length of a chunk, or None if it is not referenced."""
    return next((ref.length for _, ref in find_chunks(db, [digest])), None)


def chunks_in_slot(db: ReadConnection, slot: int) -> dict[bytes, tuple[int, int]]:
    """Return {digest: (sequence number, length)} for referenced chunks whose first digest byte is ``slot``."""
    low = bytes([slot])
    rows = db.execute(
        "SELECT digest, seq, length FROM chunk WHERE digest BETWEEN ? AND ?", (low, low.ljust(32, b"\xff"))
    )
    return {digest: (seq, length) for digest, seq, length in rows}


def chunks_by_digest(db: ReadConnection, after: bytes, limit: int) -> list[ChunkRef]:
    """Return up to ``limit`` referenced chunks in digest order, starting after ``after`` (b"" for the first)."""
    rows = db.execute(
        "SELECT digest, length FROM chunk WHERE digest > ? ORDER BY digest LIMIT ?", (after, limit)
    ).fetchall()
    return [ChunkRef(digest, length) for digest, length in rows]


def chunks_in_sequence_order(db: ReadConnection, after_seq: int, limit: int) -> list[tuple[int, ChunkRef]]:
    """Return up to ``limit`` referenced chunks after ``after_seq``, with their sequence numbers. Chunks are
    numbered in the order in which they were first referenced."""
    rows = db.execute(
        "SELECT seq, digest, length FROM chunk WHERE seq > ? ORDER BY seq LIMIT ?", (after_seq, limit)
    ).fetchall()
    return [(seq, ChunkRef(digest, length)) for seq, digest, length in rows]


def newest_chunks_between(db: ReadConnection, first_seq: int, last_seq: int, limit: int) -> list[tuple[int, ChunkRef]]:
    """Like ``chunks_in_sequence_order``, but from ``last_seq`` down to ``first_seq``, inclusive."""
    query = "SELECT seq, digest, length FROM chunk WHERE seq BETWEEN ? AND ? ORDER BY seq DESC LIMIT ?"
    rows = db.execute(query, (first_seq, last_seq, limit)).fetchall()
    return [(seq, ChunkRef(digest, length)) for seq, digest, length in rows]


def last_chunk_seq(db: ReadConnection) -> int:
    """Return the highest sequence number of a chunk, or 0 if there are no chunks."""
    return db.select_integer("SELECT COALESCE(MAX(seq), 0) FROM chunk")


def total_chunk_bytes(db: ReadConnection) -> int:
    """Return the total size of all distinct chunks. Scans the whole table."""
    return db.select_integer("SELECT COALESCE(SUM(length), 0) FROM chunk")


def chunk_bytes_after_seq(db: ReadConnection, after_seq: int) -> tuple[int, int]:
    """Return the highest sequence number above ``after_seq`` (or that number), and the size of those chunks."""
    query = "SELECT COALESCE(MAX(seq), ?), COALESCE(SUM(length), 0) FROM chunk WHERE seq > ?"
    last_seq, size = db.execute(query, (after_seq, after_seq)).fetchone()
    return last_seq, size


def estimate_chunks_after_seq(db: ReadConnection, after_seq: int, slots: Container[int]) -> tuple[int, int]:
    """Return upper bounds on the number and total size of the chunks in ``slots`` with a sequence number above
    ``after_seq``. Reads only the first page of them, for speed."""
    changes = chunks_in_sequence_order(db, after_seq, limits.BACKFILL_PAGE_CHUNKS)
    more = last_chunk_seq(db) - changes[-1][0] if changes else 0
    lengths = [ref.length for _, ref in changes if ref.digest[0] in slots]
    return len(lengths) + more, sum(lengths) + more * limits.CHUNK_BYTES
