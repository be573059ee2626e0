"""Bounds the memory that all written files of one client use together."""

import asyncio
import heapq
from typing import Final, Protocol

from raftfs import limits
from raftfs.common.native_threads import native_lock

_WRITTEN_PARTS_AT_ONCE: Final = 16  # parts that are sent early


class Buffered(Protocol):
    """A file with bytes in memory: those that wait to be sent, and those of the request that is in flight."""

    in_flight_bytes: int

    @property
    def unsent_bytes(self) -> int: ...

    def start_part(self) -> None: ...

    def discard(self) -> object: ...


class WriteBufferPool:
    """``lock`` guards ``used_bytes``, ``files`` and their buffers, which the threads of a blocking client fill."""

    def __init__(self) -> None:
        self.lock = native_lock()
        self.used_bytes = 0
        self.files: set[Buffered] = set()
        self._released = asyncio.Event()
        self._may_send_more = True  # saves each of many waiters a search through all files

    @property
    def is_full(self) -> bool:
        return self.used_bytes > limits.WRITE_BUFFERS_BYTES_MAX

    def release(self, size: int) -> None:
        with self.lock:
            self.used_bytes -= size
        self._may_send_more = True
        self._released.set()

    async def wait_for_release(self) -> None:
        self._released.clear()
        await self._released.wait()

    def send_largest_buffers(self) -> None:
        """Send buffers before they are full. Half of the memory stays unsent, so that parts do not become tiny."""
        if not self._may_send_more:
            return
        self._may_send_more = False
        with self.lock:
            busy = [file.in_flight_bytes for file in self.files if file.in_flight_bytes]
            idle = [file for file in self.files if file.unsent_bytes and not file.in_flight_bytes]
        in_flight_bytes = sum(busy)
        for file in heapq.nlargest(_WRITTEN_PARTS_AT_ONCE - len(busy), idle, key=lambda one: one.unsent_bytes):
            if in_flight_bytes >= limits.WRITE_BUFFERS_BYTES_MAX // 2:
                return
            file.start_part()
            in_flight_bytes += file.in_flight_bytes

    def discard_all(self) -> None:
        with self.lock:
            files = list(self.files)
        for file in files:
            file.discard()
