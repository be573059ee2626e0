"""The rules of ``cp`` and ``mv``, for the command, fsspec and its path objects. They are those of Unix:

- A file replaces a file.
- A moved directory replaces only an empty one, and a copied directory is merged into an existing one.
- Several sources never end under one name.

The store's ``replace=True`` also replaces a directory with all its contents. It is therefore only sent together with
the condition that the source is a file.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any, Literal, NamedTuple, TypeAlias

from raftfs.client.api.batched_changes import AddChange, Change, apply_in_order
from raftfs.client.api.transactions import Transaction
from raftfs.client.async_client import AsyncClient
from raftfs.client.http.responses import adding_hints_to_errors
from raftfs.common import buckets, paths
from raftfs.errors import AlreadyExists, Conflict, InvalidRequest, IsADirectory, NotADirectory, PreconditionFailed
from raftfs.models import Entry, EntryType
from raftfs.models.transactions import (
    AppendOperation,
    CopyOperation,
    MkdirOperation,
    RemoveOperation,
    RenameOperation,
    WriteOperation,
)

Call: TypeAlias = Literal["rename", "copy"]


class Step(NamedTuple):
    """One atomic copy of a file, or of a directory whose target does not exist."""

    source: str
    target: str
    type: EntryType


def reject_shared_targets(targets: Iterable[object]) -> None:
    """Raise InvalidRequest if two sources have the same target."""
    seen = set()
    for target in targets:
        if target in seen:
            raise InvalidRequest(
                f"two sources have the same destination {target}, so one would overwrite the other",
                outcome="not_applied",
            )
        seen.add(target)


def check_moves(moves: Sequence[tuple[str, str]]) -> None:
    """Raise InvalidRequest if one of these (source, target) pairs, applied in order, would overwrite another source."""
    reject_shared_targets(target for _, target in moves)
    waiting = {source for source, _ in moves}
    for source, target in moves:
        waiting.discard(source)
        if target in waiting:
            raise InvalidRequest(f"{source} would overwrite {target} before that is moved", outcome="not_applied")


def check_copies(steps: Sequence[Step]) -> None:
    """Raise InvalidRequest if two steps have the same target, or if one creates the directory of another's target."""
    created = {step.target for step in steps if step.type == "directory"}
    enclosing = [above for step in steps for above in paths.ancestors(step.target) if above in created]
    reject_shared_targets([*(step.target for step in steps), *enclosing])


async def plan_copy(
    origin: AsyncClient, destination: AsyncClient, source: Entry, target: str, *, replace_files: bool
) -> list[Step]:
    """Return the steps that copy ``source`` to ``target``. Raises Conflict and its subclasses."""
    whole = [Step(source.path, target, source.type)]
    if source.type == "file" or (origin is destination and source.path == target):
        return whole
    existing = await destination._stat_if_permitted(target)
    if existing is None:
        return whole
    steps = []
    pending = [(source, existing)]
    while pending:
        entry, existing = pending.pop()
        _require_same_type(entry, existing)
        if entry.type == "file":
            if not replace_files:
                raise AlreadyExists(f"{existing.path} already exists")
            steps.append(Step(entry.path, existing.path, "file"))
            continue
        if origin is destination and paths.is_inside(existing.path, source.path):
            raise Conflict(f"{existing.path} is inside {source.path}")
        present = {child.name: child async for child in destination.list(existing.path)}
        async for child in origin.list(entry.path):
            if child.name in present:
                pending.append((child, present[child.name]))
            else:
                steps.append(Step(child.path, paths.join(existing.path, child.name), child.type))
    return steps


def _require_same_type(source: Entry, target: Entry) -> None:
    if source.type == "file" and target.type == "directory":
        raise IsADirectory(f"{target.path} is a directory, but {source.path} is a file", outcome="not_applied")
    if source.type == "directory" and target.type == "file":
        raise NotADirectory(f"{target.path} is a file, but {source.path} is a directory", outcome="not_applied")


def file_change(call: Call, source: str, target: str, *, replace: bool) -> AddChange:
    """Return a function that adds the rename or copy of a file to a transaction, which a directory makes fail."""

    def add_to(changes: Transaction) -> None:
        changes.require(source, type="file")
        getattr(changes, call)(source, target, replace=replace, parents=True)

    return add_to


async def merge(client: AsyncClient, steps: Sequence[Step], *, replace_files: bool) -> None:
    """Apply the steps of ``plan_copy``. If another client changes a path meanwhile, its step replaces no directory."""

    def to_change(step: Step) -> Change[None]:
        add_to = file_change("copy", step.source, step.target, replace=replace_files)

        async def copy_alone() -> None:
            async with client.transaction() as changes:
                add_to(changes)

        return Change(step.source, copy_alone, add_to, None)

    async for _ in apply_in_order(client, [to_change(step) for step in steps if step.type == "file"]):
        pass
    for step in steps:
        if step.type == "directory":  # on its own, because the limit on copied entries applies to a whole transaction
            await client.copy(step.source, step.target, parents=True)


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
    if found.type == "directory" and not is_same:
        replaced = await find_pending(client, changes, target)
        if replaced.type == "directory":
            if replaced.stored_at == target and buckets.is_bucket_path(target):
                await _require_no_bucket_settings(client, changes, target)
            changes.rmdir(target)
    getattr(changes, call)(source, target, replace=is_same or found.type == "file", parents=True, **options)


async def _require_no_bucket_settings(client: AsyncClient, changes: Transaction, path: str) -> None:
    """An empty bucket is not just a name: its versioning and its public access block would be deleted with it."""
    bucket = await client.stat(path)
    if not buckets.S3_KEYS.isdisjoint(bucket.metadata):
        raise Conflict(
            f"{path} is a bucket with settings, which replacing it would delete: move the entries into it instead",
            outcome="not_applied",
        )
    changes.require(path, revision=bucket.revision)


async def apply(client: AsyncClient, call: Call, source: str, target: str, **options: Any) -> Entry | None:
    """Rename or copy atomically. Return the new entry, or None if it replaced one: a transaction reports no entry."""
    with suppress(AlreadyExists):  # most targets are new, which takes a single request
        entry: Entry = await getattr(client, call)(source, target, parents=True, **options)
        return entry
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
    return None
