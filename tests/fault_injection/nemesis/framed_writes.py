"""Sends some of a client's writes as write frames, which is how the library, mounts and gateways send theirs."""

import asyncio
import random
from collections.abc import Mapping, Sequence
from typing import Final
from urllib.parse import unquote

from raftfs.common.http import header_names
from raftfs.common.outgoing.buffered_response import BufferedResponse
from raftfs.common.outgoing.multiplexing import MultiplexedConnection, MultiplexedPool, ResponseDeadline
from raftfs.common.outgoing.sessions import TlsSetting
from raftfs.common.protocol.write_frames import WRITE_TARGET, FramedWrite, without_framed_headers

NOT_LEADER_STATUS: Final = 307
_FRAME_CHANCE: Final = 0.4


class FrameSender:
    """Only the leader accepts a frame, so the sender stays with a node until an attempt fails there."""

    def __init__(self, urls: Mapping[str, str], nodes: Sequence[str], tls: TlsSetting, rng: random.Random) -> None:
        self._urls = urls
        self._nodes = nodes
        self._tls = tls
        self._rng = rng
        self._pool = MultiplexedPool()
        self.node = nodes[0]

    async def close(self) -> None:
        await self._pool.close()

    def pick_connection(self, method: str, target: str) -> MultiplexedConnection | None:
        """Return the connection to ``node`` if this attempt should be a frame."""
        is_file_write = method in ("PUT", "DELETE") and target.startswith(WRITE_TARGET)
        if not is_file_write or self._rng.random() >= _FRAME_CHANCE:
            return None
        url = self._urls[self.node]
        connection = self._pool.get(url, self._tls)
        if connection is None:
            self._pool.connect_in_background(url, self._tls)
            self.try_another_node()
        return connection

    def try_another_node(self) -> None:
        self.node = self._rng.choice(self._nodes)


async def send_frame(
    connection: MultiplexedConnection,
    method: str,
    target: str,
    headers: Mapping[str, str],
    body: bytes,
    timeout_s: float,
) -> BufferedResponse | None:
    """Send the equivalent of an HTTP request. Return None if it does not fit into a frame, and so had no effect. Raises
    aiohttp.ClientConnectionError and TimeoutError."""
    metadata = {
        name.removeprefix(header_names.META_PREFIX): value
        for name, value in headers.items()
        if name.startswith(header_names.META_PREFIX)
    }
    write = FramedWrite("/" + unquote(target.removeprefix(WRITE_TARGET)), metadata=metadata)
    sent = without_framed_headers(headers)
    key = sent.pop(header_names.IDEMPOTENCY_KEY)
    end_s = asyncio.get_running_loop().time() + timeout_s
    return await connection.request(method, target, sent, body, None, ResponseDeadline(end_s, end_s), key, write)
