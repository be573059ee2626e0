"""A server that stops while it is accepting a connection closes that connection."""

import asyncio
import socket
from contextlib import AsyncExitStack, suppress

import pytest

from raftfs.common.http import HttpMetrics, HttpServer, Request, Response
from raftfs.common.net.addresses import split_address
from tests.support.ports import free_address, peer_transport


class _EmptyApp:
    def __init__(self) -> None:
        self.metrics, self.deadline_s, self.has_audit_log = HttpMetrics(), 60.0, False

    async def respond(self, request: Request) -> Response:
        return Response(b"")


@pytest.mark.parametrize("iterations", range(5))  # accepting takes several iterations of the event loop
@pytest.mark.parametrize("port", ["peer", "client"])
async def test_connection_that_arrives_during_shutdown_is_closed(port: str, iterations: int) -> None:
    address = free_address()
    with socket.socket() as client:
        async with AsyncExitStack() as stack:
            if port == "peer":
                transport = peer_transport("a", {"a": address})
                await transport.start()
                stack.push_async_callback(transport.stop)
            else:
                await stack.enter_async_context(HttpServer(_EmptyApp(), address))
            client.connect(split_address(address))
            client.setblocking(False)
            for _ in range(iterations):
                await asyncio.sleep(0)
        with suppress(ConnectionResetError):
            assert await asyncio.wait_for(asyncio.get_running_loop().sock_recv(client, 1), 5) == b""
