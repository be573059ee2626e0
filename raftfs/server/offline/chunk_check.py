"""Verifies and repairs the chunk files of a stopped node."""

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from raftfs.common.disk import fsync
from raftfs.server.chunks import is_whole
from raftfs.server.chunks.evicted import move_file_into_directory
from raftfs.server.chunks.replica_files import (
    QUARANTINE_NAME,
    move_between_disks,
    quarantine_directories,
    starts_with_chunk,
    truncate_durably,
)
from raftfs.server.chunks.store import chunk_path, list_digests
from raftfs.server.state import Reader
from raftfs.server.state.reads.chunks import read_chunk_length


class IntactSource(NamedTuple):
    """A file whose first ``length`` bytes have matched the chunk's digest."""

    path: Path
    length: int


class StoppedChunkStore:
    """The chunk files below ``root``."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._quarantines = quarantine_directories(root)

    def is_intact(self, digest: bytes) -> bool:
        """Return True if the chunk's file, which must exist, needs no repair."""
        return is_whole(self.root, digest, chunk_path(self.root, digest).stat().st_size, read=True)

    def is_usable(self, digest: bytes, length: int, reader: Reader, *, read: bool) -> bool:
        """Return True if the node has the chunk or can restore it. Without ``read``, the right length is enough."""
        return is_whole(self.root, digest, length, read=read) or self.find_source(digest, reader) is not None

    def find_source(self, digest: bytes, reader: Reader) -> IntactSource | None:
        """Return a file, in the store or in quarantine, from which the node can restore a referenced chunk."""
        length = reader.run_query(read_chunk_length, digest)
        if length is None:
            return None
        quarantined = [directory / digest.hex() for directory in self._quarantines]
        for path in (chunk_path(self.root, digest), *quarantined):
            if starts_with_chunk(path, digest, length):
                return IntactSource(path, length)
        return None

    def iter_only_quarantined(self) -> Iterator[bytes]:
        """Yield the digests of the quarantined chunks that have no file in the store."""
        for digest in sorted({digest for directory in self._quarantines for digest in list_digests(directory)}):
            if not chunk_path(self.root, digest).exists():
                yield digest

    def restore(self, path: Path, source: IntactSource) -> str:
        """Make ``source`` the chunk's file ``path``, and return a description of that step."""
        truncate_durably(source.path, source.length)
        if source.path == path:
            return f"truncated {path} to its {source.length} intact bytes"
        fsync.make_directory(path.parent)
        move_between_disks(source.path, path, self.root / "tmp")
        fsync.sync_directory(path.parent)
        return f"restored {path} from {source.path.parent}"

    def has_quarantined(self, path: Path) -> bool:
        return (self.root / QUARANTINE_NAME / path.name).exists()

    def quarantine(self, path: Path) -> str:
        """Move a corrupt file to where the node tries it again if no member has the chunk. Return a description."""
        directory = self.root / QUARANTINE_NAME
        fsync.make_directory(directory)
        move_file_into_directory(path, directory)
        fsync.sync_directory(directory)
        fsync.sync_directory(path.parent)
        return f"moved {path} to {directory}"
