"""A request head has the same effect whether it arrives in one packet or in several."""

import asyncio
from urllib.parse import urlsplit

import msgspec

from raftfs.common.net.frames import Connection
from raftfs.common.protocol.multiplexing_protocol import (
    PROTOCOL,
    UPGRADE_RESPONSE,
    UPGRADE_TARGET,
    FramedRequest,
    FramedResponse,
    encode_headers,
)
from raftfs.limits import HEADER_LINE_BYTES_MAX, PLAIN_WAIT_S_MAX
from tests.common.http.echo_server import url
from tests.support.raw_http import request, send_raw

__all__ = ["url"]


async def test_long_header_is_rejected_even_if_it_arrives_at_once(url: str) -> None:
    response = await send_raw(url, request("GET", "/v1/files/a", X="a" * (HEADER_LINE_BYTES_MAX + 1)))
    assert response is not None
    assert response.status == 431


async def test_connection_stays_multiplexed_after_an_upgrade_in_two_packets(url: str) -> None:
    reader, writer = await asyncio.open_connection(urlsplit(url).hostname, urlsplit(url).port)
    upgrade = request("GET", UPGRADE_TARGET, Connection="Upgrade", Upgrade=PROTOCOL)
    writer.write(upgrade[:20])
    await asyncio.sleep(0.001)
    writer.write(upgrade[20:])
    assert await reader.readuntil(b"\r\n\r\n") == UPGRADE_RESPONSE
    await asyncio.sleep(2 * PLAIN_WAIT_S_MAX)

    frames = asyncio.Queue[bytes]()
    connection = Connection(
        frame_bytes_max=1024,
        on_frame=lambda _, frame: frames.put_nowait(bytes(frame)),
        on_lost=lambda _: frames.put_nowait(b""),
    )
    writer.transport.set_protocol(connection)
    connection.connection_made(writer.transport)
    connection.send(msgspec.msgpack.encode(FramedRequest(1, "PUT", "/v1/files/a", encode_headers([]), b"echo")))
    assert msgspec.msgpack.decode(await frames.get(), type=FramedResponse).body == b"echo"
    connection.close()
