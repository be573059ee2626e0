"""``AsyncClient.watch``: a stream of changes that resumes after a lost connection."""

import asyncio
import time
from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import aclosing
from functools import partial
from typing import Self, TypeAlias

import aiohttp

from raftfs import limits, models
from raftfs.client.api.history import History, since_query_params
from raftfs.client.api.listing import ListingMixin
from raftfs.client.http import encoding, responses
from raftfs.client.http.request import Request
from raftfs.client.iterators import BatchIterator
from raftfs.client.options import check_duration
from raftfs.client.signatures import listing_arguments
from raftfs.common import paths
from raftfs.common.outgoing.sessions import NodeResponse
from raftfs.common.paths import StorePath
from raftfs.common.revisions import StoreRevision
from raftfs.errors import BadAnswer, DeadlineExceeded

_CONNECTION_ERRORS = (aiohttp.ClientError, OSError, TimeoutError)
_Connect: TypeAlias = """Callable[
    [StoreRevision | models.Bookmark | None], AsyncGenerator[tuple[models.Bookmark, list[models.WatchEvent]]]
]"""


class AsyncWatch(BatchIterator["models.WatchEvent"]):
    """The iterator that ``AsyncClient.watch`` returns. An ``async with`` block starts it at once, so that it sees all
    later changes, and closes it at the end. A cancelled ``anext`` or ``poll`` neither ends it nor loses an event."""

    def __init__(
        self, connect: _Connect, since: StoreRevision | models.Bookmark | None, timeout_s: float | None
    ) -> None:
        self._abandoned = asyncio.Event()  # set from a cancelled wait until the next one
        super().__init__(_batches_of_events(connect, since, self._abandoned))
        self._timeout_s = timeout_s

    async def _wait_for_batch(self, timeout_s: float | None = None) -> None:
        self._abandoned.clear()
        try:
            await super()._wait_for_batch(timeout_s)
        except asyncio.CancelledError:
            self._abandoned.set()
            raise

    async def __aenter__(self) -> Self:
        if not self._has_started:
            await self._wait_for_batch()
            self._accept_batch()
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self.aclose()

    async def __anext__(self) -> models.WatchEvent:
        event = await self.poll(self._timeout_s)
        if event is None:
            raise StopAsyncIteration if self.closed else self._timeout_error()
        return event

    async def poll(self, timeout: float | None) -> models.WatchEvent | None:
        """Return the next event, or None if there is none within ``timeout`` seconds or the watch is closed."""
        for left_s in poll_timeouts(timeout):
            if self._items or self.closed:
                break
            await self._wait_for_batch(left_s)
            self._accept_batch()
        return self._pop()

    def close(self) -> None:
        """End the iteration, also one that is waiting. Any thread or signal handler may call this."""
        self._stop()

    @property
    def closed(self) -> bool:
        """True after ``close``, and after an error other than that of ``timeout``."""
        return self._batches is None

    def _pop(self) -> models.WatchEvent | None:
        try:
            return self._items.popleft()
        except IndexError:
            return None

    def _timeout_error(self) -> DeadlineExceeded:
        return DeadlineExceeded(f"the watch has received no event for {self._timeout_s:g} s")


def poll_timeouts(timeout_s: float | None) -> Iterator[float | None]:
    """Yield the time that is left, at least once and until it has run out."""
    while timeout_s is None:
        yield None
    end_s = time.monotonic() + timeout_s
    yield timeout_s
    while (left_s := end_s - time.monotonic()) > 0:
        yield left_s


async def _batches_of_events(
    connect: _Connect, since: StoreRevision | models.Bookmark | None, abandoned: asyncio.Event
) -> AsyncGenerator[list[models.WatchEvent]]:
    """Yield the events of each step; the first batch shows that the watch has started. An abandoned watch disconnects
    at its next event or heartbeat, because the traceback of a cancelled task can keep it alive for long."""
    while True:
        async with aclosing(connect(since)) as steps:
            since, events = await anext(steps)
            while not abandoned.is_set():
                yield events
                since, events = await anext(steps)
        yield events


class WatchMixin(ListingMixin):
    async def _bookmark_at(self, revision: StoreRevision, after: models.Bookmark | None = None) -> models.Bookmark:
        """Return the bookmark of a past revision. Raises Diverged if the store's history lacks it or ``after``."""
        query = {"at": str(revision), **since_query_params(after)}
        return await self._fetch_json(Request("GET", "/v1/bookmark", query=query), models.Bookmark)

    @listing_arguments
    def watch(
        self,
        path: StorePath = "/",
        *,
        since: StoreRevision | models.Bookmark | None = None,
        timeout: float | None = None,
    ) -> AsyncWatch:
        """Watch a path and everything below it. The iterator yields each change exactly once and in order, as it
        happens, until any thread or signal handler calls its ``close``.

        Each event holds the ``changes`` of one atomic operation and their ``revision``. If a server fails, the client
        resumes on another server without missing or repeating events.

        - ``since``: start after this revision (for example that of a listing), or after the ``bookmark`` of the last
          event that your program processed. By default, the watch starts when iteration or its ``with`` block begins.
        - ``timeout``: raise DeadlineExceeded after waiting this many seconds for an event. The watch continues, and you
          can iterate again. None waits indefinitely.

        Raises Pruned if the changes after ``since`` are no longer retained, and Diverged if the store's history no
        longer includes that bookmark or an event that was already yielded. In both cases, list the directory again and
        resume from the revision of that listing. Raises Forbidden, and Unavailable if no server is reachable within the
        client's deadline.
        """
        if timeout is not None:
            check_duration("timeout", timeout)
        return AsyncWatch(partial(self._watch_with_bookmarks, path), since, timeout)

    async def _watch_with_bookmarks(
        self, path: StorePath, since: StoreRevision | models.Bookmark | None = None, *, progress: bool = False
    ) -> AsyncGenerator[tuple[models.Bookmark, list[models.WatchEvent]]]:
        """Yield (bookmark, events), where ``events`` are all changes between the previous bookmark and this one.

        If nothing changes below ``path``, the server still sends a bookmark without events every few seconds and, with
        ``progress``, whenever anything changes in the store.
        """
        while True:
            if isinstance(since, models.Bookmark) and since.timeline is None:
                await History(self).bookmark(since)  # the watch itself verifies only a bookmark with a timeline
            async with aclosing(self._watch_until_disconnect(path, since, progress=progress)) as steps:
                async for since, events in steps:
                    yield since, events
            await asyncio.sleep(limits.CLIENT_RETRY_DELAY_S_MIN)

    async def _watch_with_revisions(
        self, path: StorePath, since: StoreRevision | None = None, *, progress: bool = False
    ) -> AsyncGenerator[tuple[StoreRevision, list[models.WatchEvent]]]:
        """Like ``_watch_with_bookmarks``, but yield revisions, for callers that do not save their position."""
        async with aclosing(self._watch_with_bookmarks(path, since, progress=progress)) as steps:
            async for position, events in steps:
                yield position.revision, events

    async def _watch_until_disconnect(
        self, path: StorePath, since: StoreRevision | models.Bookmark | None, *, progress: bool = False
    ) -> AsyncGenerator[tuple[models.Bookmark, list[models.WatchEvent]]]:
        flags = encoding.flag_query_params(progress=progress)
        query = {"prefix": paths.normalize(path), **flags, **since_query_params(since)}
        response = await self._transport.send(Request("GET", "/v1/watch", query=query), _pass_response_through)
        url = str(response.url)
        try:
            async with aclosing(_read_sse_blocks(response)) as groups:
                async for blocks in groups:
                    events, position = [], None
                    for fields in blocks:
                        position = responses.parse_int_header(fields, "id", url), fields.get("timeline")
                        if "data" in fields and "event" not in fields:
                            events.append(responses.parse_model(models.WatchEvent, fields["data"].encode(), url))
                            position = position[0], events[-1].timeline
                    if position is not None:
                        yield models.Bookmark(revision=position[0], timeline=position[1]), events
        except _CONNECTION_ERRORS:
            pass
        finally:
            response.close()


async def _pass_response_through(response: NodeResponse) -> NodeResponse:
    """Return the response as it is, so that the caller can stream its body."""
    return response


async def _read_sse_blocks(response: NodeResponse) -> AsyncGenerator[list[dict[str, str]]]:
    """Parse server-sent events, and yield the fields of all blocks that arrive together. Raises TimeoutError if the
    server, which should report its revision periodically, is silent for ``WATCH_SILENCE_S_MAX``."""
    incomplete = bytearray()
    while True:
        async with asyncio.timeout(limits.WATCH_SILENCE_S_MAX):
            piece = await response.content.readany()
        if not piece:
            return
        incomplete += piece
        blocks = []
        if b"\n\n" in incomplete[-len(piece) - 1 :]:  # do not search a large event again with each of its pieces
            *blocks, incomplete = incomplete.split(b"\n\n")
        if len(incomplete) > limits.CLIENT_ANSWER_BYTES_MAX:
            raise BadAnswer(f"{response.url} sent an event that exceeds the size limit")
        yield [_parse_sse_fields(block) for block in blocks]


def _parse_sse_fields(block: bytearray) -> dict[str, str]:
    lines = (line.partition(":") for line in block.decode("utf-8", "replace").split("\n"))
    return {name: value.removeprefix(" ") for name, _, value in lines if name}
