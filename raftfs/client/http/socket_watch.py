"""Notices that the kernel is still sending a request's body.

A socket accepts up to megabytes at once. On a slow link, and especially beside other uploads, delivering them takes
longer than an attempt may be idle. A retry would only queue the same bytes again.
"""

import asyncio
from collections.abc import AsyncIterable, Callable
from typing import Final

from aiohttp.abc import AbstractStreamWriter
from aiohttp.http import StreamWriter
from aiohttp.payload import AsyncIterablePayload, BytesPayload, Payload

from raftfs.common.net.sockets import SupportsGetsockopt, time_since_sending_s

_CHECKS_PER_TIMEOUT: Final = 4


class SocketWatch:
    """Calls ``on_sending`` with the event loop time at which the socket last delivered data, several times within
    ``idle_s``. Send the body as ``payload``, within this context manager."""

    def __init__(self, idle_s: float, on_sending: Callable[[float], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._interval_s = idle_s / _CHECKS_PER_TIMEOUT
        self._on_sending = on_sending
        self.transport: asyncio.Transport | None = None  # known once the request has a connection

    def payload(self, data: bytes | AsyncIterable[bytes]) -> Payload:
        payload = _WatchedBytes(data) if isinstance(data, bytes) else _WatchedStream(data)
        payload.watch = self
        return payload

    def __enter__(self) -> None:
        self._timer = self._loop.call_later(self._interval_s, self._check)

    def __exit__(self, *_: object) -> None:
        self._timer.cancel()

    def _check(self) -> None:
        self._timer = self._loop.call_later(self._interval_s, self._check)
        if self.transport is None or self.transport.is_closing():
            return
        sock = self.transport.get_extra_info("socket")
        if isinstance(sock, SupportsGetsockopt) and (since_s := time_since_sending_s(sock)) is not None:
            self._on_sending(self._loop.time() - since_s)


class _WatchedPayload(Payload):
    """Before the response, aiohttp reveals a request's connection only to its payload."""

    watch: SocketWatch

    async def write_with_length(self, writer: AbstractStreamWriter, content_length: int | None) -> None:
        assert isinstance(writer, StreamWriter)
        self.watch.transport = writer.transport
        await super().write_with_length(writer, content_length)


class _WatchedBytes(_WatchedPayload, BytesPayload):
    pass


class _WatchedStream(_WatchedPayload, AsyncIterablePayload):
    pass
