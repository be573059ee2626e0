"""A reader delays only what it reads, the status names it, and revoking its token ends the delay."""

import asyncio

import aiohttp
import pytest

from raftfs import AsyncClient, errors
from raftfs.diagnosis import find_problems
from raftfs.server.service.read_holds import READ_HOLDS_MAX, Claim, ReadHolds
from raftfs.server.state.commands import ReadHold
from tests.support.clusters import SMALL_RESERVE_BYTES, run_cluster

pytestmark = pytest.mark.cluster

LARGE = bytes(24 * 1024 * 1024)  # larger than the socket buffers


@pytest.fixture(scope="module")
def cluster():
    options = {"reserve_bytes": SMALL_RESERVE_BYTES, "chunk_grace_s": 3, "collect_period_s": 0.5}
    with run_cluster(nodes=3, auth=True, **options) as cluster:
        yield cluster


@pytest.fixture
async def root(cluster):
    async with AsyncClient(cluster.url, token=f"@{cluster.token}") as root:
        await root.admin.cluster.set_settings({"history_age_s": 5})
        await root.write("/web/places.db", LARGE, parents=True)
        await root.write("/secret", b"secret")
        yield root


async def delete_permanently(root, path):
    await root.history.delete(path, [(await root.stat(path)).revision])


async def wait_for_reader(root, token):
    async with asyncio.timeout(60):
        while True:
            status = await root.admin.cluster.status()
            if [(reader.token, reader.delays) for reader in status.readers] == [(token, "erasure")]:
                return status
            await asyncio.sleep(0.1)


async def test_open_file_delays_only_its_own_erasure_until_its_token_is_revoked(cluster, root):
    token = await root.admin.tokens.create("web", ["reader:/web"])
    async with AsyncClient(cluster.url, token=token) as web, web.open("/web/places.db", "rb") as file:
        await delete_permanently(root, "/secret")
        assert (await root.admin.cluster.wait_erased(timeout=60)).readers == []

        await delete_permanently(root, "/web/places.db")
        status = await wait_for_reader(root, "web")
        assert (status.readers[0].token, status.readers[0].path) == ("web", "/web/places.db")
        assert status.readers[0].age_s > 0
        assert status.readers[0].describe() in [problem.what for problem in find_problems(status, [])]
        with pytest.raises(errors.DeadlineExceeded, match="token web has been reading"):
            await root.admin.cluster.wait_erased(timeout=3)
        assert (await web.admin.cluster.status()).readers == []
        assert await file.read() == LARGE

        await root.admin.tokens.revoke("web")
        await root.admin.cluster.wait_erased(timeout=90)


@pytest.mark.parametrize(("route", "path"), [("files", "/web/places.db"), ("archive", "/web")])
async def test_stalled_download_from_a_follower_is_named(cluster, root, route, path):
    follower = min({*cluster.nodes} - {cluster.leader()})
    token = await root.admin.tokens.create(route, ["reader:/web"])
    async with (
        aiohttp.ClientSession(headers={"Authorization": f"Bearer {token}"}) as http,
        http.get(f"{cluster.url_of(follower)}/v1/{route}{path}") as download,
    ):
        await download.content.readexactly(1)
        await delete_permanently(root, "/web/places.db")
        (reader,) = (await wait_for_reader(root, route)).readers
        assert (reader.token, reader.path, reader.member) == (route, path, follower)
        assert len(await download.content.read()) >= len(LARGE) - 1


async def test_one_token_cannot_take_all_holds():
    holds = ReadHolds()
    claims = [Claim(ReadHold(f"/{number}", 1), False, "greedy", "open") for number in range(READ_HOLDS_MAX)]
    assert sum(holds.renew(claim, 600) for claim in claims) == READ_HOLDS_MAX // 2
    assert holds.renew(claims[0], 600)
    assert holds.renew(claims[-1]._replace(token="other"), 600)
    holds.release(claims[0])
    assert holds.renew(claims[-1], 600)


async def test_requests_for_holds_are_rate_limited_apart_from_other_requests(cluster, root):
    token = await root.admin.tokens.create("limited", ["reader:/web"], requests_per_s=1)
    revision = await root.revision()
    url = f"{cluster.url_of(cluster.leader())}/v1/files/web/places.db"
    async with aiohttp.ClientSession(headers={"Authorization": f"Bearer {token}"}) as session, asyncio.timeout(60):
        while (await session.head(f"{url}?revision={revision}&hold=true")).status != 429:
            pass
        assert (await session.head(url)).status == 200
