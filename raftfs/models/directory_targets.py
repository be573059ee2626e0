"""Resolves the renames and copies of a transaction whose target ends with a slash.

A file goes into that directory and keeps its name, while a directory gets the target's name. The log has only
normalized paths, so the type of the source is looked up first, and becomes a precondition of the transaction.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import NamedTuple, TypeAlias

from raftfs.common import paths
from raftfs.errors import InvalidRequest
from raftfs.models import transactions as shapes
from raftfs.models.files import EntryType, MoveRequest

FindType: TypeAlias = Callable[[str], Awaitable[EntryType | None]]
"""Returns the current type of the entry at a normalized path, or None if there is none."""


class _Placement(NamedTuple):
    """An entry that an operation puts at ``path``. It has a known ``type``, or comes from ``source``, or else from the
    history."""

    path: str
    type: EntryType | None = None
    source: str | None = None


def has_directory_target(operations: Iterable[object]) -> bool:
    return any(isinstance(one, MoveRequest) and paths.has_trailing_slash(one.target) for one in operations)


async def resolve_directory_targets(
    request: shapes.TransactionRequest, find_type: FindType
) -> shapes.TransactionRequest:
    """Return an equivalent request in which no target ends with a slash. Raises InvalidPath, InvalidRequest."""
    stored: dict[str, EntryType | None] = {}
    placements: list[_Placement] = []
    operations: list[shapes.Operation] = []
    for operation in request.operations:
        resolved = operation
        if isinstance(operation, MoveRequest) and paths.has_trailing_slash(operation.target):
            source = paths.normalize(operation.source)
            origin = _trace(source, placements)
            if origin.type is None and origin.path not in stored:
                stored[origin.path] = await find_type(origin.path)
            if (origin.type or stored[origin.path]) == "directory":
                target = paths.normalize(operation.target)
            else:
                target = paths.into_directory(operation.target, paths.split(source)[1])
            resolved = operation.model_copy(update={"target": target})
        operations.append(resolved)
        if (placement := _placement_of(resolved)) is not None:
            placements.append(placement)
    added = [shapes.Precondition(path=path, exists=found is not None, type=found) for path, found in stored.items()]
    return request.model_copy(update={"conditions": [*request.conditions, *added], "operations": operations})


def _placement_of(operation: shapes.Operation) -> _Placement | None:
    match operation:
        case shapes.WriteOperation() | shapes.AppendOperation() | shapes.ComposeOperation():
            return _Placement(paths.normalize(operation.path), "file")
        case shapes.MkdirOperation() | shapes.ImportDirectoryOperation():
            return _Placement(paths.normalize(operation.path), "directory")
        case shapes.RenameOperation() | shapes.CopyOperation():
            return _Placement(paths.normalize(operation.target), source=paths.normalize(operation.source))
        case shapes.RevertOperation():
            return _Placement(paths.normalize(operation.path))
        case _:
            return None


def _trace(source: str, placements: Sequence[_Placement]) -> _Placement:
    """Return the placement that determines the type of ``source``, or else its path before the transaction, without a
    type. Removals do not matter, because an operation whose source is missing fails with any target."""
    path = source
    for placement in reversed(placements):
        if not paths.is_inside(path, placement.path):
            if paths.is_inside(placement.path, path):
                return _Placement(path, "directory")
        elif placement.source is not None:
            path = placement.source + path.removeprefix(placement.path)
        elif placement.type is None:
            raise InvalidRequest(
                f"{source} is reverted by the same transaction, so its target must not end with a slash: specify the "
                "full path",
                outcome="not_applied",
            )
        elif placement.path == path:
            return placement
    return _Placement(path)
