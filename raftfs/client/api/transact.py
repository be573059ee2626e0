"""``transact``: runs a function that reads and changes files, and repeats it until what it has read is unchanged.

An attempt reads at one revision of the store. Its commit has one condition for each path that it has read.
"""

import builtins
import inspect
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from raftfs import errors
from raftfs.client.api.conflict_retries import ConflictRetries
from raftfs.client.api.leases import HeldLease
from raftfs.client.api.read_set import ReadSet
from raftfs.client.api.store import StoreCalls
from raftfs.client.api.transaction_errors import like_single_calls
from raftfs.client.api.transactions import Transaction
from raftfs.client.api.update_queue import inside_change
from raftfs.client.argument_types import wrong_type
from raftfs.client.callbacks import call_for_result
from raftfs.client.http.body import SeekableBody
from raftfs.client.http.sources import can_rewind
from raftfs.client.http.spool import Spool, StreamCopies
from raftfs.common import name_hints
from raftfs.common.paths import StorePath
from raftfs.errors import DeadlineExceeded, PreconditionFailed, RaftfsError, Unavailable
from raftfs.models import Entry


class _WithReads(Transaction):
    _streams: StreamCopies  # shared by all attempts

    def __init__(self, reads: ReadSet, streams: StreamCopies) -> None:
        super().__init__()
        self._reads = reads
        self._streams = streams

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any:
            return name_hints.reject_or_delegate(_WithReads, self, name, name_hints.READING_TRANSACTION)

    def _copy_now(self, data: Any, spool: Spool) -> SeekableBody:
        """An earlier attempt may have exhausted ``data``, and its copy must then be used."""
        is_stream = (hasattr(data, "read") or isinstance(data, Iterator)) and not can_rewind(data)
        if not is_stream:
            return super()._copy_now(data, spool)
        copy = self._streams.find(data)
        if copy is None:
            self._streams.start(data)
            copy = super()._copy_now(data, spool)
            self._streams.finish(data, copy)
        return copy


class AsyncReadingTransaction(_WithReads):
    """The argument of the function that you pass to ``AsyncClient.transact``. It is like ``ReadingTransaction``, but
    its reads are awaited."""

    async def read(self, path: StorePath, *, start: int = 0, stop: int | None = None) -> bytes:
        """Return the bytes of a file."""
        return await self._reads.read(self, path, start, stop)

    async def read_text(self, path: StorePath, *, encoding: str = "utf-8", errors: str = "strict") -> str:
        """Return the contents of a file as text."""
        data = await self.read(path)
        return data.decode(encoding, errors)

    async def read_with_stat(self, path: StorePath) -> tuple[bytes, Entry]:
        """Return the bytes of a file and its entry."""
        return await self._reads.read_with_stat(self, path)

    async def exists(self, path: StorePath) -> bool:
        """Return True if there is a file or directory at the path."""
        return await self._reads.exists(self, path)

    async def stat(self, path: StorePath, *, author: bool = False) -> Entry:
        """Return the entry for a path."""
        return await self._reads.stat(self, path, author)

    async def list(
        self, path: StorePath = "/", *, recursive: bool = False, glob: str | None = None
    ) -> builtins.list[Entry]:
        """Return the entries of a directory."""
        return await self._reads.list(self, path, recursive, glob)


class RunOnLoop(Protocol):
    def __call__[T](self, work: Coroutine[Any, Any, T], /) -> T: ...


class ReadingTransaction(_WithReads):
    """The argument of the function that you pass to ``transact``: a ``Transaction`` that can also read. All reads see
    one revision of the store, and the commit requires that what they found is unchanged, even a missing file.

    A read raises the errors of the client's method with the same name. It raises InvalidRequest for a path that this
    transaction has already changed, because the change is not applied before the commit."""

    _is_blocking = True

    def __init__(self, reads: ReadSet, streams: StreamCopies, run_on_loop: RunOnLoop) -> None:
        super().__init__(reads, streams)
        self._run_on_loop = run_on_loop

    def read(self, path: StorePath, *, start: int = 0, stop: int | None = None) -> bytes:
        """Return the bytes of a file."""
        return self._run_on_loop(self._reads.read(self, path, start, stop))

    def read_text(self, path: StorePath, *, encoding: str = "utf-8", errors: str = "strict") -> str:
        """Return the contents of a file as text."""
        return self.read(path).decode(encoding, errors)

    def read_with_stat(self, path: StorePath) -> tuple[bytes, Entry]:
        """Return the bytes of a file and its entry, whose content type and metadata you can pass on to ``write``."""
        return self._run_on_loop(self._reads.read_with_stat(self, path))

    def exists(self, path: StorePath) -> bool:
        """Return True if there is a file or directory at the path."""
        return self._run_on_loop(self._reads.exists(self, path))

    def stat(self, path: StorePath, *, author: bool = False) -> Entry:
        """Return the entry for a path. For a directory, this reads its own attributes, not what is below it."""
        return self._run_on_loop(self._reads.stat(self, path, author))

    def list(self, path: StorePath = "/", *, recursive: bool = False, glob: str | None = None) -> builtins.list[Entry]:
        """Return the entries of a directory. This counts as one read of everything below it, at any depth."""
        return self._run_on_loop(self._reads.list(self, path, recursive, glob))


@dataclass
class Attempt[T]:
    """One run of the function. Its exception is a value here, so that it reaches the caller's thread unchanged."""

    tx: Transaction
    returned: T | Any = None
    raised: Exception | None = None

    @contextmanager
    def running(self) -> Iterator[None]:
        try:
            with inside_change():
                yield
        except Exception as error:
            self.raised = error
        finally:
            self.tx._end()

    def result(self) -> T:
        if self.raised is not None:
            raise self.raised
        return self.returned


def check_function(function: object) -> None:
    if not callable(function):
        raise wrong_type("function", "a function", function)


async def run_async_function[T](
    function: Callable[[AsyncReadingTransaction], Awaitable[T]], reads: ReadSet, streams: StreamCopies
) -> Attempt[T]:
    tx = AsyncReadingTransaction(reads, streams)
    attempt = Attempt[T](tx)
    with attempt.running():
        attempt.returned = await call_for_result(function, tx)
        _reject_unfinished(attempt.returned)
    return attempt


def run_blocking_function[T](
    function: Callable[[ReadingTransaction], T], run_on_loop: RunOnLoop, reads: ReadSet, streams: StreamCopies
) -> Attempt[T]:
    tx = ReadingTransaction(reads, streams, run_on_loop)
    attempt = Attempt[T](tx)
    with attempt.running():
        attempt.returned = function(tx)
        _reject_unfinished(attempt.returned)
    return attempt


def _reject_unfinished(returned: object) -> None:
    """Otherwise, code that has not run would seem to have been committed."""
    if inspect.iscoroutine(returned):
        returned.close()
        raise TypeError("the function returned a coroutine: use AsyncClient for `async def`, and await each read")
    if inspect.isasyncgen(returned) or inspect.isgenerator(returned):
        raise TypeError("the function returned a generator, which would run after the commit: return a list instead")


async def run_until_unchanged(
    client: StoreCalls,
    run_function: Callable[[ReadSet, StreamCopies], object],
    lease: HeldLease | None,
    timeout: float | None,
) -> Attempt[Any]:
    """Return the last attempt. ``run_function`` makes an ``Attempt``, in any way that ``call_for_result`` accepts."""
    client._transport.open()  # a closed client fails before the function runs
    retries = ConflictRetries(client.options, timeout)
    streams = StreamCopies()
    with ExitStack() as turns:
        contended = None
        while True:
            reads = ReadSet(client, timeout)
            attempt: Attempt[Any] = await call_for_result(run_function, reads, streams)  # type: ignore[arg-type]
            changed = await _finish(attempt, reads, partial(client._commit, lease=lease, timeout=timeout))
            if changed is None:
                return attempt
            if not await retries.pause():
                if attempt.raised is not None and reads.outdated_path is None:
                    return attempt  # its exception was right at the revision that it has read
                raise retries.timeout_error(changed)
            if changed != contended:
                turns.close()  # a call that waits must have no other turn, or two calls could wait for each other
                turn = turns.enter_context(client._update_queues.turn_at(changed))
                contended = changed
            await retries.wait_for_turn(turn, changed)


async def _finish(
    attempt: Attempt[Any], reads: ReadSet, commit: Callable[[Transaction], Awaitable[object]]
) -> str | None:
    """Commit if there is anything to commit. Return the path of an outdated read if the function must run again."""
    if attempt.raised is not None and _may_have_written(attempt.raised):
        return None
    if reads.outdated_path is not None:  # even if the function has caught the error
        return reads.outdated_path
    if isinstance(attempt.raised, Unavailable | DeadlineExceeded):
        return None  # a check would wait out the same outage
    if attempt.raised is not None:
        return await reads.find_changed_path()
    if not attempt.tx.operations and not attempt.tx.conditions:
        return None  # the reads were linearizable together, at their revision
    return await _commit(attempt.tx, reads, commit)


async def _commit(tx: Transaction, reads: ReadSet, commit: Callable[[Transaction], Awaitable[object]]) -> str | None:
    # The server reports the first condition that fails. The reads come first, so a later failure shows that they held.
    conditions = reads.conditions()
    own_conditions = tx.conditions
    with like_single_calls(tx):
        try:
            tx.conditions = [*conditions, *own_conditions]
            await commit(tx)
            return None
        except RaftfsError as error:
            if error.outcome != "not_applied":
                raise
            number = errors.failed_condition(error)
            if number is not None and number >= len(conditions):
                errors.renumber_failed_item(error, number - len(conditions))
            elif number is not None and isinstance(error, PreconditionFailed):
                return conditions[number].path
            elif _precedes_conditions(error) and (changed := await reads.find_changed_path()) is not None:
                return changed
            raise
        finally:
            tx.conditions = own_conditions


def _precedes_conditions(error: RaftfsError) -> bool:
    """Return True for an error about the sources of ``compose``, which the leader reads before any condition."""
    kinds = errors.NotFound | errors.NotADirectory | errors.IsADirectory | errors.InvalidRequest | errors.Conflict
    return isinstance(error, kinds) and errors.failed_operation(error) is None


def _may_have_written(raised: BaseException) -> bool:
    """Return True if the function has failed in a write of its own, outside the transaction, that may be applied."""
    pending: list[BaseException] = [raised]
    seen: set[int] = set()
    while pending:
        error = pending.pop()
        if isinstance(error, RaftfsError) and error.outcome in ("unknown", "applied"):
            return True
        seen.add(id(error))
        related = [error.__cause__, error.__context__]
        if isinstance(error, BaseExceptionGroup):
            related += error.exceptions
        pending += [one for one in related if one is not None and id(one) not in seen]
    return False
