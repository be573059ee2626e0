"""Downloads that read a single version of a file and resume after connection failures.

The first response carries the file's ETag and the store's revision. Later requests (to resume, or for another range of
an open file) specify that revision, and a response with a different ETag is rejected, so versions are never mixed.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

import aiohttp
from multidict import istr

from raftfs import limits, paths
from raftfs.client.http import responses
from raftfs.client.http.connection_limit import ConnectionSlots
from raftfs.client.http.encoding import file_target
from raftfs.client.http.request import Request
from raftfs.client.http.retry import EXPLANATIONS, Budget
from raftfs.client.http.transport import Transport
from raftfs.client.options import check_time
from raftfs.disk.file_attributes import MODE, is_executable
from raftfs.errors import BadAnswer, Conflict, DeadlineExceeded, IsADirectory, RangeNotSatisfiable, Unavailable
from raftfs.models import Entry
from raftfs.net.file_parts import SocketPart
from raftfs.outgoing.sessions import Answer, next_piece, take_socket, url_of
from raftfs.paths import StorePath

if TYPE_CHECKING:
    from raftfs.client.http.pending_read import BegunRead

_CONTENT_RANGE = re.compile(r"bytes (\d+)-(\d+)/(\d+)")
_PART = frozenset({206})
_WHOLE_OR_PART = frozenset({200, 206})
_MODE = istr(f"Raftfs-Meta-{MODE}")


@dataclass(frozen=True, slots=True)
class Pinned:
    """One version of a file, with the target and query that request it."""

    target: str
    query: Mapping[str, str]
    size: int  # in bytes
    etag: str
    revision: int  # the store revision at which the version is read
    is_executable: bool = False  # according to its metadata


class Download:
    """The byte range from ``start`` to ``stop`` of a pinned version. Iterate once; call ``aclose`` to stop early.

    ``use_permit``: a large download waits for one of the client's download permits. Do not set it for a file that a
    program reads at its own pace, which would keep other downloads waiting.
    """

    def __init__(
        self,
        transport: Transport,
        pinned: Pinned,
        start: int,
        stop: int,
        response: Answer | None = None,
        *,
        in_turn: bool = False,
    ) -> None:
        self._transport = transport
        self._response = response
        self._in_turn = in_turn and stop - start > limits.CLIENT_BLOCK_BYTES
        self._slots: ConnectionSlots | None = None  # set while this download holds a permit
        self.pinned = pinned
        self.start = start
        self.stop = stop
        self._position = start  # of the next byte; start <= _position <= stop

    def __repr__(self) -> str:
        return f"<Download of {self.pinned.target}, at byte {self._position}, from {self.start} to {self.stop}>"

    async def chunks(self) -> AsyncGenerator[bytes, None]:
        """Yield the data. Raises request errors, and Unavailable after too many attempts without progress."""
        fruitless = 0
        try:
            if self._in_turn:
                await self._take_turn()
            while self._position < self.stop:
                piece, why = await self._read_piece()
                if not piece:
                    fruitless += 1
                    await self._wait_to_resume(fruitless, why)
                    continue
                fruitless = 0
                self._position += len(piece)
                if self._position > self.stop:
                    raise BadAnswer(f"the response for {self.pinned.target} is longer than its headers declared")
                yield piece
        finally:
            await self.aclose()

    async def parts(self) -> AsyncGenerator[bytes | SocketPart, None]:
        """Like ``chunks``, for a server that relays the data. A large download also yields ``SocketPart`` objects,
        which the kernel can copy from socket to socket without passing the data through this process."""
        async with aclosing(self.chunks()) as pieces:
            async for piece in pieces:
                yield piece
                if (source := take_socket(self._response, self.stop - self._position)) is None:
                    continue
                arrived, socket = source
                self._position += len(arrived)
                if arrived:
                    yield arrived
                wanted = came = 0
                while wanted == came and self._position < self.stop:
                    wanted = min(limits.CLIENT_BLOCK_BYTES, self.stop - self._position)
                    part = SocketPart(socket, wanted, silence_s=self._transport.options.attempt_s)
                    yield part
                    came = len(part)
                    self._position += came
                    self._note_moved()
                self._disconnect()

    def body(self, *, takes_sockets: bool) -> bytes | AsyncGenerator[bytes | SocketPart, None]:
        """Return the data as the body of a server's response: as bytes if all of it has arrived, otherwise as an
        iterator. ``takes_sockets``: allow ``SocketPart`` items, as in ``zero_copy_parts``."""
        answer, size = self._response, self.stop - self.start
        if answer is not None and not isinstance(answer, aiohttp.ClientResponse) and len(answer.body) == size:
            self._response, self._position = None, self.stop
            return answer.body
        return self.parts() if takes_sockets else self.chunks()

    def _note_moved(self) -> None:
        """Extend the deadlines of the downloads that are waiting for a permit."""
        if self._slots is not None:
            self._slots.moved_s = asyncio.get_running_loop().time()

    async def _take_turn(self) -> None:
        slots = self._transport.downloads
        if slots.all_taken:
            self._disconnect()  # the server would close a connection that is not being read
        now_s = asyncio.get_running_loop().time()
        await slots.acquire(Budget(total_s=None, idle_s=self._transport.options.deadline_s, now_s=now_s))
        self._slots = slots

    async def _read_piece(self) -> tuple[bytes, str]:
        """Return the next piece, or ``b""`` and the reason for the failure; the next call then sends a new request."""
        if self._response is None:
            self._response = await self._resume(self._position)
        try:
            async with asyncio.timeout(self._transport.options.attempt_s):
                piece = await next_piece(self._response)
            why = "the response body was truncated"
        except TimeoutError:
            piece, why = b"", "timed out waiting for data"
        except (aiohttp.ClientError, OSError) as error:
            piece, why = b"", str(error)
        if not piece:
            self._disconnect()
        else:
            self._note_moved()
        return piece, why

    @staticmethod
    async def _wait_to_resume(fruitless: int, why: str) -> None:
        """Sleep with exponential backoff. Raises Unavailable after too many consecutive attempts without progress."""
        if fruitless > limits.CLIENT_RESUMES_WITHOUT_PROGRESS_MAX:
            raise Unavailable(f"the download was interrupted {fruitless} times without making progress: {why}")
        if fruitless > 1:
            delay_s = limits.CLIENT_RETRY_DELAY_S_MIN * 2.0**fruitless
            await asyncio.sleep(min(delay_s, limits.CLIENT_RETRY_DELAY_S_MAX))

    async def _resume(self, position: int) -> Answer:
        pinned = self.pinned

        async def check(response: Answer) -> Answer:
            url = url_of(response)
            etag = responses.etag_of(response.headers, url)
            if etag != pinned.etag:
                raise Conflict(f"the file changed during the download: its ETag was {pinned.etag} and is now {etag}")
            if _content_range(response.headers, url) != (position, self.stop, pinned.size):
                raise BadAnswer(f"{url} returned a different byte range than requested")
            return response

        request = Request(
            "GET",
            pinned.target,
            _PART,
            query={**pinned.query, "revision": str(pinned.revision)},
            headers={"Range": f"bytes={position}-{self.stop - 1}"},
        )
        return await self._transport.send(request, check)

    async def aclose(self) -> None:
        """Close the connection and release the permit."""
        self._disconnect()
        slots, self._slots = self._slots, None
        if slots is not None:
            slots.release()

    def _disconnect(self) -> None:
        """Close the connection, unless its response was read completely."""
        response, self._response = self._response, None
        if response is not None:
            response.close()


async def pin(transport: Transport, path: StorePath, query: Mapping[str, str], timeout_s: float | None) -> Pinned:
    """Return the current version of a file, or the version that ``query`` selects. Raises IsADirectory."""
    target = file_target(path)

    async def consume(response: Answer) -> Pinned:
        if response.headers.get("Raftfs-Type") == "directory":
            raise IsADirectory(f"{paths.normalize(path)} is a directory")
        url = url_of(response)
        size = responses.number_of(response.headers, "Content-Length", url)
        return _pinned(target, query, size, response.headers, url)

    return await transport.send(Request("HEAD", target, query=query, timeout_s=timeout_s), consume)


async def open_download(
    transport: Transport, path: StorePath, query: Mapping[str, str], timeout_s: float | None, start: int = 0,
    stop: int | None = None,
) -> Download:  # fmt: skip
    """Request a file and pin its version. As in a slice, ``stop`` may be beyond the end of the file."""
    request = Request("GET", file_target(path), query=query, timeout_s=timeout_s)
    if start > 0 or stop is not None:
        headers = {"Range": f"bytes={start}-{'' if stop is None else stop - 1}"}
        request = replace(request, expect=_PART, headers=headers)

    async def consume(response: Answer) -> Download:
        begun = _make_download(transport, request, response, url_of(response))
        size = begun.pinned.size
        if (begun.start, begun.stop) != (start, size if stop is None else min(stop, size)):
            raise BadAnswer(f"{response.url} returned a different byte range than requested")
        return begun

    return await transport.send(request, consume)


async def open_entry(
    transport: Transport, path: str, query: Mapping[str, str], part: str | None, begun: BegunRead | None = None
) -> tuple[Entry, Download]:
    """Request a file, and return its entry and a download. The entry may be cached, so do not modify it.
    ``byte_range``: a Range header with a single range. ``pending``: see ``Request.pending_read``."""
    headers = {} if part is None else {"Range": part}
    request = Request("GET", file_target(path), _WHOLE_OR_PART, query=query, headers=headers, begun=begun)

    async def consume(response: Answer) -> tuple[Entry, Download]:
        url = url_of(response)
        begun = _make_download(transport, request, response, url)
        size, lasting = begun.pinned.size, None if isinstance(response, aiohttp.ClientResponse) else response.lasting
        if lasting is None:
            return responses.entry_of(path, response.headers, url, size), begun
        return responses.kept_entry_of(path, lasting, url, size), begun

    return await transport.send(request, consume)


def _make_download(transport: Transport, request: Request, response: Answer, url: str) -> Download:
    if response.status in _PART:
        start, stop, size = _content_range(response.headers, url)
    else:
        start, stop = 0, responses.number_of(response.headers, "Content-Length", url)
        size = stop
    pinned = _pinned(request.target, request.query, size, response.headers, url)
    return Download(transport, pinned, start, stop, response, in_turn=True)


def _pinned(target: str, query: Mapping[str, str], size: int, headers: Mapping[str, str], url: str) -> Pinned:
    """Return the version that a response describes, pinned at the requested revision or else at the server's."""
    revision = int(query["revision"]) if "revision" in query else responses.number_of(headers, "Raftfs-Revision", url)
    can_run = is_executable({MODE: headers.get(_MODE, "")})
    return Pinned(target, query, size, responses.etag_of(headers, url), revision, can_run)


def _content_range(headers: Mapping[str, str], url: str) -> tuple[int, int, int]:
    """Return (start, stop, file size) from the Content-Range header."""
    value = headers.get("Content-Range", "")
    match = _CONTENT_RANGE.fullmatch(value)
    if match is None:
        raise BadAnswer(f"{url} returned HTTP 206 without a valid Content-Range ({value!r})")
    first, last, size = (int(number) for number in match.groups())
    return first, last + 1, size


@asynccontextmanager
async def deadline(timeout_s: float | None) -> AsyncIterator[None]:
    """Limit the duration of a whole call, including reading the body. Raises DeadlineExceeded."""
    if timeout_s is not None:
        check_time("timeout", timeout_s)
    reasons: list[str] = []
    before = EXPLANATIONS.get()
    if timeout_s is not None:
        EXPLANATIONS.set(reasons)
    try:
        async with asyncio.timeout(timeout_s) as scope:
            yield
    except TimeoutError:
        if not scope.expired():
            raise
        reason = f"; an attempt failed with: {reasons[0]}" if reasons else ""
        raise DeadlineExceeded(f"the call timed out after {timeout_s:g} s{reason}") from None
    finally:
        EXPLANATIONS.set(before)


def check_slice(start: int, stop: int | None) -> None:
    try:
        is_wrong = start < 0 or (stop is not None and stop < start)
    except TypeError:
        raise TypeError(f"start and stop must be integer byte offsets, not {start!r} and {stop!r}") from None
    if is_wrong:
        raise RangeNotSatisfiable(f"start {start} and stop {stop} are not a valid byte range (0 <= start <= stop)")
