"""Direct routing bypasses the frontend, but only to verified members, and never causes a request to fail."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from aiohttp import web

from raftfs import AsyncClient, limits
from raftfs.client.gateway_client import GatewayClient
from raftfs.client.http.credentials import Credentials
from raftfs.client.http.routing.endpoints import CLIENT_SHORTCUT_REQUESTS
from raftfs.client.http.transport import CLIENT_SHORTCUT_S_MAX
from raftfs.common.net.tokens import make_token
from raftfs.common.outgoing import route_log
from raftfs.common.protocol.key_listing import KeyListingPage, encode_page
from raftfs.interfaces.mount.store_client import MountClient
from tests.support.scripted_server import (
    ScriptedServer,
    Step,
    content,
    entry,
    never_respond,
    problem,
    raw,
    upload_offset,
)
from tests.support.three_services import until

BIG = bytes(2 * 1024 * 1024)
REQUESTS_TO_ROUTE = CLIENT_SHORTCUT_REQUESTS + 1


class ScriptedCluster:
    """A frontend, a leader and a follower, each a separate scripted server."""

    def __init__(self, frontend: ScriptedServer, leader: ScriptedServer, follower: ScriptedServer) -> None:
        self.frontend, self.leader, self.follower = frontend, leader, follower
        self.leader_status = {
            "cluster_id": "c1",
            "identity": "1" * 32,
            "leader": {"id": "n1", "url": leader.url},
            "term": 3,
            "members": [{"id": "n2", "url": follower.url}],
        }
        frontend.leader_info = leader.leader_info = {**self.leader_status, "node": "n1"}
        follower.leader_info = {**self.leader_status, "node": "n2"}
        self.play(entry(201))

    def play(self, step: Step) -> None:
        for server in (self.frontend, self.leader, self.follower):
            server.play(step)

    async def write_until_routed(self, fs: AsyncClient) -> None:
        for _ in range(REQUESTS_TO_ROUTE):
            await fs.write("/f", b"x")


@pytest.fixture
async def site() -> AsyncIterator[ScriptedCluster]:
    async with ScriptedServer() as frontend, ScriptedServer() as leader, ScriptedServer() as follower:
        yield ScriptedCluster(frontend, leader, follower)


@pytest.fixture
async def fs(site: ScriptedCluster) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(site.frontend.url) as client:
        yield client


async def test_client_routes_directly_after_enough_requests(site: ScriptedCluster, fs: AsyncClient) -> None:
    await site.write_until_routed(fs)
    assert (len(site.frontend.seen), len(site.leader.seen)) == (REQUESTS_TO_ROUTE - 2, 2)
    assert site.leader.seen[-1].target == "/v1/files/f?forward=never"
    site.play(content(b"x"))
    assert await fs.read("/f") == b"x"
    assert [seen.target for seen in site.leader.seen + site.follower.seen] == ["/v1/files/f"]
    assert (
        len(site.frontend.leader_queries) == len(site.leader.leader_queries) == len(site.follower.leader_queries) == 1
    ), "they are asked once"


async def test_gateway_client_reads_from_the_leader(site: ScriptedCluster) -> None:
    site.play(content(b"x"))
    async with GatewayClient(site.frontend.url) as fs:
        for _ in range(REQUESTS_TO_ROUTE):
            assert await fs.read("/f") == b"x"
    assert (len(site.frontend.seen), len(site.leader.seen)) == (REQUESTS_TO_ROUTE - 2, 2)
    assert not site.follower.seen


async def test_rate_limit_of_one_caller_keeps_the_route_of_the_others(site: ScriptedCluster) -> None:
    async with GatewayClient(site.frontend.url) as fs:
        await site.write_until_routed(fs)
        site.leader.play(problem(429, "too_many_requests"))
        await fs.acting_as(Credentials(make_token())).write("/f", b"x")
        assert site.leader.seen
        assert fs.cached_leader_url == site.leader.url


async def test_gateway_client_lists_keys_at_the_leader(site: ScriptedCluster) -> None:
    site.play(content(encode_page(KeyListingPage([], None, 1))))
    async with GatewayClient(site.frontend.url) as fs:
        for _ in range(REQUESTS_TO_ROUTE):
            await fs.list_keys_page("/d")
    assert (len(site.frontend.seen), len(site.leader.seen)) == (REQUESTS_TO_ROUTE - 2, 2)


async def test_rename_and_plain_listing_bypass_the_frontend(site: ScriptedCluster, fs: AsyncClient) -> None:
    await site.write_until_routed(fs)
    site.play(entry(200))
    await fs.rename("/f", "/g")
    assert [seen.target for seen in site.leader.seen] == ["/v1/rename?forward=never"]
    site.play(content(b'{"entries": [], "next": null, "revision": 1}'))
    assert [one async for one in fs.list("/d")] == []
    assert not site.frontend.seen
    assert [one async for one in fs.list("/d", recursive=True)] == []
    assert len(site.frontend.seen) == 1


async def test_read_only_gateway_client_discovers_a_new_leader(
    site: ScriptedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    loop = asyncio.get_running_loop()
    site.play(content(b"x"))
    async with GatewayClient(site.frontend.url) as fs:
        for _ in range(REQUESTS_TO_ROUTE):
            await fs.read("/f")
        status = {**site.leader_status, "leader": {"id": "n2", "url": site.follower.url}}
        site.frontend.leader_info, site.follower.leader_info = {**status, "node": "n1"}, {**status, "node": "n2"}
        await fs.read("/f")
        assert not site.follower.seen
        now_s = loop.time
        monkeypatch.setattr(loop, "time", lambda: now_s() + 61)
        await fs.read("/f")
    assert len(site.follower.seen) == 1


async def test_large_upload_goes_to_the_leader_immediately(site: ScriptedCluster, fs: AsyncClient) -> None:
    await fs.write("/f", BIG)
    assert not site.frontend.seen
    assert site.leader.seen[0].body == BIG


async def test_large_range_is_read_from_a_member_immediately(site: ScriptedCluster, fs: AsyncClient) -> None:
    site.play(content(b"x"))
    await fs.read("/f", stop=limits.CHUNK_BYTES - 1)
    await fs.read("/f", stop=limits.CHUNK_BYTES)
    assert (len(site.frontend.seen), len(site.leader.seen + site.follower.seen)) == (1, 1)


async def test_streamed_writes_go_to_the_leader_too(site: ScriptedCluster, fs: AsyncClient) -> None:
    await site.write_until_routed(fs)
    site.play(entry(201))
    await fs.write("/f", iter([BIG, b"comes once"]))
    assert [seen.body for seen in site.leader.seen] == [BIG + b"comes once"]
    assert not site.frontend.seen


@pytest.mark.parametrize("said", [{"cluster_id": "another"}, {"identity": "2" * 32}, {"node": "n9"}, {"leader": None}])
async def test_member_url_that_fails_verification_is_not_used(site: ScriptedCluster, said: dict[str, object]) -> None:
    site.leader.leader_info = {**site.leader_status, "node": "n1", **said}
    async with AsyncClient(site.frontend.url, token=f"raftfs_{'a' * 43}") as fs:
        await site.write_until_routed(fs)
        await fs.write("/f", BIG)
        assert len(site.frontend.seen) == REQUESTS_TO_ROUTE + 1
        assert not site.leader.seen
        assert len(site.leader.leader_queries) == 1, "not again before a rest"
        assert "Authorization" not in site.leader.leader_queries[0].headers, "it was told who we are"


async def test_endpoint_gets_all_requests_if_it_names_no_members(site: ScriptedCluster, fs: AsyncClient) -> None:
    site.frontend.leader_info = {"leader": None, "term": 0, "node": "n1", "members": []}
    await site.write_until_routed(fs)
    assert len(site.frontend.seen) == REQUESTS_TO_ROUTE


async def test_direct_false_disables_member_discovery(site: ScriptedCluster) -> None:
    async with AsyncClient(site.frontend.url, direct=False) as fs:
        await site.write_until_routed(fs)
        await fs.write("/f", BIG)
    assert not site.frontend.leader_queries


async def _redirect_as_follower(request: web.BaseRequest) -> web.StreamResponse:
    return web.Response(status=307, headers={"Location": "http://127.0.0.1:1/"})


@pytest.mark.parametrize(
    "trouble", [_redirect_as_follower, never_respond, raw(b"no HTTP\r\n\r\n"), problem(500, "internal_error")]
)
async def test_failing_leader_costs_one_attempt_before_fallback(
    site: ScriptedCluster, fs: AsyncClient, trouble: Step
) -> None:
    await site.write_until_routed(fs)
    site.leader.play(trouble)
    site.frontend.play(entry(201))
    assert (await fs.write("/f", b"y")).revision == 7
    [tried], [done] = site.leader.seen, site.frontend.seen
    assert tried.key == done.key, "it could happen twice"
    await fs.write("/f", b"z")
    assert len(site.frontend.seen) == 2


@pytest.mark.parametrize(
    ("client", "code", "lines"),
    [(GatewayClient, "unavailable", 1), (GatewayClient, "overloaded", 0), (AsyncClient, "unavailable", 0)],
)
async def test_only_a_gateway_logs_that_it_avoids_a_failed_leader(
    site: ScriptedCluster, caplog: pytest.LogCaptureFixture, client: type[AsyncClient], code: str, lines: int
) -> None:
    caplog.set_level("INFO", route_log.__name__)
    async with client(site.frontend.url) as fs:
        await site.write_until_routed(fs)
        site.leader.play(problem(503, code, "not_applied"))
        await asyncio.gather(*(fs.write("/f", b"y") for _ in range(3)))
    assert [message.split(" while ")[0] for message in caplog.messages] == [f"avoiding {site.leader.url}"] * lines


async def test_gateway_logs_an_unusable_leader_url_and_the_outage_of_an_endpoint(
    site: ScriptedCluster, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    loop = asyncio.get_running_loop()
    caplog.set_level("INFO", route_log.__name__)
    site.leader.leader_info = None
    async with GatewayClient(site.frontend.url) as fs:
        await site.write_until_routed(fs)
        site.frontend.play(problem(503, "unavailable", "not_applied"), entry(201))
        await fs.write("/f", b"y")
        real_time = loop.time
        monkeypatch.setattr(loop, "time", lambda: real_time() + 11)
        await fs.write("/f", b"y")
    assert [message.split(" while ")[0] for message in caplog.messages] == [
        f"avoiding {site.leader.url}",
        f"avoiding {site.frontend.url}",
        f"no longer avoiding {site.frontend.url}: it serves requests again",
    ]


def delayed(delay_s: float) -> Step:
    async def step(request: web.BaseRequest) -> web.StreamResponse:
        await asyncio.sleep(delay_s)
        return await entry(201)(request)

    return step


def routes_directly(fs: AsyncClient) -> bool:
    return fs._transport.channel.router.cached_leader_url is not None


async def test_leader_that_sheds_a_write_keeps_the_next_ones(site: ScriptedCluster, fs: AsyncClient) -> None:
    await site.write_until_routed(fs)
    site.leader.play(problem(503, "overloaded", "not_applied"), entry(201))
    site.frontend.play(entry(201))
    for _ in range(3):
        await fs.write("/f", b"y")
    assert (len(site.leader.seen), len(site.frontend.seen)) == (3, 1)


@pytest.mark.parametrize(("failure", "is_busy"), [(never_respond, True), (_redirect_as_follower, False)])
@pytest.mark.parametrize("client", [AsyncClient, GatewayClient, MountClient])
async def test_leader_that_serves_others_is_busy_unless_it_says_otherwise(
    site: ScriptedCluster, client: type[AsyncClient], failure: Step, is_busy: bool
) -> None:
    served = asyncio.Event()

    async def fail_later(request: web.BaseRequest) -> web.StreamResponse:
        await served.wait()
        return await failure(request)

    async with client(site.frontend.url) as fs:
        await site.write_until_routed(fs)
        site.leader.play(fail_later, entry(201))
        stalled = asyncio.create_task(fs.write("/f", b"y"))
        await until(lambda: bool(site.leader.seen))
        await fs.write("/g", b"y")
        served.set()
        await stalled
        assert routes_directly(fs) == is_busy


async def test_client_returns_to_the_leader_of_a_slow_cluster_and_stays(site: ScriptedCluster, fs: AsyncClient) -> None:
    await site.write_until_routed(fs)
    site.leader.play(never_respond)
    site.frontend.play(delayed(CLIENT_SHORTCUT_S_MAX + 0.1))
    await fs.write("/f", b"y")
    assert not routes_directly(fs)
    site.play(delayed(CLIENT_SHORTCUT_S_MAX + 0.1))
    await asyncio.gather(*(fs.write("/f", b"y") for _ in range(REQUESTS_TO_ROUTE)))
    site.frontend.play(entry(201))
    await fs.write("/f", b"y")
    assert not site.frontend.seen


async def test_discovery_does_not_queue_behind_slow_requests(site: ScriptedCluster, fs: AsyncClient) -> None:
    site.frontend.play(never_respond)
    waiting = [asyncio.create_task(fs.admin.cluster.status()) for _ in range(limits.CLIENT_CONNECTIONS_MAX)]
    await until(lambda: len(site.frontend.seen) >= limits.CLIENT_CONNECTIONS_MAX)
    await fs.write("/f", BIG)
    assert site.leader.seen
    for call in waiting:
        call.cancel()
    await asyncio.gather(*waiting, return_exceptions=True)


async def test_interrupted_direct_upload_resumes_at_the_frontend(site: ScriptedCluster, fs: AsyncClient) -> None:
    async def abort_halfway(request: web.BaseRequest) -> web.StreamResponse:
        await request.content.readexactly(len(BIG) // 2)
        assert request.transport is not None
        request.transport.abort()
        return web.Response()

    site.leader.play(abort_halfway)
    site.frontend.play(upload_offset(1_000_000), entry(201))
    await fs.write("/f", BIG)
    assert len(site.frontend.seen[-1].body) == len(BIG) - 1_000_000
