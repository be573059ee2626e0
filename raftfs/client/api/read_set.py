"""The reads of one attempt of ``transact``, and the conditions that hold as long as they are up to date."""

import asyncio
import builtins
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

from raftfs.client.api.history import History
from raftfs.client.api.store import StoreCalls
from raftfs.client.api.transactions import Transaction
from raftfs.common import paths
from raftfs.common.paths import StorePath
from raftfs.common.revisions import StoreRevision
from raftfs.errors import (
    DeadlineExceeded,
    Forbidden,
    InvalidRequest,
    IsADirectory,
    NotADirectory,
    NotFound,
    PreconditionFailed,
    Pruned,
    RaftfsError,
    Unavailable,
    UnknownOutcome,
)
from raftfs.models import Entry, EntryType
from raftfs.models.directory_targets import resolve_directory_targets
from raftfs.models.transactions import (
    CopyOperation,
    Operation,
    Precondition,
    RemoveOperation,
    RenameOperation,
    TransactionRequest,
)


class ReadSet:
    """Reads at the revision that the store has when the first read starts. If that revision is pruned, it moves to a
    newer one at which all earlier reads have the same results."""

    def __init__(self, client: StoreCalls, timeout: float | None) -> None:
        self._client = client
        self._timeout = timeout
        self._revision: StoreRevision | None = None
        self._revision_lock = asyncio.Lock()  # concurrent reads must agree on it
        self._entries: dict[str, Precondition] = {}
        self._listings: dict[str, Precondition] = {}
        self._exact_operations: builtins.list[
            Operation
        ] = []  # the transaction's first ones; see ``_with_exact_targets``
        self.outdated_path: str | None = None  # a read has failed for lack of history, so the attempt must not commit

    def conditions(self) -> builtins.list[Precondition]:
        entries = [condition for path, condition in self._entries.items() if path not in self._listings]
        return [*entries, *self._listings.values()]

    async def read_with_stat(self, tx: Transaction, path: StorePath) -> tuple[bytes, Entry]:
        normal = paths.normalize(path)
        data, entry = await self._fetch(tx, normal, self._client.read_with_stat)
        self._entries[normal] = _condition_for(normal, entry)
        return data, entry

    async def read(self, tx: Transaction, path: StorePath, start: int, stop: int | None) -> bytes:
        if start == 0 and stop is None:
            data, _ = await self.read_with_stat(tx, path)
            return data
        await self.exists(tx, path)  # for the condition
        return await self._fetch(tx, paths.normalize(path), partial(self._client.read, start=start, stop=stop))

    async def exists(self, tx: Transaction, path: StorePath) -> bool:
        normal = paths.normalize(path)
        try:
            entry = await self._fetch(tx, normal, self._client.stat)
        except NotFound, NotADirectory:
            return False
        self._entries.setdefault(normal, _condition_for(normal, entry))
        return True

    async def stat(self, tx: Transaction, path: StorePath, author: bool) -> Entry:
        normal = paths.normalize(path)
        entry = await self._fetch(tx, normal, partial(self._client.stat, author=author))
        self._entries[normal] = Precondition(path=normal, type=entry.type, revision=entry.revision)
        return entry

    async def list(self, tx: Transaction, path: StorePath, recursive: bool, glob: str | None) -> builtins.list[Entry]:
        async def fetch_all(directory: str, **options: Any) -> builtins.list[Entry]:
            return [entry async for entry in self._client.list(directory, recursive=recursive, glob=glob, **options)]

        normal = paths.normalize(path)
        await self.exists(tx, normal)  # for the condition, in case there is no directory
        if any(_changes_below(operation, normal) for operation in tx.operations):
            raise _already_changed(normal)
        entries = await self._read_at_revision(normal, fetch_all)
        self._listings.setdefault(normal, Precondition(path=normal, unchanged_since=self._revision))
        return entries

    async def _fetch[T](self, tx: Transaction, path: str, read: Callable[..., Awaitable[T]]) -> T:
        """Call a method of the client at the revision. Record an error that the function may base a decision on."""
        tx._require_open()
        earlier_operations = await self._with_exact_targets(tx, path)
        if any(_changes(operation, path) for operation in earlier_operations):
            raise _already_changed(path)
        try:
            return await self._read_at_revision(path, read)
        except NotFound, NotADirectory:
            if any(_creates_parent(operation, path) for operation in earlier_operations):
                raise _already_changed(path) from None
            self._entries[path] = _condition_for(path, None)
            raise
        except IsADirectory:
            self._entries.setdefault(path, Precondition(path=path, type="directory"))
            raise

    async def _read_at_revision[T](self, path: str, read: Callable[..., Awaitable[T]]) -> T:
        """Record it if the revision has become unreadable, so that the function starts again."""
        try:
            revision = await self._pin_revision()
            with suppress(Pruned):
                return await self._read_until_revision_stays(path, read)
            await self._move_on_from(revision)
            return await self._read_until_revision_stays(path, read)
        except Pruned:
            self.outdated_path = self.outdated_path or path
            raise
        except Forbidden:
            # The caller may lack only the permission for earlier versions.
            if self._revision is not None and await self._is_readable_now(path, read):
                self.outdated_path = path
            raise
        except (DeadlineExceeded, Unavailable) as error:
            error.outcome = "not_applied"
            raise

    async def _read_until_revision_stays[T](self, path: str, read: Callable[..., Awaitable[T]]) -> T:
        """A concurrent read may move to a newer revision, and cannot check a result that is not recorded yet."""
        while True:
            revision = await self._pin_revision()
            try:
                result = await read(path, at=revision, timeout=self._timeout)
            except NotFound, NotADirectory, IsADirectory:
                if await self._pin_revision() == revision:
                    raise
                continue
            if await self._pin_revision() == revision:
                return result

    async def _move_on_from(self, pruned: StoreRevision) -> None:
        """Raises Pruned if an earlier read has another result by now."""
        async with self._revision_lock:
            if self._revision != pruned:
                return
            newer = await self._fetch_revision()
            changed = await self._find_outdated_read(newer)
            if changed is not None:
                self.outdated_path = changed
                raise Pruned(f"{changed} has changed, and revision {pruned} was pruned from the history")
            self._revision = newer

    async def _is_readable_now(self, path: str, read: Callable[..., Awaitable[object]]) -> bool:
        try:
            await read(path, timeout=self._timeout)
        except RaftfsError as error:
            return isinstance(error, NotFound | NotADirectory | IsADirectory)
        return True

    async def _with_exact_targets(self, tx: Transaction, path: str) -> builtins.list[Operation]:
        """A target that ends with a slash may mean that directory, or only one file in it. Each is resolved once."""
        operations = [*self._exact_operations, *tx.operations[len(self._exact_operations) :]]
        targets = [one.target for one in operations if isinstance(one, RenameOperation | CopyOperation)]
        if not any(paths.has_trailing_slash(target) and f"{path}/".startswith(target) for target in targets):
            return operations

        async def find_type(source: str) -> EntryType | None:
            entry = await self._read_at_revision(source, self._client._stat_or_none)
            return None if entry is None else entry.type

        request = TransactionRequest.model_construct(operations=operations)
        self._exact_operations = (await resolve_directory_targets(request, find_type)).operations
        return self._exact_operations

    async def _pin_revision(self) -> StoreRevision:
        async with self._revision_lock:
            if self._revision is None:
                self._revision = await self._fetch_revision()
            return self._revision

    async def _fetch_revision(self) -> StoreRevision:
        bookmark = await History(self._client).bookmark(timeout=self._timeout)  # needs no permission for "/"
        return bookmark.revision

    async def find_changed_path(self) -> str | None:
        """Return a path whose read is outdated. Return None if there is none, or if the cluster cannot tell."""
        try:
            return await self._find_outdated_read(None)
        except RaftfsError:  # the caller has a more important error to report
            return None

    async def _find_outdated_read(self, revision: StoreRevision | None) -> str | None:
        for condition in self.conditions():
            if not await self._holds(condition, revision):
                return condition.path
        return None

    async def _holds(self, condition: Precondition, revision: StoreRevision | None) -> bool:
        if condition.unchanged_since is None:
            entry = await self._client._stat_or_none(condition.path, at=revision, timeout=self._timeout)
            if entry is None:
                return not condition.exists
            return entry.type == condition.type and condition.revision in (None, entry.revision)
        try:  # only a transaction can check this; if it holds now, it has held at every revision since
            await self._client._commit(Transaction(TransactionRequest(conditions=[condition])), timeout=self._timeout)
        except PreconditionFailed:
            return False
        except UnknownOutcome as error:  # it changes nothing
            raise Unavailable(error.detail, outcome="not_applied") from error
        return True


def _condition_for(path: str, entry: Entry | None) -> Precondition:
    if entry is None:
        return Precondition(path=path, exists=False)
    if entry.type == "directory":
        return Precondition(path=path, type="directory")
    # No two files have the same revision, so this also fails if another file was moved or created here.
    return Precondition(path=path, type="file", revision=entry.revision)


def _changes(operation: Operation, path: str) -> bool:
    match operation:
        case RenameOperation():
            return paths.is_inside(path, operation.source) or paths.is_inside(path, operation.target)
        case CopyOperation():
            return paths.is_inside(path, operation.target)
        case RemoveOperation():
            return paths.is_inside(path, operation.path)
    return operation.path == path


def _changes_below(operation: Operation, directory: str) -> bool:
    match operation:
        case RenameOperation():
            return paths.is_inside(operation.source, directory) or paths.is_inside(operation.target, directory)
        case CopyOperation():
            return paths.is_inside(operation.target, directory)
    return paths.is_inside(operation.path, directory)


def _creates_parent(operation: Operation, missing: str) -> bool:
    target = operation.target if isinstance(operation, RenameOperation | CopyOperation) else operation.path
    return getattr(operation, "parents", False) and paths.is_inside(target, missing)


def _already_changed(path: str) -> InvalidRequest:
    return InvalidRequest(
        f"this transaction has already changed {path}, and a read would not see that: read it before the change",
        outcome="not_applied",
    )
