"""``missing_ok`` in a transaction, which servers do not know.

The transaction is first sent as it is. If such a removal finds nothing, it is replaced with the condition that there
is nothing to remove, so the transaction stays atomic even if another client creates the file meanwhile.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence

from raftfs import errors, limits
from raftfs.client.api import transfer
from raftfs.client.api.conflict_retries import ConflictRetries
from raftfs.client.api.listing import ListingMixin
from raftfs.common import paths
from raftfs.common.revisions import FileRevision
from raftfs.errors import NotADirectory, NotFound, PreconditionFailed, RaftfsError
from raftfs.models import EntryType
from raftfs.models.directory_targets import resolve_directory_targets
from raftfs.models.transactions import (
    AppendOperation,
    ComposeOperation,
    CopyOperation,
    MkdirOperation,
    Operation,
    OperationResult,
    Precondition,
    RemoveOperation,
    RenameOperation,
    TransactionRequest,
    TransactionResult,
    WriteOperation,
)


async def send_with_optional_removals(
    client: ListingMixin,
    request: TransactionRequest,
    optional: Collection[int],
    send: Callable[[TransactionRequest], Awaitable[TransactionResult]],
    timeout: float | None,
) -> TransactionResult:
    """``optional``: the indexes of the removals with ``missing_ok``. Results and errors keep the original indexes."""
    request = await _resolve_targets(client, request, timeout)
    origins = _find_origins(request.operations, optional)
    retries = ConflictRetries(client.options, timeout)
    missing: set[int] = set()
    has_looked_up = False
    while True:
        absent_paths = sorted({origin for number in missing if (origin := origins[number]) is not None})
        try:
            return await _send_without(request, missing, absent_paths, send)
        except RaftfsError as error:
            if error.outcome != "not_applied":
                raise
            operation = errors.failed_operation(error)
            condition = errors.failed_condition(error)
            if type(error) is NotFound and operation is not None and operation in origins:
                changed = _removed_path(request.operations[operation])
            elif isinstance(error, PreconditionFailed) and condition is not None:
                if condition < len(request.conditions):
                    raise
                changed = absent_paths[condition - len(request.conditions)]
            else:
                raise
        if has_looked_up and not await retries.pause():  # another client has interfered
            raise retries.timeout_error(changed)
        missing = await _find_missing(client, origins, timeout)
        has_looked_up = True


async def _resolve_targets(
    client: ListingMixin, request: TransactionRequest, timeout: float | None
) -> TransactionRequest:
    """Resolve the targets that end with a slash, because they decide whether a later removal finds an entry."""

    async def find_type(path: str) -> EntryType | None:
        try:
            entry = await client._stat_or_none(path, timeout=timeout)
        except RaftfsError as error:
            error.outcome = "not_applied"
            raise
        return None if entry is None else entry.type

    return await resolve_directory_targets(request, find_type)


async def _send_without(
    request: TransactionRequest,
    missing: set[int],
    absent_paths: list[str],
    send: Callable[[TransactionRequest], Awaitable[TransactionResult]],
) -> TransactionResult:
    kept = [number for number in range(len(request.operations)) if number not in missing]
    changes = {
        "conditions": [*request.conditions, *(Precondition(path=path, exists=False) for path in absent_paths)],
        "operations": [request.operations[number] for number in kept],
        "authors": request.authors and [request.authors[number] for number in kept],
    }
    try:
        result = await send(request.model_copy(update=changes))
    except RaftfsError as error:
        if (index := errors.failed_operation(error)) is not None:
            errors.renumber_failed_item(error, kept[index])
        raise
    for number in sorted(missing):
        result.results.insert(number, OperationResult(type="file", size=0, revision=FileRevision(0)))
    return result


async def _find_missing(client: ListingMixin, origins: Mapping[int, str | None], timeout: float | None) -> set[int]:
    missing = set()

    async def look_up(number: int) -> None:
        origin = origins[number]
        if origin is None:
            missing.add(number)
            return
        try:
            await client.stat(origin, timeout=timeout)
        except NotFound:
            missing.add(number)
        except NotADirectory:
            pass  # the removal reports it, as the client's own ``remove`` does
        except RaftfsError as error:
            error.outcome = "not_applied"
            raise

    await transfer.for_each(origins, look_up, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
    return missing


def _removed_path(operation: Operation) -> str:
    assert isinstance(operation, RemoveOperation)
    return operation.path


def _find_origins(operations: Sequence[Operation], optional: Collection[int]) -> dict[int, str | None]:
    """Return, for each removal that may find nothing, the path that its entry has before the transaction. That is None
    if the earlier operations leave no such entry."""
    origins: dict[int, str | None] = {}
    for number in optional:
        origin: str | None = _removed_path(operations[number])
        for earlier in reversed(operations[:number]):
            if origin is None:
                continue
            if _creates(earlier, origin):
                break
            origin = _path_before(earlier, origin)
        else:
            origins[number] = origin
    return origins


def _creates(operation: Operation, path: str) -> bool:
    """Return True if there is an entry at ``path`` after the operation, or a file in place of one of its parents."""
    match operation:
        case WriteOperation() | AppendOperation() | ComposeOperation():
            return paths.is_inside(operation.path, path) or paths.is_inside(path, operation.path)
        case MkdirOperation():
            return paths.is_inside(operation.path, path)
        case RenameOperation() | CopyOperation():
            return paths.is_inside(operation.target, path)
    return False


def _path_before(operation: Operation, path: str) -> str | None:
    match operation:
        case RenameOperation() | CopyOperation() if paths.is_inside(path, operation.target):
            return paths.join(operation.source, paths.relative_to(path, operation.target))
        case RenameOperation() if paths.is_inside(path, operation.source):
            return None
        case RemoveOperation() if paths.is_inside(path, operation.path):
            return None
    return path
