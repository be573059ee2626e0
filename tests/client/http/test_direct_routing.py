"""Direct routing bypasses the frontend, but only to verified members, and never causes a request to fail."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest
from aiohttp import web

from raftfs import AsyncClient, limits
from raftfs.client.gateway_client import DoorClient
from tests.support.scripted_server import ScriptedServer, Step, content, entry, held, problem, raw, silence

BIG = bytes(2 * 1024 * 1024)
OFTEN = limits.CLIENT_SHORTCUT_REQUESTS + 1


class Site:
    """A frontend, a leader and a follower, each a separate scripted server."""

    def __init__(self, frontend: ScriptedServer, leader: ScriptedServer, follower: ScriptedServer) -> None:
        self.frontend, self.leader, self.follower = frontend, leader, follower
        self.told = {
            "cluster_id": "c1",
            "identity": "1" * 32,
            "leader": {"id": "n1", "url": leader.url},
            "term": 3,
            "members": [{"id": "n2", "url": follower.url}],
        }
        frontend.leads = leader.leads = {**self.told, "node": "n1"}
        follower.leads = {**self.told, "node": "n2"}
        self.play(entry(201))

    def play(self, step: Step) -> None:
        for server in (self.frontend, self.leader, self.follower):
            server.play(step)

    async def write_often(self, fs: AsyncClient) -> None:
        for _ in range(OFTEN):
            await fs.write("/f", b"x")


@pytest.fixture
async def site() -> AsyncIterator[Site]:
    async with ScriptedServer() as frontend, ScriptedServer() as leader, ScriptedServer() as follower:
        yield Site(frontend, leader, follower)


@pytest.fixture
async def fs(site: Site) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(site.frontend.url) as client:
        yield client


async def test_who_asks_often_asks_the_members(site: Site, fs: AsyncClient) -> None:
    await site.write_often(fs)
    assert (len(site.frontend.seen), len(site.leader.seen)) == (OFTEN - 2, 2)
    assert site.leader.seen[-1].target == "/v1/files/f?forward=never"
    site.play(content(b"x"))
    assert await fs.read("/f") == b"x"
    assert [seen.target for seen in site.follower.seen] == ["/v1/files/f"]
    assert not site.leader.seen, "reads are for any member"
    assert len(site.frontend.asked) == len(site.leader.asked) == len(site.follower.asked) == 1, "they are asked once"


async def test_a_gateway_asks_the_leader_to_read(site: Site) -> None:
    site.play(content(b"x"))
    async with DoorClient(site.frontend.url) as fs:
        for _ in range(OFTEN):
            assert await fs.read("/f") == b"x"
    assert (len(site.frontend.seen), len(site.leader.seen)) == (OFTEN - 2, 2)
    assert not site.follower.seen


async def test_a_gateway_that_only_reads_finds_the_next_leader(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    loop = asyncio.get_running_loop()
    site.play(content(b"x"))
    async with DoorClient(site.frontend.url) as fs:
        for _ in range(OFTEN):
            await fs.read("/f")
        told = {**site.told, "leader": {"id": "n2", "url": site.follower.url}}
        site.frontend.leads, site.follower.leads = {**told, "node": "n1"}, {**told, "node": "n2"}
        await fs.read("/f")
        assert not site.follower.seen
        now_s = loop.time
        monkeypatch.setattr(loop, "time", lambda: now_s() + 61)
        await fs.read("/f")
    assert len(site.follower.seen) == 1


async def test_a_large_file_goes_to_the_leader_at_once(site: Site, fs: AsyncClient) -> None:
    await fs.write("/f", BIG)
    assert not site.frontend.seen
    assert site.leader.seen[0].body == BIG


async def test_what_others_have_to_answer_stays(site: Site, fs: AsyncClient) -> None:
    await site.write_often(fs)
    site.play(content(b"x"))
    await fs.read("/f", consistency="stale")
    site.frontend.play(entry(201))
    await fs.write("/f", iter([BIG, b"comes once"]))
    assert len(site.frontend.seen) == 1
    assert not site.leader.seen
    assert not site.follower.seen


@pytest.mark.parametrize("said", [{"cluster_id": "another"}, {"identity": "2" * 32}, {"node": "n9"}, {"leader": None}])
async def test_an_address_that_leads_to_somebody_else_is_left_alone(site: Site, said: dict[str, object]) -> None:
    site.leader.leads = {**site.told, "node": "n1", **said}
    async with AsyncClient(site.frontend.url, token=f"raftfs_{'a' * 43}") as fs:
        await site.write_often(fs)
        await fs.write("/f", BIG)
        assert len(site.frontend.seen) == OFTEN + 1
        assert not site.leader.seen
        assert len(site.leader.asked) == 1, "not again before a rest"
        assert "Authorization" not in site.leader.asked[0].headers, "it was told who we are"


async def test_servers_that_do_not_say_who_they_are_get_everything(site: Site, fs: AsyncClient) -> None:
    site.frontend.leads = {"leader": None, "term": 0, "node": "n1", "members": []}
    await site.write_often(fs)
    assert len(site.frontend.seen) == OFTEN


async def test_direct_false_asks_nobody(site: Site) -> None:
    async with AsyncClient(site.frontend.url, direct=False) as fs:
        await site.write_often(fs)
        await fs.write("/f", BIG)
    assert not site.frontend.asked


async def _leads_no_more(request: web.BaseRequest) -> web.StreamResponse:
    return web.Response(status=307, headers={"Location": "http://127.0.0.1:1/"})


@pytest.mark.parametrize("trouble", [_leads_no_more, silence, raw(b"no HTTP\r\n\r\n"), problem(500, "internal_error")])
async def test_a_leader_that_does_not_answer_costs_one_attempt(site: Site, fs: AsyncClient, trouble: Step) -> None:
    await site.write_often(fs)
    site.leader.play(trouble)
    site.frontend.play(entry(201))
    assert (await fs.write("/f", b"y")).revision == 7
    [tried], [done] = site.leader.seen, site.frontend.seen
    assert tried.key == done.key, "it could happen twice"
    await fs.write("/f", b"z")
    assert len(site.frontend.seen) == 2


async def test_a_large_body_goes_on_at_the_frontend(site: Site, fs: AsyncClient) -> None:
    async def breaks(request: web.BaseRequest) -> web.StreamResponse:
        await request.content.readexactly(len(BIG) // 2)
        assert request.transport is not None
        request.transport.abort()
        return web.Response()

    site.leader.play(breaks)
    site.frontend.play(held(1_000_000), entry(201))
    await fs.write("/f", BIG)
    assert len(site.frontend.seen[-1].body) == len(BIG) - 1_000_000
