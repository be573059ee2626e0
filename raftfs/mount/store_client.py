"""Requests that only mounts send, in addition to those of every client."""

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
"""Changes of metadata: name -> new value, or None to remove it."""


_REVISION: Final = "Raftfs-Revision"

LATER: Final = (Unavailable, DeadlineExceeded, UnknownOutcome)
"""Errors after which the same request may succeed later. All others are about the request itself."""


def with_changes(metadata: Mapping[str, str], changes: Changes) -> dict[str, str]:
    """Return the metadata after these changes."""
    merged: Mapping[str, str | None] = {**metadata, **changes}
    return {name: value for name, value in merged.items() if value is not None}


class Seen(NamedTuple):
    """An entry as the store had it at ``revision``. The question for it was sent at ``asked_s`` (time of the event
    loop)."""

    entry: Entry
    revision: int
    asked_s: float = float("-inf")


class Appending(NamedTuple):
    """A request that adds ``size`` bytes to the end of a file and makes ``changes`` to its metadata. It can be sent
    several times and is done once."""

    request: Request
    size: int
    changes: Changes


class Store(AsyncClient):
    """A client whose answers include the revision that the store had."""

    past: int | None = None
    """the revision at which it shows the store; None: as the store is now"""

    @cached_property
    def _transport(self) -> Transport:
        return LinkedTransport(self.options)  # a program waits for each request, so it takes the shortest way

    @cached_property
    def _downloads(self) -> Transport:
        return Transport(self.options)  # long reads of all mounts are spread over the members

    async def close(self) -> None:
        await self._downloads.aclose()
        await super().close()

    async def read_entry(self, path: str, *, is_directory: bool = False) -> Seen:
        """Return the entry at a normal path. Raises NotFound. ``is_directory``: the type that is expected; a right
        guess saves a request."""
        asked_s = asyncio.get_running_loop().time()

        async def consume(response: Answer) -> Seen:
            url = str(response.url)
            revision = responses.number_of(response.headers, _REVISION, url) if self.past is None else self.past
            return Seen(responses.entry_of(path, response.headers, url), revision, asked_s)

        query = encoding.read_query("linearizable", None, self.past)
        return await self._head(path, consume, is_directory=is_directory, query=query)

    async def read_small(self, path: str) -> tuple[Seen, bytes] | None:
        """Return the present entry and the bytes of a small file. None if no small file is there, or if the store
        refuses for a reason that ``read_entry`` will find."""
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
        """Return a page of a directory."""
        return await self.list_page(path, limit=limit, cursor=cursor, revision=self.past)

    async def read_version(self, seen: Seen, start: int, stop: int) -> bytes:
        """Return bytes of the version that was seen, whatever the store has at its path now. Raises Pruned if that
        version is not kept, and Conflict if the path had another one at that revision."""
        query = {"revision": str(seen.revision)}
        download = await open_download(self._downloads, seen.entry.path, query, None, start, stop)
        async with aclosing(download):
            if download.pinned.etag != f'"r{seen.entry.revision}"':
                raise Conflict(f"{seen.entry.path} had a different version at revision {seen.revision}")
            return b"".join([piece async for piece in download.chunks()])

    async def send_ahead(self, path: str, data: bytes | bytearray) -> str:
        """Upload bytes that will become a part of the file at this path, and return the upload's name. The caller must
        not change them meanwhile."""
        stager = ContentStager(self._transport)
        name = await stager.send(path, FixedBody(data))
        await stager.finish()
        return name

    async def prepare_append(
        self, path: str, revision: int, data: bytes, changes: Changes, lease: HeldLease | None
    ) -> Appending:
        """Prepare a request for ``transact``; long data are uploaded now. ``revision``: the file must still have it."""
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
        """Send a request that ``prepare_append`` has prepared, for the first time or again."""
        return await self._json(asked.request, TransactionResult)

    async def lock(self, target: Target, lease: HeldLease, asked: Lock) -> int | None:
        """Lock bytes of a file, or unlock them. Returns the revision that the store had then; None if it is too old to
        tell. Raises LeaseHeld if another owner has a lock there, and LeaseLost."""
        lease.check()
        return await self._post("/v1/locks", LockRequest(
            **target._asdict(), type=asked.kind, lease=lease.name, token=lease.token, owner=asked.owner,
            start=asked.start, stop=asked.stop,
        ))  # fmt: skip

    async def delegate(self, target: Target, lease: HeldLease, number: int) -> int | None:
        """Get the delegation of a file's locks; returns and raises as ``lock``. ``number``: a new one."""
        asked = DelegationRequest(**target._asdict(), lease=lease.name, token=lease.token, number=number)
        return await self._post("/v1/delegations", asked)

    async def give_back(self, target: Target, lease: HeldLease, number: int, locks: list[Lock] | None) -> None:
        """End a delegation, if the store has it. ``locks``: all that the lease has on the file from then on; None:
        those that the store knows. Raises LeaseLost."""
        decided = None if locks is None else [
            DelegatedLock(type="write" if kind == "write" else "read", owner=owner, start=start, stop=stop)
            for owner, kind, start, stop in locks
        ]  # fmt: skip
        asked = DelegationReturn(**target._asdict(), lease=lease.name, token=lease.token, number=number, locks=decided)
        await self._post("/v1/delegations/return", asked)

    async def delegations(self, lease: HeldLease) -> list[DelegationEntry]:
        """Return the delegations of a lease."""
        request = Request("GET", "/v1/delegations", query={"lease": lease.name, "token": str(lease.token)})
        return (await self._json(request, DelegationList)).delegations

    async def _post(self, target: str, asked: LockRequest | DelegationRequest) -> int | None:
        """Send a change whose answer has no body, and return the store's revision if it tells it."""

        async def consume(response: Answer) -> int | None:
            await read_answer(response)
            is_told = _REVISION in response.headers
            return responses.number_of(response.headers, _REVISION, str(response.url)) if is_told else None

        return await self._transport.send(
            replace(change("POST", target, asked, None), expect=frozenset({204})), consume
        )

    async def locks(self, target: Target) -> list[LockEntry]:
        """Return all locks on a file."""
        query = {name: str(value) for name, value in target._asdict().items() if value is not None}
        return (await self._json(Request("GET", "/v1/locks", query=query), LockList)).locks

    async def changes(self, path: str, since: int) -> AsyncIterator[tuple[int, list[WatchEvent]]]:
        """Yield (revision, events) as ``watch`` does, and the new revision also when nothing below ``path`` has
        changed. The past does not change."""
        if self.past is not None:
            await asyncio.Event().wait()
        async with aclosing(self._watch_revisions(path, since, progress=True)) as told:
            async for each in told:
                yield each
