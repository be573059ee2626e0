"""A relay between members that limits their bandwidth and adds latency."""

import asyncio
import math
from collections import Counter, defaultdict
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Self

import msgspec

from raftfs.common.net.addresses import split_address
from raftfs.server.consensus.transport.peer_port import PeerHello
from tests.support.ports import free_address

MBIT = 125_000
_PACKET_BYTES = 8 * 1024


class SlowNetwork:
    """Members that listen on ``listen`` are reached at ``addresses``. All connections of a member share its link of
    ``bytes_per_s[member]`` in each direction, whose queue is unbounded: the worst case for a heartbeat.

    ``carried`` counts bytes by (source, target). Nothing is delivered while ``flowing`` is clear. Connections opened by
    members in ``cannot_dial`` are closed immediately.
    """

    def __init__(self, listen: Mapping[str, str]) -> None:
        self._listen = listen
        self.addresses = {name: free_address() for name in listen}
        self.bytes_per_s = dict.fromkeys(listen, math.inf)
        self.pair_bytes_per_s: dict[frozenset[str], float] = {}  # replaces the limits between two members
        self.round_trip_s = 0.0
        self.carried = Counter[tuple[str, str]]()
        self.cannot_dial: set[str] = set()
        self.flowing = asyncio.Event()
        self.flowing.set()
        self._drained_s = defaultdict[tuple[str, str], float](float)  # (member, direction) → when its queue is empty
        self._servers: list[asyncio.Server] = []
        self._tasks: set[asyncio.Task[None]] = set()

    async def __aenter__(self) -> Self:
        for name, address in self.addresses.items():
            self._servers.append(await asyncio.start_server(partial(self._accept, name), *split_address(address)))
        return self

    async def __aexit__(self, *_: object) -> None:
        for server in self._servers:
            server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def limit(self, bytes_per_s: float, *members: str) -> None:
        """Limit the bandwidth of the given members, or of all."""
        self.bytes_per_s |= dict.fromkeys(members or self._listen, bytes_per_s)

    def sent_bytes(self, member: str) -> int:
        return sum(size for (source, _), size in self.carried.items() if source == member)

    def received_bytes(self, member: str) -> int:
        return sum(size for (_, target), size in self.carried.items() if target == member)

    def _accept(self, target: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(self._relay(target, reader, writer))
        self._tasks.add(task)
        task.add_done_callback(lambda _: writer.transport.abort())

    async def _relay(self, target: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, EOFError):
            length = await reader.readexactly(4)
            hello = await reader.readexactly(int.from_bytes(length))
            source = msgspec.msgpack.decode(hello, type=PeerHello).sender
            if source in self.cannot_dial:
                return
            far_reader, far_writer = await asyncio.open_connection(*split_address(self._listen[target]))
            directions = [
                asyncio.create_task(self._forward(source, target, reader, far_writer, length + hello)),
                asyncio.create_task(self._forward(target, source, far_reader, writer, b"")),
            ]
            try:
                await asyncio.wait(directions, return_when=asyncio.FIRST_COMPLETED)
            finally:
                far_writer.transport.abort()
                for direction in directions:
                    direction.cancel()

    async def _forward(
        self, source: str, target: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, first: bytes
    ) -> None:
        loop, packets = asyncio.get_running_loop(), asyncio.Queue[tuple[float, bytes]]()

        async def receive() -> None:
            data = first
            with suppress(OSError):
                while data or (data := await reader.read(2**20)):
                    is_limited = min(self.bytes_per_s[source], self.bytes_per_s[target]) < math.inf
                    step = (
                        _PACKET_BYTES
                        if is_limited or frozenset((source, target)) in self.pair_bytes_per_s
                        else len(data)
                    )
                    for at in range(0, len(data), step):
                        packet = data[at : at + step]
                        packets.put_nowait((self._arrival_s(source, target, len(packet)), packet))
                    data = b""
            packets.put_nowait((0.0, b""))

        receiving = asyncio.create_task(receive())
        try:
            while (item := await packets.get())[1] and not writer.is_closing():
                if item[0] > loop.time():
                    await asyncio.sleep(item[0] - loop.time())
                await self.flowing.wait()
                writer.write(item[1])
        finally:
            receiving.cancel()

    def _arrival_s(self, source: str, target: str, size: int) -> float:
        self.carried[source, target] += size
        link = (source, "out") if self.bytes_per_s[source] <= self.bytes_per_s[target] else (target, "in")
        bytes_per_s = self.bytes_per_s[link[0]]
        if (pair := frozenset((source, target))) in self.pair_bytes_per_s:
            link = (source, target)
            bytes_per_s = self.pair_bytes_per_s[pair]
        now_s = asyncio.get_running_loop().time()
        self._drained_s[link] = max(self._drained_s[link], now_s) + size / bytes_per_s
        return self._drained_s[link] + self.round_trip_s / 2
