"""Gives the error of a transaction the class, ``filename`` and hint that the same call on the client would have."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, Protocol

from raftfs import errors
from raftfs.client.http.responses import adding_hints_to_errors
from raftfs.errors import AlreadyExists, NotFound, PreconditionFailed, RaftfsError
from raftfs.models.transactions import (
    AppendOperation,
    ComposeOperation,
    CopyOperation,
    MetadataOperation,
    MkdirOperation,
    Operation,
    Precondition,
    RemoveOperation,
    RenameOperation,
    WriteOperation,
)

_PARENTS_HINT: Final = "pass parents=True to create it"
_NAME_HINT: Final = "include the file name in the target path"


class _Items(Protocol):
    conditions: list[Precondition]
    operations: list[Operation]


class AlreadyExistsInTransaction(AlreadyExists, PreconditionFailed):
    """A failed ``if_absent``. A handler of PreconditionFailed matches too."""

    code = PreconditionFailed.code
    status = PreconditionFailed.status


class NoMatchInTransaction(NotFound, PreconditionFailed):
    """An ``if_match`` for a missing path. A handler of NotFound matches too."""


@contextmanager
def like_single_calls(tx: _Items) -> Iterator[None]:
    """Translate the error of a block that commits ``tx``."""
    try:
        yield
    except RaftfsError as error:
        operation = _operation_at_fault(error, tx)
        if operation is None:
            raise
        if (kind := _combined_class(error, operation)) is not None:
            combined = kind(error.detail, outcome=error.outcome)
            errors.set_filenames(combined, *_filenames(operation))
            raise combined from None
        errors.set_filenames(error, *_filenames(operation))
        with adding_hints_to_errors(**_hints(operation)):
            raise


def _combined_class(error: RaftfsError, operation: Operation) -> type[RaftfsError] | None:
    """Return a class that is both errors, if a server reports another one for the operation than for a single call."""
    if errors.failed_operation(error) is None:
        return None
    match operation:
        case WriteOperation(if_absent=True) | ComposeOperation(if_absent=True) if type(error) is PreconditionFailed:
            return AlreadyExistsInTransaction
        case RemoveOperation(if_match=int()) | MetadataOperation(if_match=int()) if type(error) is NotFound:
            return NoMatchInTransaction
    return None


def _operation_at_fault(error: RaftfsError, tx: _Items) -> Operation | None:
    if errors.failed_condition(error) is not None:
        return None
    if (number := errors.failed_operation(error)) is not None:
        return tx.operations[number] if number < len(tx.operations) else None
    # The leader checks permissions and the sources of ``compose`` beforehand, and then reports no index.
    suspects = tx.operations
    if isinstance(error, NotFound | errors.NotADirectory | errors.IsADirectory):
        suspects = [one for one in suspects if isinstance(one, ComposeOperation)]
    return suspects[0] if len(suspects) == 1 else None


def _filenames(operation: Operation) -> tuple[str, str | None]:
    if isinstance(operation, RenameOperation | CopyOperation):
        return operation.source, operation.target
    return operation.path, None


def _hints(operation: Operation) -> dict[str, str]:
    hints = {"no_directory": _PARENTS_HINT} if hasattr(operation, "parents") else {}
    match operation:
        case WriteOperation() | AppendOperation():
            hints["is_a_directory"] = _NAME_HINT
        case RenameOperation() | CopyOperation():
            hints["is_a_directory"] = _NAME_HINT
            hints["already_exists"] = "pass replace=True to replace it"
        case MkdirOperation(exist_ok=True):
            hints["already_exists"] = "it is a file"
        case MkdirOperation():
            hints["already_exists"] = "pass exist_ok=True to accept an existing directory"
        case RemoveOperation(type="directory"):
            hints["directory_not_empty"] = "use remove with recursive=True to delete it with its contents"
            hints["not_a_directory"] = "use remove to delete a file"
        case RemoveOperation():
            hints["is_a_directory"] = "pass recursive=True to delete it with its contents"
    return hints
