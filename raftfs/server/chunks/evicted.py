"""Replicas that a node has evicted because other members hold the chunks: ``chunks/trimmed/<hex digest>``.

They are retained for a day in case the other replicas are lost, and deleted sooner if the disk needs the space. Their
age is taken from the files' mtime, so it keeps growing while the node is down.
"""

import heapq
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.common.disk import fsync
from raftfs.common.disk.space import Space, is_out_of_space
from raftfs.server.chunks.paced_deletions import DeletionPace

TRIMMED_S: Final = 24 * 3600.0  # an evicted replica can be restored for this long
TRIMMED_SORTED_CHUNKS_MAX: Final = 100_000  # evicted replicas that are listed at once to delete the oldest
TRIMMED_FREE_PERCENTS: Final = 10  # with less free disk space, evicted replicas are deleted early
TRIMMED_FREED_PERCENTS: Final = 15  # free disk space at which that early deletion stops


class _EvictedFile(NamedTuple):
    modified_s: float
    path: str
    size: int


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
            self._space.full or self._free_space_shortfall_bytes(TRIMMED_FREE_PERCENTS) > 0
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
        shortfall_bytes = self._free_space_shortfall_bytes(TRIMMED_FREED_PERCENTS) if self.is_low_on_space else 0
        now_s = time.time()
        deleted = 0
        pace = DeletionPace()
        for file in self._list_files():
            if file.modified_s > now_s:
                os.utime(file.path)  # the clock was wrong at the time of the eviction
            if now_s - file.modified_s >= TRIMMED_S or self._is_on_witness:
                Path(file.path).unlink(missing_ok=True)
                pace.note_deleted(Path(file.path))
                deleted += 1
                shortfall_bytes -= file.size
        while shortfall_bytes > 0 and (oldest := heapq.nsmallest(TRIMMED_SORTED_CHUNKS_MAX, self._list_files())):
            for file in oldest:
                if shortfall_bytes <= 0:
                    break
                Path(file.path).unlink(missing_ok=True)
                pace.note_deleted(Path(file.path))
                deleted += 1
                shortfall_bytes -= file.size
        if deleted and self._space is not None:
            self._space.note_space_freed()
        return deleted

    def _list_files(self) -> Iterator[_EvictedFile]:
        """Yield the files one by one, because a rebalancing can evict millions."""
        with os.scandir(self.directory) as entries:
            for entry in entries:
                try:
                    found = entry.stat()
                except FileNotFoundError:  # another thread has deleted or restored it
                    continue
                yield _EvictedFile(found.st_mtime, entry.path, found.st_size)
