"""Servers that go silent without closing their connections, as after a power failure."""

import asyncio
import ctypes
import socket
import struct

import pytest
from aiohttp import web

from raftfs import AsyncClient
from raftfs.client.http.channel import CLIENT_UNACKED_S
from tests.support.scripted_server import ScriptedServer, entry

_FOREVER_S = 1000.0
_SO_ATTACH_FILTER = 26
_DROP_ALL = struct.pack("HBBI", 0x06, 0, 0, 0)  # the classic BPF program "return 0"


def _drop_incoming_packets(request: web.BaseRequest) -> None:
    """Make the kernel drop all further packets that arrive on this request's connection."""
    program = ctypes.create_string_buffer(_DROP_ALL)
    sock = request.get_extra_info("socket")
    sock.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(program)))


@pytest.mark.parametrize("after_the_request", [False, True])
async def test_client_fails_over_quickly_from_a_dead_machine(after_the_request: bool) -> None:
    async def respond_and_die(request: web.BaseRequest) -> web.StreamResponse:
        response = await entry(201)(request)
        if after_the_request:
            _drop_incoming_packets(request)
            await asyncio.Event().wait()
        asyncio.get_running_loop().call_later(0.1, _drop_incoming_packets, request)
        return response

    async with ScriptedServer([respond_and_die]) as gone, ScriptedServer([entry(201)]) as other:
        urls = [gone.url, other.url]
        async with AsyncClient(urls, deadline_s=_FOREVER_S, attempt_s=_FOREVER_S) as client, asyncio.timeout(60):
            await client.write("/f", b"x")
            await asyncio.sleep(0 if after_the_request else 0.5)
            await client.write("/g", b"x")
    assert len(gone.seen) == 1
    assert [seen.target for seen in other.seen][-1].endswith("/g")


async def test_busy_server_with_full_buffers_is_waited_for() -> None:
    async def busy(request: web.BaseRequest) -> web.StreamResponse:
        await asyncio.sleep(CLIENT_UNACKED_S + 2)  # meanwhile the client sends far more than the buffers hold
        return await entry(201)(request)

    data = b"x" * 8 * 1024 * 1024
    async with ScriptedServer([busy]) as server, AsyncClient(server.url, attempt_s=_FOREVER_S) as client:
        await client.write("/f", data)
    assert [len(seen.body) for seen in server.seen] == [len(data)]
