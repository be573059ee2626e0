"""Sends renames and copies whose target ends with a slash; see ``raftfs.models.directory_targets``."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from raftfs import errors
from raftfs.client.api.legacy import fetch_committed_entry
from raftfs.client.api.listing import ListingMixin
from raftfs.client.http.request import json_request
from raftfs.errors import PreconditionFailed, RaftfsError
from raftfs.models import CopyRequest, Entry, EntryType
from raftfs.models.directory_targets import has_directory_target, resolve_directory_targets
from raftfs.models.transactions import CopyOperation, RenameOperation, TransactionRequest, TransactionResult

_ATTEMPTS_MAX: Final = 10  # each further one needs another client to change the type of a source


async def send_resolved(
    client: ListingMixin,
    request: TransactionRequest,
    send: Callable[[TransactionRequest], Awaitable[TransactionResult]],
    timeout: float | None,
) -> TransactionResult:
    """Resolve the targets and send the transaction. Repeat that if a source was removed or replaced in between."""
    if not has_directory_target(request.operations):
        return await send(request)

    async def find_type(path: str) -> EntryType | None:
        try:
            entry = await client._stat_or_none(path, timeout=timeout)
        except RaftfsError as error:
            error.outcome = "not_applied"
            raise
        return None if entry is None else entry.type

    resolved = await resolve_directory_targets(request, find_type)
    for _ in range(_ATTEMPTS_MAX - 1):
        try:
            return await send(resolved)
        except PreconditionFailed as error:
            if error.outcome != "not_applied":
                raise
            rejected = resolved
            resolved = await resolve_directory_targets(request, find_type)
            if resolved.conditions == rejected.conditions:
                raise
    return await send(resolved)


async def rename_or_copy(
    client: ListingMixin, move: CopyRequest, headers: Mapping[str, str], timeout: float | None, *, is_copy: bool
) -> Entry:
    """Make a single rename or copy, with the result and the errors of its own route."""
    kind = CopyOperation if is_copy else RenameOperation
    operation = kind(**move.model_dump(exclude_none=True))
    target = move.target

    async def send(request: TransactionRequest) -> TransactionResult:
        nonlocal target
        (resolved,) = request.operations
        assert isinstance(resolved, CopyOperation | RenameOperation)
        target = resolved.target
        sent = json_request("POST", "/v1/transactions", request, timeout, headers=headers)
        return await client._fetch_json(sent, TransactionResult)

    try:
        result = await send_resolved(client, TransactionRequest(operations=[operation]), send, timeout)
    except RaftfsError as error:
        error.detail = errors.without_operation_index(error.detail)
        errors.set_filenames(error, move.source, target)
        raise
    return await fetch_committed_entry(client.stat, target, result, timeout)
