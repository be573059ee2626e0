"""Reads ranges of many files at once, because a request for each would cost a backup several times as much.

It is only a shortcut: a range that is not intact on this node, or has any other problem, is left out. An ordinary read
then fetches or repairs it, or reports the error.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from raftfs.common.revisions import StoreRevision
from raftfs.errors import InvalidRequest, IsADirectory, NotADirectory, Pruned
from raftfs.server.chunks import ChunkStore
from raftfs.server.state import Reader
from raftfs.server.state.reads.entries import open_version
from raftfs.server.state.storage.packs import CorruptContent
from raftfs.server.state.tables.patches import read_content
from raftfs.server.state.tables.pieces import ContentPiece


class FileRange(NamedTuple):
    """The bytes [``start``, ``stop``) of the file that ``path`` has at ``revision``."""

    path: str
    revision: StoreRevision
    start: int
    stop: int


def find_piece(reader: Reader, wanted: FileRange) -> ContentPiece | None:
    """Return the piece that holds the whole range, unless there is none or it has patches."""
    with suppress(CorruptContent, InvalidRequest, IsADirectory, NotADirectory, Pruned):
        version = reader.run_query(open_version, wanted.path, wanted.revision)
        if version is None or wanted.stop > version.stat.size:
            return None
        if version.data is not None:
            return ContentPiece(0, len(version.data), None, version.data)
        for piece in reader.run_query(read_content, version.content, wanted.start, wanted.stop)[:1]:
            if wanted.stop <= piece.end and not piece.patches:
                return piece
    return None


def read_ranges(
    store: ChunkStore, ranges: Sequence[FileRange], pieces: Sequence[ContentPiece | None]
) -> list[bytes | None]:
    """Return the verified bytes of each range. Blocks."""
    return [piece and _read_range(store, wanted, piece) for wanted, piece in zip(ranges, pieces, strict=True)]


def _read_range(store: ChunkStore, wanted: FileRange, piece: ContentPiece) -> bytes | None:
    start = wanted.start - piece.offset
    stop = wanted.stop - piece.offset
    if piece.data is not None:
        return piece.data[start:stop]
    return store.try_read(piece.chunk.digest, piece.length, start, stop, False)
