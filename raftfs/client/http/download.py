"""Downloads that read a single version of a file and resume after connection failures.

The first response carries the file's ETag and the store's revision. Later requests (to resume, or for another range of
an open file) specify that revision, and a response with a different ETag is rejected, so versions are never mixed.
"""

import asyncio
import io
import re
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass, replace
from functools import partial

import aiohttp
from multidict import istr

from raftfs import limits
from raftfs.client.http import responses
from raftfs.client.http.connection_limit import ConnectionLimiter
from raftfs.client.http.download_routing import send_download
from raftfs.client.http.encoding import file_url_path
from raftfs.client.http.request import Request
from raftfs.client.http.retry import UNAVAILABLE_REASON, CallDeadline
from raftfs.client.http.transport import Transport
from raftfs.client.local.modes import stored_mode
from raftfs.client.options import check_duration
from raftfs.common import paths
from raftfs.common.backoff import Backoff
from raftfs.common.disk.file_attributes import MODE
from raftfs.common.net.buffers import new_bytes_writer
from raftfs.common.net.file_parts import LocalPart, SocketPart
from raftfs.common.outgoing.sessions import (
    RELAYED_BYTES_MIN,
    NodeResponse,
    detach_socket,
    read_next_body_bytes,
    response_url,
)
from raftfs.common.paths import StorePath
from raftfs.common.protocol.headers import LOOKUP
from raftfs.common.revisions import StoreRevision
from raftfs.errors import (
    BadAnswer,
    ChunkUnavailable,
    Conflict,
    CorruptData,
    DeadlineExceeded,
    IsADirectory,
    RangeNotSatisfiable,
    Unavailable,
)
from raftfs.models import Entry
lazy from raftfs.client.http.pending_request import PendingRequest
lazy from raftfs.client.http.read_holds import ReadHolds
lazy from raftfs.common.outgoing.body_receiver import BodyReceiver

_CONTENT_RANGE = re.compile(r"bytes (\d+)-(\d+)/(\d+)")
_PARTIAL_CONTENT = frozenset({206})
_OK_OR_PARTIAL = frozenset({200, 206})
_SILENCE_FRACTION = 1 / 3  # of a call's timeout
_UNHELD_BYTES_MAX = 1024 * 1024
_HOLD_DELAY_S = 5.0  # longer than for other readers, because only an interrupted download needs its hold
_MODE_HEADER = istr(f"Raftfs-Meta-{MODE}")


@dataclass(frozen=True, slots=True)
class PinnedVersion:
    """Identifies one version of a file, and holds the URL path and query parameters with which to request it."""

    target: str
    query: Mapping[str, str]
    size: int  # in bytes
    etag: str
    revision: StoreRevision  # the store revision at which the version is read
    mode: int | None = None  # its ``st_mode``, if it has one


class Download:
    """A download of the bytes from ``start`` to ``stop`` of one file version. Iterate once, or stop with ``aclose``.

    With ``use_permit``, a large download counts toward the client's limit on concurrent downloads. Do not set it for a
    file that a program reads at its own pace, which would keep other downloads waiting. ``timeout_s`` is that of the
    call, within which a stalled download must move to another server.
    """

    def __init__(
        self,
        transport: Transport,
        pinned: PinnedVersion,
        start: int,
        stop: int,
        response: NodeResponse | None = None,
        *,
        use_permit: bool = False,
        timeout_s: float | None = None,
    ) -> None:
        self._timeout_s = timeout_s
        self._silence_s = transport.options.attempt_s
        if timeout_s is not None:
            self._silence_s = min(self._silence_s, timeout_s * _SILENCE_FRACTION)
        self._transport = transport
        self._response = response
        self._needs_permit = use_permit and stop - start > limits.CLIENT_BLOCK_BYTES
        self._limiter: ConnectionLimiter | None = None  # set while this download holds a permit
        self.pinned = pinned
        self.start = start
        self.stop = stop
        self._position = start  # of the next byte; start <= _position <= stop

    def __repr__(self) -> str:
        return f"<Download of {self.pinned.target}, at byte {self._position}, from {self.start} to {self.stop}>"

    def waive_permit(self) -> None:
        """Undo ``use_permit``, before the first read."""
        self._needs_permit = False

    async def chunks(self) -> AsyncGenerator[bytes]:
        """Yield the data. Raises request errors, and Unavailable after too many attempts without progress."""
        failures = 0
        holds = None
        try:
            # A short response is sent at once, and even an unused hold would slow it down.
            if self._response is None or self.stop - self.start > _UNHELD_BYTES_MAX:
                holds = ReadHolds(self._transport, delay_s=_HOLD_DELAY_S)
                holds.add_url_path(self.pinned.target, self.pinned.revision)
            if self._needs_permit:
                await self._acquire_connection_permit()
            while self._position < self.stop:
                piece, reason = await self._read_piece()
                if not piece:
                    failures += 1
                    await self._back_off(failures, reason)
                    continue
                failures = 0
                self._position += len(piece)
                if self._position > self.stop:
                    raise BadAnswer(f"the response for {self.pinned.target} is longer than its headers declared")
                yield piece
        finally:
            if holds is not None:
                holds.release()
            await self.aclose()

    async def zero_copy_parts(self) -> AsyncGenerator[bytes | SocketPart]:
        """Like ``chunks``, for a server that relays the data. A large download also yields ``SocketPart`` objects,
        which the kernel can copy from socket to socket without passing the data through this process."""
        async with aclosing(self.chunks()) as pieces:
            async for piece in pieces:
                yield piece
                if (source := detach_socket(self._response, self.stop - self._position)) is None:
                    continue
                arrived, socket = source
                self._position += len(arrived)
                if arrived:
                    yield arrived
                del arrived, source  # the rest may take hours
                wait_limit = partial(asyncio.timeout, self._transport.options.attempt_s)
                requested = relayed = 0
                while requested == relayed and self._position < self.stop:
                    requested = min(limits.CLIENT_BLOCK_BYTES, self.stop - self._position)
                    part = SocketPart(socket, requested, wait_limit)
                    yield part
                    relayed = len(part)
                    self._position += relayed
                    self._record_activity()
                self._disconnect()

    async def read_all(self) -> bytes:
        if (data := self._take_if_complete()) is not None:
            return data
        with new_bytes_writer(self.stop - self.start) as result:
            async with aclosing(self.chunks()) as pieces:
                async for piece in pieces:
                    result.write(piece)
                    if self.stop - self._position >= RELAYED_BYTES_MIN:
                        await self._receive_directly(result)
            return result.getvalue()

    async def _receive_directly(self, result: io.BytesIO) -> None:
        """Receive the rest of the response without copies, if its connection allows that."""
        assert self._response is not None
        with result.getbuffer() as whole, whole[result.tell() :] as rest:
            receiver = BodyReceiver(rest, self._record_activity)
            try:
                if not await receiver.receive(self._response, self._silence_s):
                    return
            except TimeoutError:
                self._silence_s = self._transport.options.attempt_s  # the cluster may only be slow
        result.seek(receiver.received, io.SEEK_CUR)
        self._position += receiver.received
        self._disconnect()

    def as_bytes_or_stream(self, *, takes_sockets: bool) -> bytes | AsyncGenerator[bytes | LocalPart | SocketPart]:
        """Return the data as the body of a server's response: as bytes if all of it has arrived, otherwise as an
        iterator. ``takes_sockets``: allow ``SocketPart`` items, as in ``zero_copy_parts``."""
        if (data := self._take_if_complete()) is not None:
            return data
        return self.zero_copy_parts() if takes_sockets else self.chunks()

    def _take_if_complete(self) -> bytes | None:
        """Return all of the data if it arrived in one frame."""
        response, size = self._response, self.stop - self.start
        if response is None or isinstance(response, aiohttp.ClientResponse) or len(response.body) != size:
            return None
        self._response, self._position = None, self.stop
        return response.body

    def _record_activity(self) -> None:
        """Record progress on the connection limiter, which extends the deadlines of the downloads waiting there."""
        if self._limiter is not None:
            self._limiter.last_activity_s = asyncio.get_running_loop().time()

    async def _acquire_connection_permit(self) -> None:
        limiter = self._transport.limiter("download")
        if limiter.is_exhausted:
            self._disconnect()  # the server would close a connection that is not being read
        now_s = asyncio.get_running_loop().time()
        await limiter.acquire(CallDeadline(total_s=None, idle_s=self._transport.options.deadline_s, now_s=now_s))
        self._limiter = limiter

    async def _read_piece(self) -> tuple[bytes, str]:
        """Return the next piece, or ``b""`` and the reason for the failure; the next call then sends a new request."""
        if self._response is None:
            self._response = await self._request_remaining_bytes(self._position)
        try:
            async with asyncio.timeout(self._silence_s):
                piece = await read_next_body_bytes(self._response)
            reason = "the response body was truncated"
        except TimeoutError:
            piece, reason = b"", "timed out waiting for data"
            self._silence_s = self._transport.options.attempt_s  # the cluster may only be slow
        except (aiohttp.ClientError, OSError) as error:
            piece, reason = b"", str(error)
        if not piece:
            self._disconnect()
        else:
            self._record_activity()
        return piece, reason

    @staticmethod
    async def _back_off(failures: int, reason: str) -> None:
        """Sleep with exponential backoff. Raises Unavailable after too many consecutive attempts without progress."""
        if failures > limits.CLIENT_RESUMES_WITHOUT_PROGRESS_MAX:
            raise Unavailable(f"the download was interrupted {failures} times without making progress: {reason}")
        if failures > 1:
            backoff = Backoff(limits.CLIENT_RETRY_DELAY_S_MIN, limits.CLIENT_RETRY_DELAY_S_MAX)
            await asyncio.sleep(backoff.delay_at(failures))

    async def _request_remaining_bytes(self, position: int) -> NodeResponse:
        pinned = self.pinned

        async def check(response: NodeResponse) -> NodeResponse:
            url = response_url(response)
            etag = responses.parse_etag(response.headers, url)
            if etag != pinned.etag:
                raise Conflict(f"the file changed during the download: its ETag was {pinned.etag} and is now {etag}")
            if _parse_content_range(response.headers, url) != (position, self.stop, pinned.size):
                raise BadAnswer(f"{url} returned a different byte range than requested")
            return response

        query = {**pinned.query, "revision": str(pinned.revision)}
        headers = {"Range": f"bytes={position}-{self.stop - 1}"}
        request = Request(
            "GET", pinned.target, _PARTIAL_CONTENT, query=query, headers=headers, timeout_s=self._timeout_s
        )
        return await send_download(self._transport, request, check)

    async def aclose(self) -> None:
        self._disconnect()
        limiter, self._limiter = self._limiter, None
        if limiter is not None:
            limiter.release()

    def _disconnect(self) -> None:
        """Close the connection, unless its response was read completely."""
        response, self._response = self._response, None
        if response is not None:
            response.close()


async def pin_file_version(
    transport: Transport, path: StorePath, query: Mapping[str, str], timeout_s: float | None
) -> tuple[PinnedVersion, Entry]:
    """Return the current version of a file, or the one that ``query`` selects, and its entry. Raises IsADirectory."""
    target = file_url_path(path)

    async def consume(response: NodeResponse) -> tuple[PinnedVersion, Entry]:
        if response.headers.get("Raftfs-Type") == "directory":
            raise IsADirectory(f"{paths.normalize(path)} is a directory")
        url = response_url(response)
        size = responses.parse_int_header(response.headers, "Content-Length", url)
        pinned = _version_from_headers(target, query, size, response.headers, url)
        return pinned, responses.parse_entry(paths.normalize(path), response.headers, url)

    with responses.explaining_ambiguity(paths.normalize(path), query):
        return await transport.send(Request("HEAD", target, query=query, timeout_s=timeout_s), consume)


async def pin_with_first_bytes(
    transport: Transport,
    path: StorePath,
    query: Mapping[str, str],
    timeout_s: float | None,
    start: int,
    stop: int | None,
) -> tuple[PinnedVersion, Entry, bytes]:
    """Like ``pin_file_version``, and also return the first bytes of a range, so that a small file takes one request."""
    end = start + limits.FRAMED_BODY_BYTES_MIN
    if stop is not None:
        end = min(end, stop)
    # HTTP cannot express an empty range. Unreadable data is reported by the read that needs it.
    with suppress(RangeNotSatisfiable, ChunkUnavailable, CorruptData):
        if start < end:
            async with enforce_call_timeout(timeout_s):
                entry, download = await open_download_with_entry(
                    transport,
                    paths.normalize(path),
                    query,
                    f"bytes={start}-{end - 1}",
                    is_lookup=start == 0,
                    timeout_s=timeout_s,
                )
                async with aclosing(download):
                    if (download.start, download.stop) != (start, min(end, download.pinned.size)):
                        raise BadAnswer(f"the response for {path} has a different byte range than requested")
                    return download.pinned, entry, await download.read_all()
    pinned, entry = await pin_file_version(transport, path, query, timeout_s)
    return pinned, entry, b""


async def open_download(
    transport: Transport,
    path: StorePath,
    query: Mapping[str, str],
    timeout_s: float | None,
    start: int = 0,
    stop: int | None = None,
) -> Download:
    """Request a file and pin its version. As in a slice, ``stop`` may be beyond the end of the file."""
    request = Request("GET", file_url_path(path), query=query, timeout_s=timeout_s)
    if start > 0 or stop is not None:
        headers = {"Range": f"bytes={start}-{'' if stop is None else stop - 1}"}
        request = replace(request, ok_statuses=_PARTIAL_CONTENT, headers=headers)

    async def consume(response: NodeResponse) -> Download:
        download = _download_from_response(transport, request, response, response_url(response))
        size = download.pinned.size
        if (download.start, download.stop) != (start, size if stop is None else min(stop, size)):
            raise BadAnswer(f"{response.url} returned a different byte range than requested")
        return download

    return await transport.send(request, consume)


async def open_download_with_entry(
    transport: Transport,
    path: str,
    query: Mapping[str, str],
    byte_range: str | None,
    pending: PendingRequest | None = None,
    *,
    if_range: str | None = None,
    is_lookup: bool = False,
    timeout_s: float | None = None,
) -> tuple[Entry, Download]:
    """Request a file, and return its entry and a download.
    ``byte_range``: a Range header with a single range. ``pending``: see ``Request.pending``.
    ``if_range``: download the whole file unless it has this ETag. ``is_lookup``: see ``headers.LOOKUP``."""
    headers = {} if byte_range is None else {"Range": byte_range}
    if if_range is not None:
        headers["If-Range"] = if_range
    if is_lookup:
        headers[LOOKUP] = "true"
    request = Request(
        "GET", file_url_path(path), _OK_OR_PARTIAL, query=query, headers=headers, pending=pending, timeout_s=timeout_s
    )

    async def consume(response: NodeResponse) -> tuple[Entry, Download]:
        url = response_url(response)
        download = _download_from_response(transport, request, response, url)
        entry = responses.parse_entry(path, response.headers, url, download.pinned.size)
        if "version_id" in query:  # resume by revision, because the ID null can come to name other data
            entry = responses.parse_version(entry, response.headers, url)
            download.pinned = replace(download.pinned, query={}, revision=entry.at)
        return entry, download

    return await send_download(transport, request, consume)


def _download_from_response(transport: Transport, request: Request, response: NodeResponse, url: str) -> Download:
    if response.status in _PARTIAL_CONTENT:
        start, stop, size = _parse_content_range(response.headers, url)
    else:
        start, stop = 0, responses.parse_int_header(response.headers, "Content-Length", url)
        size = stop
    pinned = _version_from_headers(request.target, request.query, size, response.headers, url)
    return Download(transport, pinned, start, stop, response, use_permit=True, timeout_s=request.timeout_s)


def _version_from_headers(
    target: str, query: Mapping[str, str], size: int, headers: Mapping[str, str], url: str
) -> PinnedVersion:
    """Return the version that a response describes, pinned at the revision in ``query``, or else in the headers."""
    revision = (
        StoreRevision(int(query["revision"])) if "revision" in query else responses.parse_store_revision(headers, url)
    )
    mode = stored_mode({MODE: headers.get(_MODE_HEADER, "")}, headers.get("Content-Type"))
    # A later rename must not make the revision of a running download ambiguous. Its ETag identifies the version.
    query = {name: value for name, value in query.items() if name != "unambiguous"}
    return PinnedVersion(target, query, size, responses.parse_etag(headers, url), revision, mode)


def _parse_content_range(headers: Mapping[str, str], url: str) -> tuple[int, int, int]:
    """Return (start, stop, file size) from the Content-Range header."""
    value = headers.get("Content-Range", "")
    match = _CONTENT_RANGE.fullmatch(value)
    if match is None:
        raise BadAnswer(f"{url} returned HTTP 206 without a valid Content-Range ({value!r})")
    first, last, size = (int(number) for number in match.groups())
    if "Content-Length" in headers and responses.parse_int_header(headers, "Content-Length", url) != last + 1 - first:
        raise BadAnswer(f"{url} returned HTTP 206 with a Content-Length that differs from its Content-Range")
    return first, last + 1, size


def enforce_call_timeout(timeout_s: float | None) -> AbstractAsyncContextManager[None]:
    """Limit the duration of a whole call, including reading the body. Raises DeadlineExceeded."""
    return nullcontext() if timeout_s is None else _call_timeout(timeout_s)


@asynccontextmanager
async def _call_timeout(timeout_s: float) -> AsyncIterator[None]:
    check_duration("timeout", timeout_s)
    reasons: list[str] = []
    before = UNAVAILABLE_REASON.get()
    UNAVAILABLE_REASON.set(reasons)
    try:
        async with asyncio.timeout(timeout_s) as scope:
            yield
    except TimeoutError:
        if not scope.expired():
            raise
        reason = f"{reasons[0]}; " if reasons else ""
        raise DeadlineExceeded(f"{reason}the call timed out after {timeout_s:g} s") from None
    finally:
        UNAVAILABLE_REASON.set(before)


def check_byte_range(start: int, stop: int | None) -> None:
    try:
        is_invalid = start < 0 or (stop is not None and stop < start)
    except TypeError:
        raise TypeError(f"start and stop must be integer byte offsets, not {start!r} and {stop!r}") from None
    if is_invalid:
        raise RangeNotSatisfiable(f"start {start} and stop {stop} are not a valid byte range (0 <= start <= stop)")
