"""``watch``: a stream of all changes. When a connection ends, the next one continues where it ended."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing

import aiohttp

from raftfs import limits, paths
from raftfs.client import answers, encoding
from raftfs.client.base import Calls
from raftfs.client.derived import one_by_one
from raftfs.client.request import Request
from raftfs.errors import BadAnswer
from raftfs.models import WatchEvent
from raftfs.outgoing.sessions import Answer
from raftfs.paths import StorePath

_BROKEN = (aiohttp.ClientError, OSError, TimeoutError)


class WatchCalls(Calls):
    """The part of ``AsyncClient`` with ``watch``."""

    @one_by_one
    async def watch(self, path: StorePath = "/", *, since: int | None = None) -> AsyncIterator[list[WatchEvent]]:
        """Iterate over all changes of a path and everything below it, once and in order, as they happen. The iterator
        has no end.

        Each event has the ``changes`` of one command and their ``revision``. ``since``: begin after this revision, for
        instance that of a list, or of the last event that your program has handled; None: begin with the first step of
        the iteration. If a server fails, the client continues with another one and misses or repeats nothing.

        Raises Pruned if the changes after ``since`` are not kept any more: list the directory again and go on from the
        revision of that list. Raises Forbidden, and Unavailable if no server can be reached within the client's
        deadline.
        """
        async with aclosing(self._watch_revisions(path, since)) as told:
            async for _, events in told:
                if events:
                    yield events

    async def _watch_revisions(
        self, path: StorePath, since: int | None = None, *, progress: bool = False
    ) -> AsyncGenerator[tuple[int, list[WatchEvent]], None]:
        """Iterate over (revision, events): ``events`` are all changes since the step before, up to that revision.

        The server reports a revision every few seconds also if nothing has changed below the path, and with
        ``progress`` as soon as anything has changed in the store. ``events`` is empty then.
        """
        while True:
            async with aclosing(self._watch_once(path, since, progress=progress)) as told:
                async for since, events in told:
                    yield since, events
            await asyncio.sleep(limits.CLIENT_RETRY_DELAY_S_MIN)

    async def _watch_once(
        self, path: StorePath, since: int | None, *, progress: bool = False
    ) -> AsyncGenerator[tuple[int, list[WatchEvent]], None]:
        """Iterate as ``_watch_revisions`` does, until the connection ends."""
        query = {"prefix": paths.normalize(path), **encoding.flags(progress=progress)}
        query |= {} if since is None else {"since": str(since)}
        response = await self._transport.send(Request("GET", "/v1/watch", query=query), _opened)
        try:
            async with aclosing(_blocks(response)) as groups:
                async for blocks in groups:
                    events = []
                    for fields in blocks:
                        since = answers.number_of(fields, "id", str(response.url))
                        if "data" in fields and "event" not in fields:
                            events.append(answers.parse(WatchEvent, fields["data"].encode(), str(response.url)))
                    if since is not None and blocks:
                        yield since, events
        except _BROKEN:
            pass
        finally:
            response.close()


async def _opened(response: Answer) -> Answer:
    """Return the response unread, for a stream that is read later."""
    return response


async def _blocks(response: Answer) -> AsyncGenerator[list[dict[str, str]], None]:
    """Iterate over the blocks of a stream of server-sent events, each as its fields, in groups of those that arrive
    together. Raises TimeoutError if the server sends nothing for ``WATCH_SILENCE_S_MAX``, although it should report a
    revision."""
    kept = b""
    while True:
        async with asyncio.timeout(limits.WATCH_SILENCE_S_MAX):
            piece = await response.content.readany()
        if not piece:
            return
        *blocks, kept = (kept + piece).split(b"\n\n")
        if len(kept) > limits.CLIENT_ANSWER_BYTES_MAX:
            raise BadAnswer(f"{response.url} sends an event without an end")
        yield [_fields(block) for block in blocks]


def _fields(block: bytes) -> dict[str, str]:
    lines = (line.partition(":") for line in block.decode("utf-8", "replace").split("\n"))
    return {name: value.removeprefix(" ") for name, _, value in lines if name}
