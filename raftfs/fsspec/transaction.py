"""Implements ``with fs.transaction:`` as one transaction in the store.

In fsspec's own transactions, files appear one at a time, and all threads that share a filesystem share its transaction.
This transaction is atomic, covers every kind of change, and belongs to the thread or task that started it. Changes from
other threads and tasks are applied immediately.
"""

import asyncio
import warnings
from collections.abc import Mapping
from contextvars import ContextVar
from typing import Any, Final, Self

from fsspec.asyn import AsyncFileSystem

from raftfs.client import Transaction
from raftfs.client.api.file_objects.open_files import ModeLetter, WrittenFile
from raftfs.client.api.leases import HeldLease
from raftfs.client.http.encoding import condition_headers
from raftfs.client.http.responses import translate_if_absent_failure
from raftfs.client.http.uploading.buffered_upload import BufferedUpload, StagedBody
from raftfs.fsspec import call_options
from raftfs.fsspec.event_loop import sync
from raftfs.limits import INLINE_BYTES_MAX
from raftfs.models import Entry

_active_transactions: Final[ContextVar[tuple[RaftfsTransaction, ...]]] = ContextVar(
    "raftfs_fsspec_transactions", default=()
)
"""The open transactions of the current thread or task. A coroutine on the event loop sees those of its caller."""


class RaftfsTransaction:
    """The value of ``fs.transaction``. Nested transactions join the outermost one, which commits all changes."""

    def __init__(self, fs: AsyncFileSystem) -> None:
        self.fs = fs
        self._depth = 0  # the number of nested ``with`` blocks
        self._clear()

    def _clear(self) -> None:
        self._has_failed = False  # one of the nested blocks raised an exception
        self.changes = Transaction()
        self._lease: HeldLease | None = None
        self.files: list[object] = []  # fsspec adds each file that is opened for writing
        self.written_files: list[TransactionFile] = []  # the data of these files

    @staticmethod
    def current(fs: AsyncFileSystem) -> RaftfsTransaction | None:
        """Return the current thread's or task's transaction on this filesystem, or None."""
        return next((one for one in _active_transactions.get() if one.fs is fs), None)

    def take_options(self, options: Mapping[str, Any]) -> dict[str, Any]:
        """Make the commit depend on the ``lease`` in the options of a change, and return the others. Raises ValueError
        for an option that a transaction cannot apply."""
        selected = call_options.for_transaction(options)
        lease = selected.pop("lease", None)
        if lease is not None:
            claim = condition_headers(None, lease=lease)
            if self._lease is not None and condition_headers(None, lease=self._lease) != claim:
                raise ValueError(f"a transaction can depend on only one lease, and this one has {self._lease.name}")
            self._lease = lease
        return selected

    def _depends_only_on_absence(self) -> bool:
        """Return True if a failed condition means that a file exists, which is a FileExistsError."""
        conditions = {
            name
            for operation in self.changes.operations
            for name in ("if_absent", "if_match", "offset")
            if (value := getattr(operation, name, None)) is not None and value is not False
        }
        return conditions == {"if_absent"}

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
            unfinished = [file.path for file in self.written_files if not file.closed]
            if commit and unfinished:
                raise ValueError(f"nothing was changed, because these files are still open: {', '.join(unfinished)}")
            failed = [file.path for file in self.written_files if not (file.is_added or file.is_aborted)]
            if commit and failed:
                raise ValueError(f"nothing was changed, because these files could not be written: {', '.join(failed)}")
            if commit and self.changes.operations:
                with translate_if_absent_failure(self._depends_only_on_absence()):
                    sync(self.fs.loop, self.fs.client._commit, self.changes, lease=self._lease)
        finally:
            self.changes._end()  # a task that was created in the block may outlive it
            for file in self.written_files:
                file.end()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        self.complete(commit=kind is None)

    def __del__(self) -> None:
        if self._depth and self.changes.operations:
            message = "a raftfs transaction was never ended, so its changes are discarded"
            warnings.warn(message, ResourceWarning, stacklevel=2, source=self)


class TransactionFile(WrittenFile):
    """A file written in a transaction, whose upload waits for the commit. It has the methods of ``AsyncWriter``."""

    entry: Entry | None = None
    closed = False

    def __init__(
        self,
        transaction: RaftfsTransaction,
        path: str,
        kind: ModeLetter,
        position: int,
        content: BufferedUpload,
        options: Mapping[str, Any],
    ) -> None:
        super().__init__(path)
        self.path = path
        self._changes = transaction.changes
        self._kind = kind
        self._options = options
        self._start = position
        self._content = content
        self._lock = asyncio.Lock()
        self.is_added = False  # ``close`` has added the file to the transaction
        self.is_aborted = False  # the program has discarded it, so the transaction can commit without it
        transaction.written_files.append(self)

    async def write(self, data: bytes) -> int:
        self._require_open()
        view = memoryview(data).cast("B")
        try:
            async with self._lock:
                await self._content.append(view)
        except BaseException as error:
            self._content.fail(error)
            raise
        return len(view)

    def tell(self) -> int:
        return self._start + self._content.size

    def _is_closed(self) -> bool:
        return self.closed

    async def _commit(self) -> None:
        """Add the file to the transaction."""
        if self.is_added:
            return
        self._require_open()
        self.closed = True
        async with self._lock:
            body = await self._content.finish(in_memory_bytes_max=INLINE_BYTES_MAX)
        if not isinstance(body, StagedBody):
            self._content.discard()  # other files must not wait for this memory until the commit
        if self._kind == "a":
            self._changes.append(self.path, body, **self._options)
        else:
            self._changes.write(self.path, body, **self._options)
        self.is_added = True

    def _require_open(self) -> None:
        if self.closed:
            raise ValueError(f"{self.path} is closed, or its transaction has ended")

    async def abort(self) -> None:
        if not self.is_added:
            self.is_aborted |= self._content.error is None and not self.closed
            self.end()

    def end(self) -> None:
        """Delete the upload, unless the transaction has consumed it. Any thread may call this."""
        self.closed = True
        self._content.fail(ValueError(f"{self.path} is closed, or its transaction has ended"))
