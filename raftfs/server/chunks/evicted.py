"""Copies of chunks that a node has given up, as other members hold these chunks: ``chunks/trimmed/<hex digest>``.

They stay for a day, in case the others' copies are lost after all, and go earlier when the disk needs the room. Their
age is that of the files, so it goes on while the node is down.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path

from raftfs import limits
from raftfs.disk import fsync
from raftfs.disk.space import Space, no_room


def move(path: Path, folder: Path) -> None:
    """Move a file into a folder, also if a crash has left it a name in both places: a rename does nothing then."""
    os.replace(path, folder / path.name)
    path.unlink(missing_ok=True)


class TrimmedCopies:
    """The files in ``folder``. ``space``: the disk, on which they leave room for new chunks."""

    def __init__(self, folder: Path, space: Space | None) -> None:
        self.folder, self._space = folder, space

    def __repr__(self) -> str:
        return f"<TrimmedCopies {self.folder}>"

    def take(self, path: Path) -> None:
        """Move the file of a chunk here, or delete it if the disk has no space for another name. ``sync`` makes that
        durable."""
        try:
            os.utime(path)
            move(path, self.folder)
        except OSError as error:
            if not no_room(error):
                raise
            path.unlink()

    def sync(self) -> None:
        fsync.sync_directory(self.folder)

    @property
    def lacks_room(self) -> bool:
        """True if the disk is full, or has less free space than these files have to leave to new chunks."""
        return self._space is not None and (self._space.full or self._lacked_bytes(limits.TRIMMED_FREE_PERCENTS) > 0)

    def _lacked_bytes(self, free_percents: int) -> int:
        """Return how many bytes more have to be free, for a share of the disk to be free beside the reserve."""
        if self._space is None:
            return 0
        wanted = self._space.reserve_bytes + self._space.total_bytes * free_percents // 100
        lacked_bytes = wanted - self._space.free_bytes
        # A disk can be full with that share free: if it is small, has a quota, or lacks inodes.
        return max(lacked_bytes, limits.TRIM_PAGE_BYTES) if self._space.full else lacked_bytes

    def expire(self) -> int:
        """Delete the files that are older than a day, and if the disk lacks room, the oldest until there is some more
        than enough. Returns how many were deleted."""
        now_s, deleted = time.time(), 0
        lacked_bytes = self._lacked_bytes(limits.TRIMMED_FREED_PERCENTS) if self.lacks_room else 0
        files = []
        for file in self.folder.iterdir():
            with suppress(FileNotFoundError):  # another thread has deleted it or put it back
                files.append((file, file.stat()))
        for file, found in sorted(files, key=lambda one: one[1].st_mtime):
            if found.st_mtime > now_s:
                os.utime(file)  # the clock was wrong when the copy came
            if now_s - found.st_mtime >= limits.TRIMMED_S or lacked_bytes > 0:
                file.unlink(missing_ok=True)
                deleted, lacked_bytes = deleted + 1, lacked_bytes - found.st_size
        if deleted and self._space is not None:
            self._space.note_freed()
        return deleted
