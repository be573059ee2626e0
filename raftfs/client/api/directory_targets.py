"""Sends renames and copies whose target ends with a slash; see ``raftfs.models.directory_targets``."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from raftfs import errors
from raftfs.client.api.listing import ListingMixin
from raftfs.client.http.request import json_request
from raftfs.common import paths
from raftfs.common.revisions import FileRevision
from raftfs.errors import PreconditionFailed, RaftfsError
from raftfs.models import CopyRequest, Entry, EntryType
from raftfs.models.directory_targets import has_directory_target, resolve_directory_targets
from raftfs.models.transactions import TransactionRequest, TransactionResult

_ATTEMPTS_MAX: Final = 10  # each further one needs another client to change a source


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
    client: ListingMixin, route: str, move: CopyRequest, headers: Mapping[str, str], timeout: float | None
) -> Entry:
    """Make a single rename or copy on its own route, whose response has the new entry, unlike a transaction's.

    Nodes up to release 0.6.0 ignore the slash, so a file needs its exact target. The route has no condition on the
    source's type, so its revision stands in for that. A directory may share a revision with the file whose write
    created it, and therefore keeps the slash, which newer nodes resolve atomically.
    """

    async def find_source() -> Entry:
        try:
            return await client.stat(move.source, timeout=timeout)
        except RaftfsError as error:
            error.outcome = "not_applied"
            errors.set_filenames(error, move.source, paths.normalize(move.target))
            raise

    async def send(source: Entry, if_match: FileRevision | None) -> Entry:
        target = move.target
        if source.type == "file":
            target = paths.into_directory(target, source.name)
        resolved = move.model_copy(update={"target": target, "if_match": if_match})
        return await client._fetch_json(json_request("POST", route, resolved, timeout, headers=headers), Entry)

    source = await find_source()
    if move.if_match is not None:
        return await send(source, move.if_match)
    for _ in range(_ATTEMPTS_MAX - 1):
        try:
            return await send(source, source.revision)
        except PreconditionFailed as error:
            if error.outcome != "not_applied":
                raise
        earlier = source
        source = await find_source()
        if earlier.type == source.type == "file":
            # A file that is being written would fail every attempt. Should a directory replace it now, that also goes
            # into the target, so the target still cannot become a file.
            return await send(source, None)
    return await send(source, source.revision)
