"""Half-open connections to the peer port, as a machine that loses power leaves them behind."""

import asyncio

import msgspec

from raftfs.server.consensus.transport.compatibility import local_versions
from raftfs.server.consensus.transport.peer_port import PEER_CONNECTIONS_MAX, PeerHello, PeerWelcome
from tests.support.ports import free_address, peer_transport


async def handshake(port: int) -> tuple[PeerWelcome | None, asyncio.StreamWriter]:
    """Connect as member b, and leave the connection open."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    raw = msgspec.msgpack.encode(PeerHello("c", "b", "a", "raft", local_versions()))
    writer.write(len(raw).to_bytes(4, "big") + raw)
    try:
        length = int.from_bytes(await reader.readexactly(4), "big")
        return msgspec.msgpack.decode(await reader.readexactly(length), type=PeerWelcome), writer
    except asyncio.IncompleteReadError, ConnectionResetError:
        return None, writer


async def test_repeatedly_reconnecting_member_is_never_locked_out() -> None:
    address = free_address()
    transport = peer_transport("a", {"a": address, "b": "127.0.0.1:1"})
    await transport.start()
    writers = []
    try:
        async with asyncio.timeout(20):
            for life in range(PEER_CONNECTIONS_MAX + 10):
                welcome, writer = await handshake(int(address.rsplit(":", 1)[1]))
                writers.append(writer)
                assert welcome is not None, f"locked out in life {life}"
                assert welcome.refused is None
    finally:
        for writer in writers:
            writer.close()
        await transport.stop()
