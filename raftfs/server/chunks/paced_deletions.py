"""Paces mass deletions, whose changes would otherwise all be in the journal commit that the log's fsync waits for."""

import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from raftfs.common.disk import fsync
from raftfs.common.disk.write_pacing import WriteBehind

_BYTES_PER_DELETION: Final = 4 * 4096  # a block each of the directory, the inode table and two bitmaps


class DeletionPace:
    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._last_deleted = Path()
        # Syncing the newest change commits the file system's journal, with the changes in all other directories.
        self._write_behind = WriteBehind(lambda: fsync.sync_directory(self._last_deleted.parent), clock)

    def note_deleted(self, path: Path) -> None:
        """Count a deletion. This may wait for the disk, so call it without a lock."""
        self._last_deleted = path
        self._write_behind.add(_BYTES_PER_DELETION)
