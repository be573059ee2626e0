"""Implements ``with fs.transaction:`` as one transaction in the store.

In fsspec's own transactions, files appear one at a time, and all threads that share a filesystem share its transaction.
This transaction is atomic, covers every kind of change, and belongs to the thread or task that started it. Changes from
other threads and tasks are applied immediately.
"""

from __future__ import annotations

import asyncio
import warnings
from contextvars import ContextVar
from tempfile import SpooledTemporaryFile
from typing import Final, Self

from fsspec.asyn import AsyncFileSystem, sync

from raftfs.client import Transaction
from raftfs.client.api.open_files import ModeLetter
from raftfs.client.http.responses import translate_if_absent_failure
from raftfs.limits import BUFFERED_BODY_BYTES_MAX
from raftfs.models import Entry

_active_transactions: Final[ContextVar[tuple[RaftfsTransaction, ...]]] = ContextVar(
    "raftfs_fsspec_transactions", default=()
)
"""The open transactions of the current thread or task. A coroutine on fsspec's event loop sees those of its caller."""


class RaftfsTransaction:
    """The value of ``fs.transaction``. Nested transactions join the outermost one, which commits all changes."""

    def __init__(self, fs: AsyncFileSystem) -> None:
        self.fs = fs
        self._depth = 0  # the number of nested ``with`` blocks
        self._clear()

    def _clear(self) -> None:
        self._has_failed = False  # one of the nested blocks raised an exception
        self.changes = Transaction()
        self.files: list[object] = []  # fsspec adds each file that is opened for writing
        self.spooled_files: list[SpooledFile] = []  # the data of these files

    @staticmethod
    def current(fs: AsyncFileSystem) -> RaftfsTransaction | None:
        """Return the current thread's or task's transaction on this filesystem, or None."""
        return next((one for one in _active_transactions.get() if one.fs is fs), None)

    def start(self) -> None:
        """Start the transaction, or enter a nested one. A transaction that has ended starts again, empty."""
        if not self._depth:
            self._clear()
            _active_transactions.set((*_active_transactions.get(), self))
        self._depth += 1

    def complete(self, commit: bool = True) -> None:
        """Leave one level of nesting; at the outermost, commit or discard all changes. Raises like the client's
        ``transaction``, and ValueError instead of a partial commit if a file is open or a nested block was aborted."""
        if not self._depth:
            raise ValueError("this transaction has already ended, or was not started by this thread or task")
        self._depth -= 1
        self._has_failed |= not commit
        if self._depth:
            return
        _active_transactions.set(tuple(one for one in _active_transactions.get() if one is not self))
        try:
            if commit and self._has_failed:
                raise ValueError("nothing was changed, because a nested transaction was aborted")
            unfinished = [file.path for file in self.spooled_files if not file.closed]
            if commit and unfinished:
                raise ValueError(f"nothing was changed, because these files are still open: {', '.join(unfinished)}")
            if commit and self.changes.operations:
                with translate_if_absent_failure(not self.changes.conditions):
                    sync(self.fs.loop, self.fs.client.commit, self.changes)
        finally:
            self.changes._end()  # a task that was created in the block may outlive it
            for file in self.spooled_files:
                file.discard_buffer()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        self.complete(commit=kind is None)

    def __del__(self) -> None:
        if self._depth and self.changes.operations:
            message = "a raftfs transaction was never ended, so its changes are discarded"
            warnings.warn(message, ResourceWarning, stacklevel=2, source=self)


class SpooledFile:
    """A file written in a transaction, buffered locally until the commit. It has the methods of ``AsyncWriter``."""

    entry: Entry | None = None
    closed = False

    def __init__(self, transaction: RaftfsTransaction, path: str, kind: ModeLetter, position: int) -> None:
        self.path = path
        self._changes = transaction.changes
        self._is_added = False  # ``close`` has added the file to the transaction
        self._kind = kind
        self._position = position
        self._file = SpooledTemporaryFile(BUFFERED_BODY_BYTES_MAX)  # noqa: SIM115 - the transaction reads it later
        transaction.spooled_files.append(self)

    async def write(self, data: bytes) -> int:
        self._require_open()
        self._position += len(data)
        return await asyncio.to_thread(self._file.write, data)

    def tell(self) -> int:
        return self._position

    async def close(self) -> None:
        """Add the file to the transaction."""
        if self._is_added:
            return
        self._require_open()
        self.closed = True
        self._file.seek(0)
        changes = self._changes
        if self._kind == "a":
            changes.append(self.path, self._file.read(), parents=True)
        else:
            changes.write(self.path, self._file, if_absent=self._kind == "x", parents=True)
        self._is_added = True

    def _require_open(self) -> None:
        if self.closed:
            raise ValueError(f"{self.path} is closed, or its transaction has ended")

    async def abort(self) -> None:
        if not self._is_added:
            self.discard_buffer()

    def discard_buffer(self) -> None:
        self.closed = True
        self._file.close()
