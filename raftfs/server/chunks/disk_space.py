"""The free space for chunks that have a file system of their own."""

from collections.abc import Callable
from pathlib import Path

from raftfs import limits
from raftfs.common.disk.space import Space
from raftfs.common.disk.write_tracking import describe_error


def has_own_file_system(directory: Path) -> bool:
    """Return True if the directory exists, and is a mount of another file system or a symbolic link to one."""
    return directory.exists() and directory.stat().st_dev != directory.parent.stat().st_dev


def open_chunk_space(data_space: Space, reserve_bytes: int | None) -> Space:
    """Return the space that a node's chunks use. With a single disk, that is ``data_space`` itself."""
    root = data_space.directory / "chunks"
    return ChunkDiskSpace(root, reserve_bytes) if has_own_file_system(root) else data_space


class ChunkDiskSpace(Space):
    """A node outlives this disk, so an error in measuring it stops no background task. It becomes a storage fault."""

    @property
    def headroom_bytes(self) -> int:
        """Only enough that an outage does not make a witness full. Its small files are on the other disk."""
        return limits.ROOM_BYTES_MIN

    def measure(self) -> None:
        self._record_outcome(super().measure)

    def refresh(self) -> None:
        self._record_outcome(super().refresh)

    def _record_outcome(self, measure: Callable[[], None]) -> None:
        try:
            measure()
        except OSError as error:
            self.fault = f"the free space in {self.directory} is unknown: {describe_error(error)}"
        else:
            self.fault = None

    def _allocate_reserve(self) -> None:
        """Leave the reserve as free space. No log grows into it, but the file system may need it to delete files."""
