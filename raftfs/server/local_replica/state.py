"""The state of a node as of its latest barrier response."""

import sqlite3
from contextlib import ExitStack, suppress
from pathlib import Path

from raftfs.server.service.bucket_cache import BucketCache
from raftfs.server.state import Reader
from raftfs.server.state.commands import Stat
from raftfs.server.state.reads.entries import read_object_lock
from raftfs.server.state.storage.database_view import DatabaseView
from raftfs.server.state.storage.wal_checksums import WalPosition
from raftfs.server.state.version_tables.locked_versions import load_object_lock_configurations


class LocalState:
    """The database at ``path`` during one ``run`` of its node. Use ``reader`` and ``buckets`` only after
    ``try_advance`` has returned True, and their results only if ``view.is_intact`` afterwards. Raises OSError."""

    reader: Reader
    buckets: BucketCache

    def __init__(self, path: Path, run: str) -> None:
        self.run = run
        self.view = DatabaseView(path)
        self._is_connected = False
        # One transaction lasts as long as the view is unchanged. It holds no lock, and keeps SQLite's cache valid.
        self._transaction = ExitStack()
        self._is_ready = False  # the transaction is open, and ``_has_object_locks`` belongs to it
        self._has_object_locks = True

    def try_advance(self, position: WalPosition) -> bool:
        """Return True if the state is now that of the position, and False if more frames are needed. Raises CorruptData
        if a page is unavailable, and HooksUnavailable."""
        if not self.view.is_at(position):
            self._end_transaction()
            self.view.advance(position)
            if not self.view.is_at(position):
                return False
        if not self._is_ready:
            self._begin_transaction()
        return True

    def _begin_transaction(self) -> None:
        view = self.view
        if not self._is_connected:
            self.reader = Reader(view.path, view=view)
            self.buckets = BucketCache(self.reader, lambda: view.generation)
            self._is_connected = True
        self._end_transaction()
        self._transaction.enter_context(self.reader.transaction())
        self._has_object_locks = bool(self.reader.run_query(load_object_lock_configurations))
        self._is_ready = True

    def _end_transaction(self) -> None:
        self._is_ready = False
        self._transaction.close()

    def has_object_lock(self, stat: Stat) -> bool:
        return self._has_object_locks and self.reader.run_query(read_object_lock, stat) is not None

    def close(self) -> None:
        with suppress(sqlite3.DatabaseError):  # the transaction has met pages of different states
            self._end_transaction()
        if self._is_connected:
            self.reader.close()
        self.view.close()
