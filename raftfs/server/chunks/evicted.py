"""Replicas that a node has evicted because other members hold the chunks: ``chunks/trimmed/<hex digest>``.

They are retained for a day in case the other replicas are lost, and deleted sooner if the disk needs the space. Their
age is taken from the files' mtime, so it keeps growing while the node is down.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path

from raftfs import limits
from raftfs.disk import fsync
from raftfs.disk.space import Space, is_out_of_space


def move_file_into_directory(path: Path, directory: Path) -> None:
    """Move a file into a directory, even if a crash left it linked in both, which makes a rename a no-op."""
    os.replace(path, directory / path.name)
    path.unlink(missing_ok=True)


class EvictedReplicas:
    """The directory of evicted replicas. ``space`` monitors the disk, which must keep free space for new chunks."""

    def __init__(self, directory: Path, space: Space | None) -> None:
        self.directory, self._space = directory, space

    def __repr__(self) -> str:
        return f"<EvictedReplicas {self.directory}>"

    def add(self, path: Path) -> None:
        """Move a chunk file here, or delete it if the disk is too full for that. Not durable until ``sync``."""
        try:
            os.utime(path)
            move_file_into_directory(path, self.directory)
        except OSError as error:
            if not is_out_of_space(error):
                raise
            path.unlink()

    def sync(self) -> None:
        fsync.sync_directory(self.directory)

    @property
    def is_low_on_space(self) -> bool:
        """True if the disk is full, or has less free space than must be left for new chunks."""
        return self._space is not None and (
            self._space.full or self._free_space_shortfall_bytes(limits.TRIMMED_FREE_PERCENTS) > 0
        )

    def _free_space_shortfall_bytes(self, free_percents: int) -> int:
        """Return how many bytes must be freed so that ``free_percents`` % of the disk is free, besides its reserve."""
        if self._space is None:
            return 0
        needed_bytes = self._space.reserve_bytes + self._space.total_bytes * free_percents // 100
        shortfall_bytes = needed_bytes - self._space.free_bytes
        # Even with that much free, a disk can be full: if it is small, has a quota, or is out of inodes.
        return max(shortfall_bytes, limits.TRIM_PAGE_BYTES) if self._space.full else shortfall_bytes

    @property
    def must_purge(self) -> bool:
        """True if replicas must be deleted early. A witness retains none, because the next outage needs the space."""
        return self.is_low_on_space or self._is_on_witness

    @property
    def _is_on_witness(self) -> bool:
        return self._space is not None and self._space.is_witness

    def delete_expired_or_excess(self) -> int:
        """Delete replicas older than a day and, while disk space is low, the oldest others. Return the count."""
        now_s, deleted = time.time(), 0
        shortfall_bytes = self._free_space_shortfall_bytes(limits.TRIMMED_FREED_PERCENTS) if self.is_low_on_space else 0
        files = []
        for file in self.directory.iterdir():
            with suppress(FileNotFoundError):  # another thread has deleted or restored it
                files.append((file, file.stat()))
        for file, found in sorted(files, key=lambda one: one[1].st_mtime):
            if found.st_mtime > now_s:
                os.utime(file)  # the clock was wrong at the time of the eviction
            if now_s - found.st_mtime >= limits.TRIMMED_S or shortfall_bytes > 0 or self._is_on_witness:
                file.unlink(missing_ok=True)
                deleted, shortfall_bytes = deleted + 1, shortfall_bytes - found.st_size
        if deleted and self._space is not None:
            self._space.note_space_freed()
        return deleted
