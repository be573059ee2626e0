"""The mount's client: ``AsyncClient`` plus the requests that only mounts send."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import aclosing
from dataclasses import replace
from functools import cached_property
from typing import Final, NamedTuple, TypeAlias

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.api.leases import HeldLease
from raftfs.client.api.staging import ContentStager
from raftfs.client.http import encoding, responses
from raftfs.client.http.body import FixedBody
from raftfs.client.http.download import open_download
from raftfs.client.http.multiplexed_transport import LinkedTransport
from raftfs.client.http.request import Request, change
from raftfs.client.http.responses import read_answer
from raftfs.client.http.transport import Transport
from raftfs.errors import Conflict, DeadlineExceeded, RaftfsError, Unavailable, UnknownOutcome
from raftfs.models import (
    DelegatedLock,
    DelegationEntry,
    DelegationList,
    DelegationRequest,
    DelegationReturn,
    Entry,
    EntryList,
    LockEntry,
    LockList,
    LockRequest,
    WatchEvent,
)
from raftfs.models.transactions import AppendOperation, MetadataOperation, TransactionRequest, TransactionResult
from raftfs.mount.lock_table import Lock, Target
from raftfs.net.tokens import make_key
from raftfs.outgoing.sessions import Answer

Changes: TypeAlias = dict[str, str | None]
"""Key -> new value, or None to remove the key."""


_REVISION: Final = "Raftfs-Revision"

LATER: Final = (Unavailable, DeadlineExceeded, UnknownOutcome)
"""Errors after which the same request may succeed later. All other errors are caused by the request itself."""


def with_changes(metadata: Mapping[str, str], changes: Changes) -> dict[str, str]:
    merged: Mapping[str, str | None] = {**metadata, **changes}
    return {name: value for name, value in merged.items() if value is not None}


class Seen(NamedTuple):
    """An entry as the store had it at ``revision``, from a request that was sent at ``sent_s`` (event loop time)."""

    entry: Entry
    revision: int
    asked_s: float = float("-inf")


class Appending(NamedTuple):
    """An idempotent request that appends ``size`` bytes to a file and applies ``changes`` to its metadata."""

    request: Request
    size: int
    changes: Changes


class Store(AsyncClient):
    """A client whose results include the store's revision."""

    past: int | None = None
    """The revision that a point-in-time mount reads; None for the current state."""

    @cached_property
    def _transport(self) -> Transport:
        return LinkedTransport(self.options)  # a program is blocked on each request, so latency matters most

    @cached_property
    def _downloads(self) -> Transport:
        return Transport(self.options)  # spreads the long reads of all mounts over the members

    async def close(self) -> None:
        await self._downloads.aclose()
        await super().close()

    async def read_entry(self, path: str, *, is_directory: bool = False) -> Seen:
        """Return the entry at a normalized path, or raise NotFound. A correct ``is_directory`` hint saves a request."""
        asked_s = asyncio.get_running_loop().time()

        async def consume(response: Answer) -> Seen:
            url = str(response.url)
            revision = responses.number_of(response.headers, _REVISION, url) if self.past is None else self.past
            return Seen(responses.entry_of(path, response.headers, url), revision, asked_s)

        query = encoding.read_query("linearizable", None, self.past)
        return await self._head(path, consume, is_directory=is_directory, query=query)

    async def read_small(self, path: str) -> tuple[Seen, bytes] | None:
        """Return the current entry and data of a small file. Return None if there is no small file at the path, or if
        the store rejects the request for a reason that ``read_entry`` will report."""
        asked_s = asyncio.get_running_loop().time()

        async def consume(response: Answer) -> tuple[Seen, bytes] | None:
            url = str(response.url)
            entry = responses.entry_of(path, response.headers, url)
            if entry.size > limits.INLINE_BYTES_MAX or len(data := await read_answer(response)) != entry.size:
                return None
            return Seen(entry, responses.number_of(response.headers, _REVISION, url), asked_s), data

        if self.past is not None:
            return None
        try:
            return await self._transport.send(Request("GET", encoding.file_target(path)), consume)
        except LATER:
            raise
        except RaftfsError:
            return None

    async def read_names(self, path: str, limit: int, cursor: str | None = None) -> EntryList:
        return await self.list_page(path, limit=limit, cursor=cursor, revision=self.past)

    async def read_version(self, seen: Seen, start: int, stop: int) -> bytes:
        """Read a range of the observed version, whatever is at its path now. Raise Pruned if the store no longer has
        that version, and Conflict if the path had a different one at that revision."""
        query = {"revision": str(seen.revision)}
        download = await open_download(self._downloads, seen.entry.path, query, None, start, stop)
        async with aclosing(download):
            if download.pinned.etag != f'"r{seen.entry.revision}"':
                raise Conflict(f"{seen.entry.path} had a different version at revision {seen.revision}")
            return b"".join([piece async for piece in download.chunks()])

    async def send_ahead(self, path: str, data: bytes | bytearray) -> str:
        """Upload data for the file at ``path``, and return the upload's name. The data must not change meanwhile."""
        stager = ContentStager(self._transport)
        name = await stager.send(path, FixedBody(data))
        await stager.finish()
        return name

    async def prepare_append(
        self, path: str, revision: int, data: bytes, changes: Changes, lease: HeldLease | None
    ) -> Appending:
        """Prepare a request for ``send_append``, conditional on the file's ``revision``. Large data is uploaded now."""
        if len(data) <= limits.INLINE_BYTES_MAX:
            new = AppendOperation(path=path, data=data, if_match=revision, create=False)
        else:
            upload = await self.send_ahead(path, data)
            new = AppendOperation(path=path, upload=upload, size=len(data), if_match=revision, create=False)
        described = MetadataOperation(path=path, metadata=changes)
        asked = TransactionRequest(operations=[new, described])
        headers = {"Idempotency-Key": make_key()} | encoding.precondition(None, lease=lease)
        return Appending(change("POST", "/v1/transactions", asked, None, headers=headers), len(data), changes)

    async def transact(self, asked: Appending) -> TransactionResult:
        """Send or resend a request from ``prepare_append``."""
        return await self._json(asked.request, TransactionResult)

    async def lock(self, target: Target, lease: HeldLease, asked: Lock) -> int | None:
        """Lock or unlock a byte range. Return the store's revision, or None if the server is too old to report it.
        Raise LeaseHeld if another owner has a conflicting lock, or LeaseLost."""
        lease.check()
        return await self._post("/v1/locks", LockRequest(
            **target._asdict(), type=asked.kind, lease=lease.name, token=lease.token, owner=asked.owner,
            start=asked.start, stop=asked.stop,
        ))  # fmt: skip

    async def delegate(self, target: Target, lease: HeldLease, number: int) -> int | None:
        """Request the delegation of a file's locks under an unused ``number``. Return and raise like ``lock``."""
        asked = DelegationRequest(**target._asdict(), lease=lease.name, token=lease.token, number=number)
        return await self._post("/v1/delegations", asked)

    async def give_back(self, target: Target, lease: HeldLease, number: int, locks: list[Lock] | None) -> None:
        """End a delegation if it still exists, or raise LeaseLost. ``locks``: all of the lease's locks on the file from
        now on; None retains those that the store knows."""
        decided = None if locks is None else [
            DelegatedLock(type="write" if kind == "write" else "read", owner=owner, start=start, stop=stop)
            for owner, kind, start, stop in locks
        ]  # fmt: skip
        asked = DelegationReturn(**target._asdict(), lease=lease.name, token=lease.token, number=number, locks=decided)
        await self._post("/v1/delegations/return", asked)

    async def delegations(self, lease: HeldLease) -> list[DelegationEntry]:
        request = Request("GET", "/v1/delegations", query={"lease": lease.name, "token": str(lease.token)})
        return (await self._json(request, DelegationList)).delegations

    async def _post(self, target: str, asked: LockRequest | DelegationRequest) -> int | None:
        """POST a request whose response has no body, and return the store's revision if the response has it."""

        async def consume(response: Answer) -> int | None:
            await read_answer(response)
            is_told = _REVISION in response.headers
            return responses.number_of(response.headers, _REVISION, str(response.url)) if is_told else None

        return await self._transport.send(
            replace(change("POST", target, asked, None), expect=frozenset({204})), consume
        )

    async def locks(self, target: Target) -> list[LockEntry]:
        query = {name: str(value) for name, value in target._asdict().items() if value is not None}
        return (await self._json(Request("GET", "/v1/locks", query=query), LockList)).locks

    async def changes(self, path: str, since: int) -> AsyncIterator[tuple[int, list[WatchEvent]]]:
        """Yield (revision, events) like ``watch``, including revisions at which nothing below ``path`` changed. On a
        point-in-time mount, block forever."""
        if self.past is not None:
            await asyncio.Event().wait()
        async with aclosing(self._watch_revisions(path, since, progress=True)) as told:
            async for each in told:
                yield each
