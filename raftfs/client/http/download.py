"""Downloads: reading one version of a file, also when connections break.

The first answer has the ETag of the file and the revision of the store. Every further request, for the rest of a broken
body or the next range of an open file, names this revision, and its answer is refused if the ETag differs. So bytes of
two versions never mix.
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
    """One version of a file, and how to request it."""

    target: str
    query: Mapping[str, str]
    size: int  # in bytes
    etag: str
    revision: int  # of the store, at which the version is read
    is_executable: bool = False  # as its metadata says


class Download:
    """The bytes ``start`` to ``stop`` of a pinned version. Iterate over them once; call ``aclose`` if you stop before
    the end.

    ``in_turn``: if it is long, it takes one of the client's places for long downloads, and waits for a free one. A file
    that a program reads at its own pace must not do that, as it would keep others waiting.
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
        self._slots: ConnectionSlots | None = None  # set while this download has a place
        self.pinned = pinned
        self.start = start
        self.stop = stop
        self._position = start  # of the next byte; start <= _position <= stop

    def __repr__(self) -> str:
        return f"<Download of {self.pinned.target}, at byte {self._position}, from {self.start} to {self.stop}>"

    async def chunks(self) -> AsyncGenerator[bytes, None]:
        """Iterate over the bytes in pieces. Raises Unavailable after too many attempts that brought no new byte, and
        the errors of requests."""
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
        """As ``chunks``, for a server that sends the bytes on. For a long download, some parts are a connection from
        which the kernel can copy the bytes, without passing them through this process."""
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
        """Return the bytes as the body of a server's response: all of them if they came with the answer, otherwise in
        pieces. ``takes_sockets``: some may be a connection, as from ``parts``."""
        answer, size = self._response, self.stop - self.start
        if answer is not None and not isinstance(answer, aiohttp.ClientResponse) and len(answer.body) == size:
            self._response, self._position = None, self.stop
            return answer.body
        return self.parts() if takes_sockets else self.chunks()

    def _note_moved(self) -> None:
        """Tell downloads that wait for a place that bytes are moving."""
        if self._slots is not None:
            self._slots.moved_s = asyncio.get_running_loop().time()

    async def _take_turn(self) -> None:
        """Wait for one of the client's places for long downloads."""
        slots = self._transport.downloads
        if slots.all_taken:
            self._disconnect()  # the server would close a connection from which nothing is read
        now_s = asyncio.get_running_loop().time()
        await slots.acquire(Budget(total_s=None, idle_s=self._transport.options.deadline_s, now_s=now_s))
        self._slots = slots

    async def _read_piece(self) -> tuple[bytes, str]:
        """Return the next bytes, or none and the reason; the next call then continues with a new request."""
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
        """Wait before the next attempt, longer after each one without a new byte. Raises Unavailable after too many."""
        if fruitless > limits.CLIENT_RESUMES_WITHOUT_PROGRESS_MAX:
            raise Unavailable(f"the download was interrupted {fruitless} times without making progress: {why}")
        if fruitless > 1:
            delay_s = limits.CLIENT_RETRY_DELAY_S_MIN * 2.0**fruitless
            await asyncio.sleep(min(delay_s, limits.CLIENT_RETRY_DELAY_S_MAX))

    async def _resume(self, position: int) -> Answer:
        """Request the rest of the version."""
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
        """Close the connection, and give back the place."""
        self._disconnect()
        slots, self._slots = self._slots, None
        if slots is not None:
            slots.release()

    def _disconnect(self) -> None:
        """Close the connection, unless its answer was read to the end."""
        response, self._response = self._response, None
        if response is not None:
            response.close()


async def pin(transport: Transport, path: StorePath, query: Mapping[str, str], timeout_s: float | None) -> Pinned:
    """Return the present version of a file, or the one that ``query`` names. Raises IsADirectory."""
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
    """Request a file and pin its version. ``start`` and ``stop`` are as in a slice: ``stop`` may be behind the end of
    the file."""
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
    """Request a file, and return its entry, which must not be changed, and a download. ``part``: the value of a Range
    header with a single range. ``begun``: as in a ``Request``."""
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
    """Return a download for the answer of ``url``, which has the whole file or a part of it."""
    if response.status in _PART:
        start, stop, size = _content_range(response.headers, url)
    else:
        start, stop = 0, responses.number_of(response.headers, "Content-Length", url)
        size = stop
    pinned = _pinned(request.target, request.query, size, response.headers, url)
    return Download(transport, pinned, start, stop, response, in_turn=True)


def _pinned(target: str, query: Mapping[str, str], size: int, headers: Mapping[str, str], url: str) -> Pinned:
    """Return the version that an answer shows. Its revision is that of the request, if it named one; otherwise the
    server's present one, from the header."""
    revision = int(query["revision"]) if "revision" in query else responses.number_of(headers, "Raftfs-Revision", url)
    can_run = is_executable({MODE: headers.get(_MODE, "")})
    return Pinned(target, query, size, responses.etag_of(headers, url), revision, can_run)


def _content_range(headers: Mapping[str, str], url: str) -> tuple[int, int, int]:
    """Return (start, stop, size of the file) from the header Content-Range."""
    value = headers.get("Content-Range", "")
    match = _CONTENT_RANGE.fullmatch(value)
    if match is None:
        raise BadAnswer(f"{url} returned HTTP 206 without a valid Content-Range ({value!r})")
    first, last, size = (int(number) for number in match.groups())
    return first, last + 1, size


@asynccontextmanager
async def deadline(timeout_s: float | None) -> AsyncIterator[None]:
    """Limit the time of a whole call, including its body. Raises DeadlineExceeded."""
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
    """Raise RangeNotSatisfiable for negative positions, and for a stop before the start."""
    try:
        is_wrong = start < 0 or (stop is not None and stop < start)
    except TypeError:
        raise TypeError(f"start and stop must be integer byte offsets, not {start!r} and {stop!r}") from None
    if is_wrong:
        raise RangeNotSatisfiable(f"start {start} and stop {stop} are not a valid byte range (0 <= start <= stop)")
