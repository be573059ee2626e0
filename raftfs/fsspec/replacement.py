"""Renames and copies that replace their target as POSIX does: a file replaces a file, and a directory an empty one.

The store's ``replace=True`` also replaces a directory with all its contents. It is therefore only sent together with
the condition that the source is a file.
"""

from contextlib import suppress
from typing import Any, Literal, NamedTuple, TypeAlias

from raftfs.client import AsyncClient, Transaction
from raftfs.client.http.responses import adding_hints_to_errors
from raftfs.common import paths
from raftfs.errors import AlreadyExists, PreconditionFailed
from raftfs.models import EntryType
from raftfs.models.transactions import (
    AppendOperation,
    CopyOperation,
    MkdirOperation,
    RemoveOperation,
    RenameOperation,
    WriteOperation,
)

Call: TypeAlias = Literal["rename", "copy"]


class PendingEntry(NamedTuple):
    """The state of a path after the operations of a transaction."""

    type: EntryType | None  # None if it will not exist
    stored_at: str | None = None  # its path before the transaction, unless that creates it


async def find_pending(client: AsyncClient, changes: Transaction, path: str) -> PendingEntry:
    """Trace ``path`` back to the operation that creates or removes it, or else to the store."""
    for operation in reversed(changes.operations):
        match operation:
            case WriteOperation() | AppendOperation() if operation.path == path:
                return PendingEntry("file")
            case WriteOperation() | AppendOperation() | MkdirOperation() if paths.is_inside(operation.path, path):
                return PendingEntry("directory")
            case RenameOperation() | CopyOperation() if paths.is_inside(path, operation.target):
                path = operation.source + path.removeprefix(operation.target)
            case RenameOperation() | CopyOperation() if paths.is_inside(operation.target, path):
                return PendingEntry("directory")
            case RenameOperation(source=gone) | RemoveOperation(path=gone) if paths.is_inside(path, gone):
                return PendingEntry(None)
    entry = await client._stat_or_none(path)
    return PendingEntry(None) if entry is None else PendingEntry(entry.type, path)


async def add(client: AsyncClient, changes: Transaction, call: Call, source: str, target: str, **options: Any) -> None:
    """Add a rename or a copy to a transaction."""
    found = await find_pending(client, changes, source)
    if found.stored_at is not None and (found.type == "file" or paths.has_trailing_slash(target)):
        changes.require(found.stored_at, type=found.type)
    if found.type == "directory":
        target = paths.normalize(target)
    else:
        target = paths.into_directory(target, paths.split(source)[1])
    is_same = source == target  # the store then only checks the conditions
    if found.type == "directory" and not is_same and (await find_pending(client, changes, target)).type == "directory":
        changes.rmdir(target)
    getattr(changes, call)(source, target, replace=is_same or found.type == "file", parents=True, **options)


async def apply(client: AsyncClient, call: Call, source: str, target: str, **options: Any) -> None:
    """Rename or copy atomically."""
    with suppress(AlreadyExists):  # most targets are new, which takes a single request
        await getattr(client, call)(source, target, parents=True, **options)
        return
    lease = options.pop("lease", None)
    timeout = options.pop("timeout", None)
    changes = Transaction()
    await add(client, changes, call, source, target, **options)
    try:
        with adding_hints_to_errors(directory_not_empty="remove it first, or move the entries of the source into it"):
            await client._commit(changes, lease=lease, timeout=timeout)
    except PreconditionFailed:
        await client.stat(source, timeout=timeout)  # raises NotFound if another client has just moved it
        raise
