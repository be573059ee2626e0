"""The mount's client: ``AsyncClient`` plus the requests that only mounts send."""

import asyncio
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import aclosing, asynccontextmanager
from dataclasses import replace
from functools import cached_property
from typing import Final, NamedTuple, TypeAlias

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.api.compose import Held, Slice, to_file_part
from raftfs.client.api.leases import HeldLease
from raftfs.client.api.staging import ContentStager, copy_to_upload
from raftfs.client.http import encoding, responses
from raftfs.client.http.body import BufferBody
from raftfs.client.http.channel import Profile
from raftfs.client.http.download import Download, open_download_with_entry
from raftfs.client.http.pending_request import PendingRequest
from raftfs.client.http.request import Request, json_request
from raftfs.client.http.responses import read_response
from raftfs.client.http.transport import Transport
from raftfs.client.http.uploading.private_uploads import PrivateUploads
from raftfs.common import paths
from raftfs.common.disk.file_attributes import MOUNT_MARK
from raftfs.common.net.tokens import make_key
from raftfs.common.outgoing.sessions import NodeResponse
from raftfs.common.protocol.headers import ANCESTORS_REVISION, LOOKUP, NAMES_REVISION, PARENT_INODE
from raftfs.common.protocol.multiplexing_protocol import FramedResponse
from raftfs.common.protocol.upload_names import Owner
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import (
    BadAnswer,
    ChunkUnavailable,
    Conflict,
    DeadlineExceeded,
    NotADirectory,
    NotFound,
    RaftfsError,
    Unavailable,
    UnknownOutcome,
)
from raftfs.interfaces.mount.block_download import receive_blocks
from raftfs.interfaces.mount.lock_table import FileLockTarget, RangeLock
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

MetadataChanges: TypeAlias = dict[str, str | None]
"""Key -> new value, or None to remove the key."""


_REVISION_HEADER: Final = "Raftfs-Revision"
_NOT_FOUND: Final = 404
_LOOKUP_STATUSES: Final = frozenset({200, _NOT_FOUND})
_MULTIPLEXED_READ_BYTES_MAX: Final = 256 * 1024  # a longer response would delay the other requests on the connection
_LEADER_WAIT_S: Final = 0.1  # then the transport takes over the request, with its timeouts and retries

TRANSIENT_ERRORS: Final = (Unavailable, DeadlineExceeded, UnknownOutcome)
"""Errors after which the same request may succeed later. All other errors are caused by the request itself."""


def may_have_been_applied(error: RaftfsError) -> bool:
    """Return True unless the write was certainly rejected. An invalid response, such as a proxy's, does not tell."""
    return error.outcome != "not_applied" and isinstance(error, (*TRANSIENT_ERRORS, BadAnswer))


def new_mark() -> dict[str, str]:
    """Return the metadata with a new ``MOUNT_MARK``."""
    return {MOUNT_MARK: str(secrets.randbits(52))}


def apply_metadata_changes(metadata: Mapping[str, str], changes: MetadataChanges) -> dict[str, str]:
    merged: Mapping[str, str | None] = {**metadata, **changes}
    return {name: value for name, value in merged.items() if value is not None}


class EntryAtRevision(NamedTuple):
    """An entry as the store had it at ``revision``, from a request that was sent at ``sent_s`` and answered at
    ``received_s`` (event loop time). ``ancestors_revision``: the ``ANCESTORS_REVISION``, if it was reported."""

    entry: Entry
    revision: StoreRevision
    sent_s: float = float("-inf")
    received_s: float = float("-inf")
    ancestors_revision: StoreRevision | None = None

    @classmethod
    def after_write(cls, entry: Entry) -> EntryAtRevision:
        """For the response to a write that created a version. Only then is the entry's revision a time at which it had
        this path."""
        return cls(entry, StoreRevision(entry.revision))


class LookupResult(NamedTuple):
    """The entry at a path, or None. The other fields are None if the server has not reported them: the store's
    revision, the inode at the parent's path, for a directory, the revision of its last change of names, and the
    ``ANCESTORS_REVISION``."""

    observed: EntryAtRevision | None
    revision: StoreRevision | None = None
    parent_inode: int | None = None
    names_revision: StoreRevision | None = None
    ancestors_revision: StoreRevision | None = None


class PreparedAppend(NamedTuple):
    """An idempotent request that appends ``size`` bytes to a file and applies ``changes`` to its metadata."""

    request: Request
    size: int
    changes: MetadataChanges
    upload: str | None


def _parse_ancestors_revision(response: NodeResponse) -> StoreRevision | None:
    if ANCESTORS_REVISION not in response.headers:
        return None
    return StoreRevision(responses.parse_int_header(response.headers, ANCESTORS_REVISION, str(response.url)))


def _request_without_response_body(target: str, body: LockRequest | DelegationRequest) -> Request:
    return replace(json_request("POST", target, body, None), ok_statuses=frozenset({204}))


def _observe(entry: Entry, revision: StoreRevision, sent_s: float, response: NodeResponse) -> EntryAtRevision:
    received_s = asyncio.get_running_loop().time()
    return EntryAtRevision(entry, revision, sent_s, received_s, _parse_ancestors_revision(response))


@asynccontextmanager
async def _download_version(
    transport: Transport, observed: EntryAtRevision, start: int, stop: int, pending: PendingRequest | None = None
) -> AsyncIterator[Download]:
    path, query, byte_range = observed.entry.path, {"revision": str(observed.revision)}, f"bytes={start}-{stop - 1}"
    _, download = await open_download_with_entry(transport, path, query, byte_range, pending)
    async with aclosing(download):
        if download.pinned.etag != f'"r{observed.entry.revision}"':
            raise Conflict(f"{path} had a different version at revision {observed.revision}")
        if (download.start, download.stop) != (start, stop):
            raise BadAnswer(f"the response for {path} has a different byte range than requested")
        yield download


class MountClient(AsyncClient):
    """A client whose results include the store's revision."""

    pinned_revision: StoreRevision | None = None
    """The revision that a point-in-time mount reads; None for the current state."""

    # A program is blocked on each request, so latency matters most.
    _channel_profile = Profile(leader_reads=True, always_multiplexes=True, is_unattended=True)

    @cached_property
    def _download_transport(self) -> Transport:
        return self._transport.for_bulk_reads()

    async def read_entry(self, path: str, *, is_directory: bool = False) -> EntryAtRevision:
        """Return the entry at a normalized path, or raise NotFound. A correct ``is_directory`` hint saves a request."""
        sent_s = asyncio.get_running_loop().time()

        async def consume(response: NodeResponse) -> EntryAtRevision:
            url = str(response.url)
            revision = self.pinned_revision
            if revision is None:
                revision = responses.parse_store_revision(response.headers, url)
            return _observe(responses.parse_entry(path, response.headers, url), revision, sent_s, response)

        query = encoding.read_query_params("linearizable", None, self.pinned_revision)
        return await self._send_head(path, consume, is_directory=is_directory, query=query, headers={LOOKUP: "true"})

    async def look_up(self, path: str) -> LookupResult:
        """Return whatever is at a normalized path, together with the facts that spare a mount further requests."""
        sent_s = asyncio.get_running_loop().time()

        async def consume(response: NodeResponse) -> LookupResult:
            headers, url = response.headers, str(response.url)
            if response.status == _NOT_FOUND and _REVISION_HEADER not in headers:
                raise responses.parse_error(response.status, headers, b"", response.url.human_repr())
            revision = responses.parse_store_revision(headers, url)
            observed = parent_inode = names_revision = None
            if response.status != _NOT_FOUND:
                observed = _observe(responses.parse_entry(path, headers, url), revision, sent_s, response)
            if PARENT_INODE in headers:
                parent_inode = responses.parse_int_header(headers, PARENT_INODE, url)
            if NAMES_REVISION in headers:
                names_revision = StoreRevision(responses.parse_int_header(headers, NAMES_REVISION, url))
            return LookupResult(observed, revision, parent_inode, names_revision, _parse_ancestors_revision(response))

        try:
            if self.pinned_revision is None and path != paths.ROOT:
                target = encoding.file_url_path(path)
                request = Request("HEAD", target, headers={LOOKUP: "true"}, ok_statuses=_LOOKUP_STATUSES)
                return await self._transport.send(request, consume)
            entry = await self.read_entry(path, is_directory=path == paths.ROOT)
        except NotFound, NotADirectory:
            return LookupResult(None, self.pinned_revision)
        return LookupResult(entry, entry.revision)

    async def read_small_file(self, path: str) -> tuple[EntryAtRevision, bytes] | None:
        """Return the current entry and data of a small file. Return None if there is no small file at the path, or if
        the store rejects the request for a reason that ``read_entry`` will report."""
        sent_s = asyncio.get_running_loop().time()

        async def consume(response: NodeResponse) -> tuple[EntryAtRevision, bytes] | None:
            url = str(response.url)
            entry = responses.parse_entry(path, response.headers, url)
            if (
                entry.size > limits.MOUNT_SMALL_FILE_BYTES_MAX
                or len(data := await read_response(response)) != entry.size
            ):
                return None
            revision = responses.parse_store_revision(response.headers, url)
            return _observe(entry, revision, sent_s, response), data

        if self.pinned_revision is not None:
            return None
        try:
            request = Request("GET", encoding.file_url_path(path), headers={LOOKUP: "true"})
            return await self._transport.send(request, consume)
        except ChunkUnavailable:  # only reading the file has to fail
            return None
        except TRANSIENT_ERRORS:
            raise
        except RaftfsError:
            return None

    async def read_directory_page(self, path: str, limit: int, cursor: str | None = None) -> EntryList:
        return await self.list_page(path, limit=limit, cursor=cursor, revision=self.pinned_revision)

    async def read_version(self, observed: EntryAtRevision, start: int, stop: int) -> bytes:
        """Read a range of the observed version, whatever is at its path now. Raise Pruned if the store no longer has
        that version, and Conflict if the path had a different one at that revision."""
        transport, pending = self._download_transport, None
        if stop - start <= _MULTIPLEXED_READ_BYTES_MAX:
            transport, (pending, response) = self._transport, await self._request_from_leader(observed, start, stop)
            if isinstance(response, FramedResponse) and (entry := response.entry) is not None:
                received = entry.revision, entry.start, len(response.body)
                if received == (observed.entry.revision, start, stop - start):
                    return response.body
        async with _download_version(transport, observed, start, stop, pending) as download:
            return b"".join([piece async for piece in download.chunks()])

    async def read_blocks(
        self, observed: EntryAtRevision, start: int, stop: int, block_bytes: int
    ) -> AsyncGenerator[memoryview]:
        """Like ``read_version``, but yield the range in blocks as they arrive. Use ``aclosing`` to stop early."""
        async with (
            _download_version(self._download_transport, observed, start, stop) as download,
            aclosing(receive_blocks(download, block_bytes)) as blocks,
        ):
            async for block in blocks:
                yield block

    async def _request_from_leader(
        self, observed: EntryAtRevision, start: int, stop: int
    ) -> tuple[PendingRequest | None, FramedResponse | Exception | None]:
        """Request a range on the multiplexed connection to the leader, if any, and wait briefly for the result.

        The data at a revision never changes, so this needs no read barrier. Retries use one, because they may reach a
        follower that has not applied that revision yet.
        """
        loop = asyncio.get_running_loop()
        result: asyncio.Future[FramedResponse | Exception | None] = loop.create_future()

        def deliver(response: FramedResponse | Exception | None) -> None:
            if not result.done():
                result.set_result(response)

        target = f"{encoding.file_url_path(observed.entry.path)}?revision={observed.revision}&consistency=bounded"
        if (pending := self._transport.start_read("GET", target, f"bytes={start}-{stop - 1}", deliver)) is None:
            return None, None
        timer = loop.call_later(_LEADER_WAIT_S, deliver, None)
        try:
            return pending, await result
        finally:
            timer.cancel()

    def new_upload_group(self) -> PrivateUploads:
        return PrivateUploads(self._transport, Owner.make(limits.MOUNT_UPLOAD_IDLE_S))

    async def upload_part(self, path: str, data: bytes | bytearray, group: PrivateUploads) -> str:
        """Upload data for the file at ``path``, add the upload to ``group``, and return its name. The data must not
        change meanwhile."""
        async with ContentStager(self._transport, group.owner) as stager:
            name = await stager.send(path, BufferBody(data))
            await stager.flush_last_batch()
        return group.add(name)

    async def hold_slice(self, path: str, source: Slice, group: PrivateUploads) -> Held:
        """Return a part for the file at ``path`` that keeps a slice's data even if its source is deleted, and add its
        upload to ``group``."""
        async with PrivateUploads(self._transport, group.owner) as pending:
            name = pending.add()
            await copy_to_upload(self._transport, name, path, to_file_part(source))
        return Held(group.add(name))

    async def prepare_append(
        self,
        path: str,
        revision: FileRevision,
        data: bytes,
        changes: MetadataChanges,
        lease: HeldLease | None,
        group: PrivateUploads,
    ) -> PreparedAppend:
        """Prepare a request for ``send_append``, conditional on the file's ``revision``. Large data is uploaded now."""
        if len(data) <= limits.INLINE_BYTES_MAX:
            new = AppendOperation(path=path, data=data, if_match=revision, create=False)
        else:
            upload = await self.upload_part(path, data, group)
            new = AppendOperation(path=path, upload=upload, size=len(data), if_match=revision, create=False)
        set_metadata = MetadataOperation(path=path, metadata=changes)
        body = TransactionRequest(operations=[new, set_metadata])
        headers = {"Idempotency-Key": make_key()} | encoding.condition_headers(None, lease=lease)
        request = json_request("POST", "/v1/transactions", body, None, headers=headers)
        return PreparedAppend(request, len(data), changes, new.upload)

    async def send_append(self, prepared: PreparedAppend) -> TransactionResult:
        """Send or resend a request from ``prepare_append``."""
        return await self._fetch_json(prepared.request, TransactionResult)

    async def append_all(
        self,
        appends: list[AppendOperation],
        revision: FileRevision,
        changes: MetadataChanges,
        lease: HeldLease | None,
    ) -> TransactionResult:
        """Atomically apply appends to one file and ``changes`` to its metadata, if it still has ``revision``."""
        first = appends[0].model_copy(update={"if_match": revision})
        set_metadata = MetadataOperation(path=first.path, metadata=changes)
        body = TransactionRequest(operations=[first, *appends[1:], set_metadata])
        headers = encoding.condition_headers(None, lease=lease)
        request = json_request("POST", "/v1/transactions", body, None, headers=headers)
        return await self._fetch_json(request, TransactionResult)

    async def remove_entry(
        self, path: str, if_match: FileRevision | None, *, is_directory: bool, lease: HeldLease | None
    ) -> StoreRevision:
        """Delete a file or an empty directory, and return the revision of the deletion."""

        async def consume(response: NodeResponse) -> StoreRevision:
            await read_response(response)
            return responses.parse_store_revision(response.headers, str(response.url))

        target = encoding.directory_url_path(path) if is_directory else encoding.file_url_path(path)
        headers = encoding.condition_headers(if_match, lease=lease)
        return await self._transport.send(Request("DELETE", target, headers=headers, mutation=True), consume)

    async def lock(self, target: FileLockTarget, lease: HeldLease, requested: RangeLock) -> StoreRevision:
        """Lock or unlock a byte range. Return the store's revision. Raise LeaseHeld if another owner has a
        conflicting lock, or LeaseLost."""
        lease.check()
        return await self._post_and_return_revision(
            "/v1/locks",
            LockRequest(
                **target._asdict(),
                type=requested.kind,
                lease=lease.name,
                token=lease.token,
                owner=requested.owner,
                start=requested.start,
                stop=requested.stop,
            ),
        )

    async def delegate(self, target: FileLockTarget, lease: HeldLease, number: int) -> StoreRevision:
        """Request the delegation of a file's locks under an unused ``number``. Return and raise like ``lock``."""
        body = DelegationRequest(**target._asdict(), lease=lease.name, token=lease.token, number=number)
        return await self._post_and_return_revision("/v1/delegations", body)

    async def return_delegation(
        self, target: FileLockTarget, lease: HeldLease, number: int, locks: list[RangeLock] | None
    ) -> None:
        """Return a delegation to the store if it still exists. Raise LeaseLost if the lease has ended. ``locks``
        replaces the lease's locks on the file; None leaves the store's record of them unchanged."""
        decided = (
            None
            if locks is None
            else [
                DelegatedLock(type="write" if kind == "write" else "read", owner=owner, start=start, stop=stop)
                for owner, kind, start, stop in locks
            ]
        )
        body = DelegationReturn(**target._asdict(), lease=lease.name, token=lease.token, number=number, locks=decided)
        await self._transport.send(_request_without_response_body("/v1/delegations/return", body), read_response)

    async def delegations(self, lease: HeldLease) -> list[DelegationEntry]:
        request = Request("GET", "/v1/delegations", query={"lease": lease.name, "token": str(lease.token)})
        return (await self._fetch_json(request, DelegationList)).delegations

    async def _post_and_return_revision(self, target: str, body: LockRequest | DelegationRequest) -> StoreRevision:
        """POST a request whose response has no body, and return the store's revision."""

        async def consume(response: NodeResponse) -> StoreRevision:
            await read_response(response)
            return responses.parse_store_revision(response.headers, str(response.url))

        return await self._transport.send(_request_without_response_body(target, body), consume)

    async def list_locks(self, target: FileLockTarget) -> list[LockEntry]:
        query = {name: str(value) for name, value in target._asdict().items() if value is not None}
        return (await self._fetch_json(Request("GET", "/v1/locks", query=query), LockList)).locks

    async def watch_with_progress(
        self, path: str, since: StoreRevision
    ) -> AsyncIterator[tuple[StoreRevision, list[WatchEvent]]]:
        """Yield (revision, events) like ``watch``, including revisions at which nothing below ``path`` changed. On a
        point-in-time mount, block forever."""
        if self.pinned_revision is not None:
            await asyncio.Event().wait()
        async with aclosing(self._watch_with_revisions(path, since, progress=True)) as steps:
            async for each in steps:
                yield each
