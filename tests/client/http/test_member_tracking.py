"""A client learns of new members and forgets removed ones, but never leaves its cluster, its TLS or its proxy."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack

import pytest

from raftfs import AsyncClient
from raftfs.client.http.routing.known_members import KnownMembers
from raftfs.errors import DeadlineExceeded, Unavailable
from raftfs.models import LeaderStatus
from tests.support.scripted_server import ScriptedServer, content, problem

TOKEN = f"raftfs_{'a' * 43}"
A, B, C = (f"https://{name}:7401" for name in "abc")


def status(node: str, members: list[str], leader: str | None, term: int = 1, identity: str = "1") -> LeaderStatus:
    """Return the response of ``node``. Each member's URL is also its ID."""
    return LeaderStatus.model_validate(
        {
            "cluster_id": "c",
            "identity": identity,
            "node": node,
            "term": term,
            "leader": leader and {"id": leader, "url": leader},
            "members": [{"id": url, "url": url} for url in members],
        }
    )


def grown_to_three() -> KnownMembers:
    known = KnownMembers((A,))
    for _ in range(2):
        known.update({url: status(url, [A, B, C], A) for url in known.urls_to_query})
    assert known.urls == (A, B, C)
    return known


def test_removed_endpoint_is_used_only_while_no_member_responds() -> None:
    known = grown_to_three()
    known.update({A: status(A, [A, B, C], A), B: status(B, [B, C], B, term=2)})
    assert list(known.urls) == [B, C]
    known.update({A: status(A, [A, B, C], A)})  # its list is outdated
    assert list(known.urls) == [A, B, C]
    known.update({A: status(A, [A], A, term=9, identity="2"), B: status(B, [B, C], B, term=2)})  # a reused address
    assert list(known.urls) == [B, C]


def test_only_the_leader_removes_members() -> None:
    known = grown_to_three()
    known.update({A: status(A, [A], None)})
    assert list(known.urls) == [A, B, C]
    known.update({A: status(A, [A, C], A)})
    assert list(known.urls) == [A, C]


def test_members_are_forgotten_when_the_endpoint_leads_to_another_cluster() -> None:
    known = grown_to_three()
    known.update({A: status(A, [A], A, identity="2"), B: status(B, [A, B, C], B, term=2)})
    assert known.urls == (A,)
    assert known.urls_to_query == [A]


def test_member_is_used_only_after_it_has_confirmed_its_identity() -> None:
    known = KnownMembers((A,))
    unreachable, other_node = "https://d", "https://e"
    members = [A, B, C, unreachable, other_node]
    known.update({A: status(A, members, A)})
    assert list(known.urls) == [A]
    foreign = status(B, [B, "https://f"], B, term=9, identity="2")
    known.update({A: status(A, members, A), B: foreign, C: status(C, members, A), other_node: status(C, members, A)})
    assert list(known.urls) == [A, C]
    assert known.urls_to_query == members


@pytest.mark.parametrize(
    ("endpoint", "member", "is_used"),
    [
        (A, "http://127.0.0.1:1", False),
        ("http://127.0.0.1:1", "http://b", False),
        ("http://127.0.0.1:1", B, True),
        ("http://a", "http://b", True),
        ("http://a", "ftp://b", False),
    ],
)
def test_member_must_be_as_secure_as_the_endpoints(endpoint: str, member: str, is_used: bool) -> None:
    known = KnownMembers((endpoint,))
    known.update({endpoint: status(endpoint, [endpoint, member], endpoint)})
    assert (member in known.urls_to_query) == is_used


def test_client_of_a_frontend_or_proxy_learns_no_members() -> None:
    known = KnownMembers(("https://proxy",))
    known.update({"https://proxy": status(A, [A, B], A)})
    assert known.is_behind_proxy
    assert known.urls_to_query == ["https://proxy"]


@pytest.fixture
async def servers() -> AsyncIterator[list[ScriptedServer]]:
    async with AsyncExitStack() as stack:
        started = [await stack.enter_async_context(ScriptedServer()) for _ in range(3)]
        urls = [server.url for server in started]
        for number, server in enumerate(started):
            server.leader_info = status(server.url, urls, urls[0]).model_dump()
            server.play(content(b"%d" % number))
        yield started


async def test_client_falls_back_to_a_member_after_all_endpoints_and_returns(servers: list[ScriptedServer]) -> None:
    first, second, learned = servers
    async with AsyncClient([first.url, second.url], token=TOKEN) as client:
        await client._transport.channel.failover.refresh()
        assert "Authorization" not in learned.leader_queries[0].headers
        first.play(problem(503, "unavailable"), content(b"0"))
        assert await client.read("/f") == b"1"
        second.play(problem(503, "unavailable"))
        assert await client.read("/f") == b"0"
        first.play(problem(503, "unavailable"))
        assert await client.read("/f") == b"2"

        async with AsyncClient([first.url, second.url]) as created_later:
            assert await created_later.read("/f") == b"2"
        async with AsyncClient([first.url, second.url], direct=False) as pinned:
            with pytest.raises((Unavailable, DeadlineExceeded)):
                await pinned.read("/f", timeout=0.3)

        second.play(content(b"1"))
        await client._transport.channel.failover.refresh()
        assert await client.read("/f") == b"1"
