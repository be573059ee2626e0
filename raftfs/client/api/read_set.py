"""The reads of one attempt of ``transact``, and the conditions that hold as long as they are up to date."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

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
    Pruned,
    RaftfsError,
    Unavailable,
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
    """Reads at the revision that the store has when the first read starts."""

    def __init__(self, client: StoreCalls, timeout: float | None) -> None:
        self._client = client
        self._timeout = timeout
        self._revision: StoreRevision | None = None
        self._revision_lock = asyncio.Lock()  # concurrent first reads must agree on it
        self._conditions: dict[str, Precondition] = {}
        self.unreadable_path: str | None = None  # its version at the revision is gone, so the attempt must not commit

    def conditions(self) -> list[Precondition]:
        return list(self._conditions.values())

    async def read_with_stat(self, tx: Transaction, path: StorePath) -> tuple[bytes, Entry]:
        normal = paths.normalize(path)
        data, entry = await self._fetch(tx, normal, self._client.read_with_stat)
        self._conditions[normal] = _condition_for(normal, entry)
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
        self._conditions[normal] = _condition_for(normal, entry)
        return True

    async def _fetch[T](self, tx: Transaction, path: str, read: Callable[..., Awaitable[T]]) -> T:
        """Call a method of the client at the revision. Record an error that the function may base a decision on."""
        tx._require_open()
        earlier_operations = await self._with_exact_targets(list(tx.operations), path)
        if any(_changes(operation, path) for operation in earlier_operations):
            raise _already_changed(path)
        try:
            return await self._read_at_revision(path, read)
        except NotFound, NotADirectory:
            if any(_creates_parent(operation, path) for operation in earlier_operations):
                raise _already_changed(path) from None
            self._conditions[path] = _condition_for(path, None)
            raise
        except IsADirectory:
            self._conditions[path] = Precondition(path=path, type="directory")
            raise

    async def _read_at_revision[T](self, path: str, read: Callable[..., Awaitable[T]]) -> T:
        """Record it if the revision has become unreadable, so that the function starts again."""
        try:
            return await read(path, at=await self._pin_revision(), timeout=self._timeout)
        except Pruned:
            self.unreadable_path = path
            raise
        except Forbidden:
            # The caller may lack only the permission for earlier versions.
            if self._revision is not None and await self._is_readable_now(path, read):
                self.unreadable_path = path
            raise
        except (DeadlineExceeded, Unavailable) as error:
            error.outcome = "not_applied"
            raise

    async def _is_readable_now(self, path: str, read: Callable[..., Awaitable[object]]) -> bool:
        try:
            await read(path, timeout=self._timeout)
        except RaftfsError as error:
            return isinstance(error, NotFound | NotADirectory | IsADirectory)
        return True

    async def _with_exact_targets(self, operations: list[Operation], path: str) -> list[Operation]:
        """A target that ends with a slash may mean that directory, or only one file in it."""
        targets = [one.target for one in operations if isinstance(one, RenameOperation | CopyOperation)]
        if not any(paths.has_trailing_slash(target) and f"{path}/".startswith(target) for target in targets):
            return operations

        async def find_type(source: str) -> EntryType | None:
            entry = await self._read_at_revision(source, self._client._stat_or_none)
            return None if entry is None else entry.type

        request = TransactionRequest.model_construct(operations=operations)
        return (await resolve_directory_targets(request, find_type)).operations

    async def _pin_revision(self) -> StoreRevision:
        async with self._revision_lock:
            if self._revision is None:
                bookmark = await History(self._client).bookmark(timeout=self._timeout)  # needs no permission for "/"
                self._revision = bookmark.revision
            return self._revision

    async def find_changed_path(self) -> str | None:
        """Return a path whose read is outdated. Return None if there is none, or if the cluster cannot tell."""
        for condition in self.conditions():
            try:
                entry = await self._client._stat_or_none(condition.path, timeout=self._timeout)
            except RaftfsError:  # the caller has a more important error to report
                return None
            if _condition_for(condition.path, entry) != condition:
                return condition.path
        return None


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


def _creates_parent(operation: Operation, missing: str) -> bool:
    target = operation.target if isinstance(operation, RenameOperation | CopyOperation) else operation.path
    return getattr(operation, "parents", False) and paths.is_inside(target, missing)


def _already_changed(path: str) -> InvalidRequest:
    return InvalidRequest(
        f"this transaction has already changed {path}, and a read would not see that: read it before the change",
        outcome="not_applied",
    )
