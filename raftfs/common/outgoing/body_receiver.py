"""Receives the rest of a large response straight into the caller's memory.

aiohttp allocates and copies every piece twice on its way. Here the socket fills the target, and the connection then
returns to aiohttp's pool, which starts a new parser for each response. Without it, Zarr reads chunks of 4 MB about a
quarter more slowly.
"""

import asyncio
from collections.abc import Callable

import aiohttp

from raftfs.common.outgoing.sessions import NodeResponse, plain_transport_of


class BodyReceiver(asyncio.BufferedProtocol):
    """Stands in for aiohttp's protocol until ``target`` is full. ``received``: the valid bytes at its start."""

    def __init__(self, target: memoryview, on_progress: Callable[[], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._target = target
        self._unfilled = memoryview(b"")
        self._on_progress = on_progress
        self._progress_s = self._loop.time()
        self._has_ended = asyncio.Event()
        self.received = 0

    async def receive(self, response: NodeResponse, silence_s: float) -> bool:
        """Fill the target, which must have the size of the unread body. Return False if the connection does not allow
        that. Otherwise a ``received`` that is too small means that it was lost, and the response must be closed.
        Raises TimeoutError after ``silence_s`` without data."""
        transport = plain_transport_of(response, len(self._target))
        if not isinstance(transport, asyncio.Transport) or transport.is_closing():  # uvloop's cannot be switched
            return False
        assert isinstance(response, aiohttp.ClientResponse)
        while arrived := response.content.read_nowait():  # aiohttp resumes reading once its buffer is drained
            self._target[self.received : self.received + len(arrived)] = arrived
            self.received += len(arrived)
        if response.content.is_eof():
            return True
        self._transport = transport
        self._owner = transport.get_protocol()
        transport.set_protocol(self)
        try:
            await self._wait_for_end(silence_s)
        finally:
            self._end()
        if self.received == len(self._target):
            response.content.feed_eof()
        return True

    async def _wait_for_end(self, silence_s: float) -> None:
        while not self._has_ended.is_set():
            received = self.received
            try:
                async with asyncio.timeout_at(self._progress_s + silence_s):
                    await self._has_ended.wait()
            except TimeoutError:
                if self.received == received:
                    raise

    def _end(self) -> None:
        self._unfilled.release()  # the traceback of a socket error refers to it, and would keep the target locked
        if not self._has_ended.is_set():
            self._has_ended.set()
            self._transport.set_protocol(self._owner)
            if self.received < len(self._target):
                self._transport.abort()  # aiohttp's parser must not continue after the gap

    def get_buffer(self, sizehint: int) -> memoryview:
        self._unfilled = self._target[self.received :]
        return self._unfilled

    def buffer_updated(self, nbytes: int) -> None:
        self.received += nbytes
        self._progress_s = self._loop.time()
        self._on_progress()
        if self.received == len(self._target):
            self._end()

    def connection_lost(self, exc: Exception | None) -> None:
        self._end()
        self._owner.connection_lost(exc)
