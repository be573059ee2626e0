"""Checks that the chunk store's directories accept new files, and recreates those that a cleanup job has deleted."""

import errno
from pathlib import Path

from raftfs.common.disk import fsync
from raftfs.common.disk.write_tracking import WriteTracker, probe_directory
from raftfs.server.chunks.disk_space import has_own_file_system


class ChunkDirectoryHealth:
    """The ``TrackedStorage`` of the store in ``directory``, with the subdirectories ``temporary`` and ``slots``."""

    def __init__(self, directory: Path, temporary: str, slots: list[str]) -> None:
        self.directory = directory
        self.writes = WriteTracker()
        self._temporary = temporary
        self._slots = slots
        self._had_own_file_system = has_own_file_system(directory)

    def probe(self, *, write: bool) -> None:
        # Chunks that are written below the mount point would vanish when the disk is mounted again.
        if self._had_own_file_system and not has_own_file_system(self.directory):
            raise OSError(errno.ENODEV, "its file system is no longer mounted")
        for name in self._slots:
            self._probe_subdirectory(name, write=False)  # backfill relies on their modification times
        self._probe_subdirectory(self._temporary, write=write)

    def _probe_subdirectory(self, name: str, *, write: bool) -> None:
        path = f"{self.directory}/{name}"
        try:
            probe_directory(path, write=write)
        except FileNotFoundError:
            Path(path).mkdir(0o700, exist_ok=True)
            fsync.sync_directory(self.directory)
