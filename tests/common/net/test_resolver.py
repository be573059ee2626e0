"""The resolver with a name server that the test controls."""

import asyncio
import queue
import socket
from collections.abc import Iterator

import pytest

from raftfs.common.net.resolver import Resolver
from tests.support.polling import until
from tests.support.ports import free_address, peer_transport

TEMPORARY_FAILURE = socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
UNKNOWN_NAME = socket.gaierror(socket.EAI_NONAME, "Name or service not known")


class NameServer:
    """Each lookup blocks until there is an item in ``responses``."""

    def __init__(self) -> None:
        self.responses: queue.Queue[list[str] | OSError] = queue.Queue()
        self.lookups = 0

    def __call__(self, host: str) -> list[str]:
        self.lookups += 1
        if isinstance(response := self.responses.get(), OSError):
            raise response
        return response


@pytest.fixture
def server() -> Iterator[NameServer]:
    yield (server := NameServer())
    for _ in range(server.lookups):
        server.responses.put(UNKNOWN_NAME)


async def resolve_until_lookup(resolver: Resolver, server: NameServer, number: int) -> list[str]:
    while server.lookups < number:
        await resolver.resolve("db.test")
        await asyncio.sleep(0)
    return await resolver.resolve("db.test")


async def test_callers_share_one_lookup_that_survives_their_cancellation(server: NameServer) -> None:
    resolver = Resolver(server)
    for _ in range(50):
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(resolver.resolve("db.test"), 0.001)
    server.responses.put(["127.0.0.7"])
    assert await resolver.resolve("db.test") == ["127.0.0.7"]
    assert server.lookups == 1


async def test_cached_address_is_used_while_the_name_server_hangs_or_fails(server: NameServer) -> None:
    resolver = Resolver(server, fresh_s=0.0)
    server.responses.put(["127.0.0.7"])
    await resolver.resolve("db.test")
    assert await resolve_until_lookup(resolver, server, 2) == ["127.0.0.7"]
    server.responses.put(TEMPORARY_FAILURE)
    assert await resolve_until_lookup(resolver, server, 3) == ["127.0.0.7"]
    server.responses.put(["127.0.0.8"])
    assert await resolve_until_lookup(resolver, server, 4) == ["127.0.0.8"]


async def test_the_address_of_a_deleted_name_is_dropped(server: NameServer) -> None:
    resolver = Resolver(server, fresh_s=0.0)
    for response in (["127.0.0.7"], UNKNOWN_NAME, UNKNOWN_NAME):
        server.responses.put(response)
    await resolver.resolve("db.test")
    with pytest.raises(socket.gaierror, match="not known"):
        await resolve_until_lookup(resolver, server, 4)


async def test_resolution_is_not_charged_to_the_connect_timeout(server: NameServer) -> None:
    async def attempt(address: str) -> str:
        if address == "127.0.0.7":
            await asyncio.Event().wait()
        return address

    asyncio.get_running_loop().call_later(0.1, server.responses.put, ["127.0.0.7", "127.0.0.8"])
    assert await Resolver(server).connect("db.test", attempt, 0.01) == "127.0.0.8"


async def test_listen_address_lookup_retries_a_temporary_failure(server: NameServer) -> None:
    server.responses.put(TEMPORARY_FAILURE)
    server.responses.put(["127.0.0.1"])
    assert await Resolver(server).resolve_listen_address("db.test") == ["127.0.0.1"]


async def test_member_reports_a_dns_failure_and_connects_later(server: NameServer) -> None:
    members = {"a": free_address(), "b": free_address()}
    host, port = members["b"].split(":")
    a = peer_transport("a", members | {"b": f"b.test:{port}"}, resolver=Resolver(server))
    b = peer_transport("b", members)
    await a.start()
    await b.start()
    try:
        server.responses.put(TEMPORARY_FAILURE)
        await until(lambda: "the name b.test cannot be resolved (Temporary failure" in (a.outage_reason("b") or ""))
        server.responses.put([host])
        await until(lambda: a.outage_reason("b") is None)
    finally:
        await a.stop()
        await b.stop()
