"""Restores a directory entry by entry, if its history has too many names for the cluster to do it in one command.

The entries are collected in a new directory beside the target, which is then renamed. The target therefore still
changes atomically, and a failure leaves it as it was.
"""

from __future__ import annotations

import asyncio
import secrets
from contextlib import suppress
from typing import Final, Protocol

from raftfs import paths
from raftfs.client.api.files import FileOperationsMixin
from raftfs.errors import RaftfsError
from raftfs.models import Entry, UndeleteRequest
from raftfs.revisions import StoreRevision

_REQUESTS_AT_ONCE: Final = 16


class _Undelete(Protocol):
    async def __call__(self, path: str, target: str, /, *, revision: StoreRevision, timeout: float | None) -> Entry: ...


async def undelete_stepwise(
    client: FileOperationsMixin,
    undelete: _Undelete,
    request: UndeleteRequest,
    revision: StoreRevision,
    timeout: float | None,
) -> Entry:
    source = request.source
    target = request.target or source
    original = await client.stat(source, revision=revision, timeout=timeout)
    staging = paths.join(paths.split(target)[0], f"undelete-{secrets.token_hex(8)}")
    await client.mkdir(staging, parents=request.parents, timeout=timeout)
    try:
        if original.metadata:
            await client.set_metadata(staging, original.metadata, timeout=timeout)
        batch: list[Entry] = []
        async for entry in client.list(source, revision=revision, timeout=timeout):
            batch.append(entry)
            if len(batch) == _REQUESTS_AT_ONCE:
                await _undelete_all(undelete, batch, staging, revision, timeout)
                batch = []
        await _undelete_all(undelete, batch, staging, revision, timeout)
        return await client.rename(staging, target, replace=request.replace, timeout=timeout)
    except RaftfsError:
        with suppress(RaftfsError):  # the first error is the one to report
            await client.remove(staging, recursive=True, timeout=timeout)
        raise


async def _undelete_all(
    undelete: _Undelete, entries: list[Entry], directory: str, revision: StoreRevision, timeout: float | None
) -> None:
    """Wait for all requests even if one fails, so that none outlives the directory."""
    requests = [
        undelete(one.path, paths.join(directory, one.name), revision=revision, timeout=timeout) for one in entries
    ]
    for result in await asyncio.gather(*requests, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result
