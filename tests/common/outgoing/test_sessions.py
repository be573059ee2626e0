"""aiohttp sessions for requests to nodes."""

import asyncio
import socket

import pytest

from raftfs.common.outgoing.sessions import NodeConnector, new_session


async def test_closing_a_session_closes_the_connection_of_an_abandoned_upload() -> None:
    sockets, is_stalled = [], asyncio.Event()

    async def body():
        is_stalled.set()
        yield bytes(32 * 1024**2)

    with socket.create_server(("127.0.0.1", 0)) as never_reading:
        async with new_session(NodeConnector(on_socket=sockets.append), 60) as session:
            url = f"http://127.0.0.1:{never_reading.getsockname()[1]}/"
            upload = asyncio.ensure_future(session.put(url, data=body()))
            await is_stalled.wait()
            upload.cancel()
            with pytest.raises(asyncio.CancelledError):
                await upload
        assert [one.fileno() for one in sockets] == [-1]
