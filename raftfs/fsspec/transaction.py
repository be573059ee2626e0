"""Implements ``with fs.transaction:`` as one transaction in the store.

In fsspec's own transactions, files appear one at a time, and all threads that share a filesystem share its transaction.
This transaction is atomic, covers every kind of change, and belongs to the thread or task that started it. Changes from
other threads and tasks are applied immediately.

Must never happen: the commit of an ``rm`` deletes a file that was written after that call. pyarrow and zarr write on
their own threads, so this is what replacing a data set in a transaction would do. A write from this process is
rejected at once. One from another process makes the commit fail.
"""

import asyncio
import os
import posixpath
from collections.abc import Mapping
from contextlib import aclosing
from contextvars import ContextVar
from typing import Any, Final, Self
from weakref import WeakValueDictionary

from fsspec.asyn import AsyncFileSystem

from raftfs.client import Transaction
from raftfs.client.api.file_objects.open_files import ModeLetter, WrittenFile
from raftfs.client.api.file_objects.unwinding import is_silent, print_error
from raftfs.client.api.leases import HeldLease
from raftfs.client.http.encoding import condition_headers
from raftfs.client.http.responses import translate_if_absent_failure
from raftfs.client.http.uploading.buffered_upload import BufferedUpload, StagedBody
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.errors import Conflict
from raftfs.fsspec import call_options
from raftfs.fsspec.event_loop import sync
from raftfs.limits import INLINE_BYTES_MAX
from raftfs.models import Change, Entry

_active_transactions: Final[ContextVar[tuple[RaftfsTransaction, ...]]] = ContextVar(
    "raftfs_fsspec_transactions", default=()
)
"""The open transactions of the current thread or task. A coroutine on the event loop sees those of its caller."""

_open_transactions: Final[WeakValueDictionary[int, RaftfsTransaction]] = WeakValueDictionary()
"""The open transactions of all threads, by their ``id``."""

_ADVICE: Final = "write the new files to another directory, then call rm and mv in one transaction"


def reject_write_before_removal(fs: AsyncFileSystem, path: str) -> None:
    """Raise Conflict if a transaction that this write is not part of will remove ``path``, or move it away. That
    transaction then fails too, because it would leave neither the old files nor the new ones."""
    own = RaftfsTransaction.current(fs)
    for reference in _open_transactions.valuerefs():
        other = reference()
        if other is None or other is own or other.pid != os.getpid():
            continue
        if set(other.fs.client.options.endpoints).isdisjoint(fs.client.options.endpoints):
            continue
        if (top := other.find_vacated_path(paths.normalize(path))) is not None:
            other.rejected_path = path
            raise Conflict(
                f"cannot write {path}, because an open transaction will remove {top}, and this thread or filesystem "
                f"object is not part of it: {_ADVICE}",
                outcome="not_applied",
            )


class RaftfsTransaction:
    """The value of ``fs.transaction``. Nested transactions join the outermost one, which commits all changes."""

    def __init__(self, fs: AsyncFileSystem) -> None:
        self.fs = fs
        self.pid = os.getpid()
        self._depth = 0  # the number of nested ``with`` blocks
        self._clear()

    def _clear(self) -> None:
        self._has_failed = False  # one of the nested blocks raised an exception
        self.changes = Transaction()
        self._lease: HeldLease | None = None
        self.files: list[object] = []  # fsspec adds each file that is opened for writing
        self.written_files: list[TransactionFile] = []  # the data of these files
        self.removed_at: dict[str, StoreRevision] = {}  # the store's revision when ``rm`` was called for each path
        self.rejected_path: str | None = None  # see ``reject_write_before_removal``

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

    def find_vacated_path(self, path: str) -> str | None:
        """Return the path at or above ``path`` that this transaction removes or moves away, if there is one."""
        for operation in list(self.changes.operations):  # its own thread may add more
            if operation.op == "remove" and paths.is_inside(path, operation.path):
                return operation.path
            if operation.op == "rename" and paths.is_inside(path, operation.source):
                return operation.source
        return None

    async def _commit(self) -> None:
        if self.removed_at:
            await self._require_no_later_writes()
        await self.fs.client._commit(self.changes, lease=self._lease)

    async def _require_no_later_writes(self) -> None:
        """Raise Conflict if something was written at a path since its ``rm``. No condition of a transaction covers a
        whole tree, so this reads the events."""
        client = self.fs.client
        since = min(self.removed_at.values())
        until = await client.revision()
        if until <= since:
            return
        top = posixpath.commonpath(self.removed_at)
        async with aclosing(client._watch_with_revisions(top, since, progress=True)) as steps:
            async for revision, events in steps:
                for event in events:
                    for change in event.changes:
                        self._require_not_removed(change, event.revision)
                if revision >= until:
                    return

    def _require_not_removed(self, change: Change, revision: StoreRevision) -> None:
        if change.change in ("removed", "metadata"):
            return
        for path, removed_at in self.removed_at.items():
            is_affected = paths.is_inside(change.path, path) or paths.is_inside(path, change.path)
            if is_affected and revision > removed_at:
                raise Conflict(
                    f"nothing was changed, because {change.path} was written after the rm of {path}: {_ADVICE}",
                    outcome="not_applied",
                )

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
            _open_transactions[id(self)] = self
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
            if commit and self.rejected_path is not None:
                raise Conflict(
                    f"nothing was changed, because another thread tried to write {self.rejected_path}: {_ADVICE}",
                    outcome="not_applied",
                )
            unfinished = [file.path for file in self.written_files if not file.closed]
            if commit and unfinished:
                raise ValueError(f"nothing was changed, because these files are still open: {', '.join(unfinished)}")
            failed = [file.path for file in self.written_files if not (file.is_added or file.is_aborted)]
            if commit and failed:
                raise ValueError(f"nothing was changed, because these files could not be written: {', '.join(failed)}")
            if commit and self.changes.operations:
                with translate_if_absent_failure(self._depends_only_on_absence()):
                    sync(self.fs.loop, self._commit)
        finally:
            del _open_transactions[id(self)]
            self.changes._end()  # a task that was created in the block may outlive it
            for file in self.written_files:
                file.end()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        if is_silent(kind) and self._depth == 1:
            self._report_discarded()
        self.complete(commit=kind is None)

    def __del__(self) -> None:
        if self._depth:
            self._report_discarded()

    def _report_discarded(self) -> None:
        if self.changes.operations and self.pid == os.getpid():
            first = self.changes.operations[0]
            path = first.target if first.op in ("rename", "copy") else first.path
            print_error(f"a transaction was never ended, so its change of {path} and all its others are discarded")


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
