"""``AsyncClient.watch``: a stream of changes that resumes after a lost connection."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing

import aiohttp

from raftfs import limits, paths
from raftfs.client.api.history import History, since_query_params
from raftfs.client.api.listing import ListingMixin
from raftfs.client.http import encoding, responses
from raftfs.client.http.request import Request
from raftfs.client.signatures import flatten_batches
from raftfs.errors import BadAnswer, NoSuchRoute
from raftfs.models import Bookmark, WatchEvent
from raftfs.outgoing.sessions import NodeResponse
from raftfs.paths import StorePath
from raftfs.revisions import StoreRevision

_CONNECTION_ERRORS = (aiohttp.ClientError, OSError, TimeoutError)


class WatchMixin(ListingMixin):
    async def _bookmark_at(self, revision: StoreRevision, after: Bookmark | None = None) -> Bookmark:
        """Return the bookmark of a past revision. Raises Diverged if the store's history lacks it or ``after``."""
        try:
            query = {"at": str(revision), **since_query_params(after)}
            return await self._fetch_json(Request("GET", "/v1/bookmark", query=query), Bookmark)
        except NoSuchRoute:
            await History(self).bookmark(after)
            await History(self).bookmark(found := Bookmark(revision=revision))
            return found

    @flatten_batches
    async def watch(
        self, path: StorePath = "/", *, since: StoreRevision | Bookmark | None = None
    ) -> AsyncIterator[list[WatchEvent]]:
        """Watch a path and everything below it. Yields each change exactly once and in order, as it happens. The
        iterator never ends.

        Each event holds the ``changes`` of one atomic operation and their ``revision``. ``since``: start after this
        revision (for example that of a listing), or after the ``bookmark`` of the last event that your program
        processed. By default, the watch starts when iteration begins. If a server fails, the client resumes on another
        server without missing or repeating events.

        Raises Pruned if the changes after ``since`` are no longer retained, and Diverged if the store's history no
        longer includes that bookmark or an event that was already yielded. In both cases, list the directory again and
        resume from the revision of that listing. Raises Forbidden, and Unavailable if no server is reachable within the
        client's deadline.
        """
        async with aclosing(self._watch_with_bookmarks(path, since)) as steps:
            async for _, events in steps:
                if events:
                    yield events

    async def _watch_with_bookmarks(
        self, path: StorePath, since: StoreRevision | Bookmark | None = None, *, progress: bool = False
    ) -> AsyncGenerator[tuple[Bookmark, list[WatchEvent]], None]:
        """Yield (bookmark, events), where ``events`` are all changes between the previous bookmark and this one.

        If nothing changes below ``path``, the server still sends a bookmark without events every few seconds and, with
        ``progress``, whenever anything changes in the store.
        """
        while True:
            if isinstance(since, Bookmark) and since.timeline is None:
                await History(self).bookmark(since)  # the watch itself verifies only a bookmark with a timeline
            async with aclosing(self._watch_until_disconnect(path, since, progress=progress)) as steps:
                async for since, events in steps:
                    yield since, events
            await asyncio.sleep(limits.CLIENT_RETRY_DELAY_S_MIN)

    async def _watch_with_revisions(
        self, path: StorePath, since: StoreRevision | None = None, *, progress: bool = False
    ) -> AsyncGenerator[tuple[StoreRevision, list[WatchEvent]], None]:
        """Like ``_watch_with_bookmarks``, but yield revisions, for callers that do not save their position."""
        async with aclosing(self._watch_with_bookmarks(path, since, progress=progress)) as steps:
            async for position, events in steps:
                yield position.revision, events

    async def _watch_until_disconnect(
        self, path: StorePath, since: StoreRevision | Bookmark | None, *, progress: bool = False
    ) -> AsyncGenerator[tuple[Bookmark, list[WatchEvent]], None]:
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
                            events.append(responses.parse_model(WatchEvent, fields["data"].encode(), url))
                            position = position[0], events[-1].timeline
                    if position is not None:
                        yield Bookmark(revision=position[0], timeline=position[1]), events
        except _CONNECTION_ERRORS:
            pass
        finally:
            response.close()


async def _pass_response_through(response: NodeResponse) -> NodeResponse:
    """Return the response as it is, so that the caller can stream its body."""
    return response


async def _read_sse_blocks(response: NodeResponse) -> AsyncGenerator[list[dict[str, str]], None]:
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
