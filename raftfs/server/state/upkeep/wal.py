"""Makes the state durable, which allows deleting the Raft log, and empties the database's write-ahead log (WAL).

Two invariants hold for any order of calls and any arguments, so that no mistake in ``checkpoint_pacing`` can lose data:

1. **When ``checkpoint`` returns, every applied entry survives a power failure.** It syncs the packs and the WAL
   unconditionally, and relies on nothing that was copied or written back before.
2. **The WAL loses a frame only after the database is synced.** Only SQLite truncates or reuses it, after a complete
   copy in ``checkpoint_wal``.

Keep clocks, thresholds and other heuristics out of this module.
"""

import os
import threading
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

from raftfs.common.disk import fsync
from raftfs.errors import CorruptData, StorageFull
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.pack_writer import PackWriter
from raftfs.server.state.storage.packs import StateConnection
from raftfs.server.state.storage.page_checksums import sidecar_path
from raftfs.server.state.storage.schema import SQLITE_ERRORS, checkpoint_wal, open_reader, translate_error_or_abort
from raftfs.server.state.storage.wal_checksums import WalPosition


class WriteAheadLog:
    def __init__(self, path: Path, db: StateConnection, packs: PackWriter) -> None:
        self._path = path
        self._db = db
        self._packs = packs
        self.checkpoint_lock = threading.Lock()  # also held while the database file is verified or wiped
        self.is_shrink_pending = False  # the database file will shrink when the WAL is emptied
        self.on_copied: Callable[[], None] = lambda: None  # called when ``empty`` has copied every frame

    def checkpoint(self, *, should_copy: bool = True) -> None:
        """Make all applied entries durable: copy the WAL into the database and fsync both, because readers or a
        full disk may prevent copying part of the WAL. ``should_copy`` thus affects only the duration of the call and
        the size of the WAL. Raises StorageFull, CorruptData."""
        self._packs.sync()
        if should_copy:
            with suppress(StorageFull), self.checkpoint_lock:
                checkpoint_wal(self._db, self._path, wait=True)
        # Open only the WAL: closing a descriptor of the database would drop SQLite's locks on it.
        wal_path = os.fspath(sidecar_path(self._path, "-wal"))
        fd = os.open(wal_path, os.O_RDONLY)
        try:
            fsync.sync_data(fd, wal_path)
        finally:
            os.close(fd)
        fsync.sync_directory(self._path.parent)

    def try_empty(self) -> bool:
        """Copy the WAL into the database, and free its disk space and that of dropped and truncated packs. Return False
        if the disk has no space for the copy, or a reader still needs the WAL."""
        with suppress(StorageFull):  # the next call tries again
            return self.empty()
        return False

    def empty(self) -> bool:
        """Like ``try_empty``, but raises StorageFull."""
        with self.checkpoint_lock:
            if checkpoint_wal(self._db, self._path, wait=False):
                self.on_copied()
        self.is_shrink_pending = self.is_shrink_pending and not self._packs.is_wal_droppable
        return self._packs.is_wal_droppable

    def copy_to_page_cache(self) -> None:
        """Run a checkpoint that a reader keeps from copying the last frame. SQLite then neither syncs the database nor
        reuses the WAL. Raises like ``checkpoint_wal``."""
        try:
            with self.checkpoint_lock, closing(open_reader(self._path)) as reader:
                reader.execute("BEGIN")
                version = active_format(reader)
                self._db.execute(f"PRAGMA user_version = {version}")  # adds a frame, and changes nothing
                checkpoint_wal(self._db, self._path, wait=False)
        except SQLITE_ERRORS as error:
            raise translate_error_or_abort(self._path, error) from error

    def checksum_new_frames(self) -> None:
        """Call this right after each commit, while its frames are still in the kernel's cache."""
        try:
            self._db.verifier.wal.update()
        except CorruptData as error:
            raise self._db.verifier.report_and_wrap(error) from error

    def is_empty(self) -> bool:
        return sidecar_path(self._path, "-wal").stat().st_size == 0

    def unsynced_bytes(self) -> int:
        return self._db.verifier.wal.file_bytes() + self._packs.unsynced_bytes

    def position(self, known_salts: bytes | None, known_frames: int) -> WalPosition | None:
        """Describe the last commit for a ``DatabaseView``; None if the database is corrupt. Thread-safe."""
        verifier = self._db.verifier
        return None if verifier.corruption.done() else verifier.wal.position(known_salts, known_frames)
