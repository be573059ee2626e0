"""The free space for chunks that have a file system of their own."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from raftfs import limits
from raftfs.common.disk.space import Space


def has_own_file_system(directory: Path) -> bool:
    """Return True if the directory exists, and is a mount of another file system or a symbolic link to one."""
    return directory.exists() and directory.stat().st_dev != directory.parent.stat().st_dev


def open_chunk_space(data_space: Space, reserve_bytes: int | None) -> Space:
    """Return the space that a node's chunks use. With a single disk, that is ``data_space`` itself."""
    root = data_space.directory / "chunks"
    return ChunkDiskSpace(root, reserve_bytes) if has_own_file_system(root) else data_space


class ChunkDiskSpace(Space):
    """An error in measuring this disk stops no background task. The storage monitor reports the fault."""

    @property
    def headroom_bytes(self) -> int:
        """Only enough that an outage does not make a witness full. Its small files are on the other disk."""
        return limits.ROOM_BYTES_MIN

    def measure(self) -> None:
        with suppress(OSError):
            super().measure()

    def refresh(self) -> None:
        with suppress(OSError):
            super().refresh()

    def _allocate_reserve(self) -> None:
        """Leave the reserve as free space. No log grows into it, but the file system may need it to delete files."""
