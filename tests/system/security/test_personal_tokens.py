"""Sessions and personal keys beyond the node that issued them: in caches, open watches and standby clusters."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path

import aiohttp
import pytest

from raftfs import errors, limits
from raftfs.client.caller_authenticator import CallerAuthenticator
from raftfs.client.options import Options
from raftfs.common.net.tokens import digest_of
from raftfs.copying.replication import promote
from raftfs.interfaces.webdav.server import WebdavConfig, WebdavServer
from tests.copying.replication.standby_checker import catch_up
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.system.security.sign_in_site import Site, assert_revoked, issuer, site
from tests.system.security.token_requests import AUTH

__all__ = ["issuer", "site"]

_ENDINGS: dict[str, Callable[[Site], Awaitable[object]]] = {
    "binding deleted": lambda site: site.admin.admin.bindings.delete("staff"),
    "person revoked": lambda site: site.admin.admin.tokens.revoke_person("company:u1"),
    "fewer permissions": lambda site: site.sign_in(groups=["guests"]),
}


@pytest.mark.parametrize("ending", _ENDINGS)
async def test_revoked_key_stops_working_on_fast_paths_in_webdav_and_in_an_open_watch(site: Site, ending: str) -> None:
    await site.admin.admin.bindings.create("guests", "company", "groups", "guests", ["reader:/team"])
    key = await site.client(await site.sign_in()).auth.create_key("laptop")
    client = site.client(key)
    written = await client.write("/team/f", b"x", parents=True)
    watch = client.watch("/team", since=written.revision - 1)
    await anext(watch)
    async with WebdavServer(WebdavConfig("127.0.0.1:0"), CallerAuthenticator(Options((site.url,)))) as webdav:

        async def statuses() -> list[int]:
            found, headers = [], {"Authorization": f"Bearer {key.secret}"}
            for url in (f"{site.url}/v1/files/team/f", f"{webdav.url}/team/f"):
                for method, data in (("GET", None), ("PUT", b"y")):
                    async with aiohttp.request(method, url, headers=headers, data=data) as response:
                        found.append(response.status)
            return found

        assert max(await statuses()) < 300
        await _ENDINGS[ending](site)
        assert await statuses() == [401] * 4
    await site.admin.write("/team/secret", b"")

    async def read_to_the_end() -> None:
        async for events in watch:
            assert "secret" not in repr(events)

    with pytest.raises(errors.Unauthorized):
        await asyncio.wait_for(read_to_the_end(), 60)


async def test_a_person_remains_the_author_of_what_their_sessions_and_keys_wrote(site: Site) -> None:
    session = site.client(await site.sign_in(preferred_username="before"))
    key = site.client(await session.auth.create_key("laptop"))
    await session.write("/team/f", b"1", parents=True)
    await key.write("/team/f", b"2")
    await site.client(await site.sign_in(preferred_username="after")).write("/team/f", b"3")
    await site.admin.admin.tokens.revoke_person("company:u1")
    authors = [one.author for one in (await site.admin.history.list("/team/f")).versions]
    assert [one and (one.id, one.name) for one in authors] == [
        ("person:company:u1", name) for name in ("after", "before", "before")
    ]


async def test_node_s_cache_sees_the_extension_of_a_key(site: Site) -> None:
    await site.admin.admin.cluster.set_settings({"personal_key_s": 1000})
    client = site.client(await site.client(await site.sign_in()).auth.create_key("laptop"))
    before_ms = (await client.auth.whoami()).expires_ms
    await site.admin.admin.cluster.set_settings({"personal_key_s": 2000})
    assert (await client.auth.whoami()).expires_ms == before_ms
    await site.sign_in()
    assert (await client.auth.whoami()).expires_ms >= before_ms + 1_000_000


async def test_further_sessions_give_a_person_no_further_watches(site: Site) -> None:
    service = site.cluster.nodes["n1"].service
    first, second, other = [await site.sign_in(sub=subject) for subject in ("u1", "u1", "u2")]
    async with AsyncExitStack() as stack:

        async def watch(token: str) -> None:
            with service.access.acting_as(await service.access.authenticate(digest=digest_of(token), timeout_s=30)):
                await stack.enter_async_context(service.watches.watch("/team", None, 30.0))

        for _ in range(limits.WATCHERS_MAX // 2):
            await watch(first.secret)
        with pytest.raises(errors.Overloaded, match="reserved"):
            await watch(second.secret)
        await watch(other.secret)


async def test_bindings_are_replicated_but_sessions_and_personal_keys_are_not(site: Site, tmp_path: Path) -> None:
    async with AsyncExitStack() as stack:
        auth = AUTH.model_copy(update={"providers": [site.issuer.provider()]})
        cluster = InProcessCluster(tmp_path / "standby", nodes=1, cluster_id="standby", auth=auth)
        standby = Site(await stack.enter_async_context(cluster), site.issuer, stack)
        sites = site.admin, standby.admin
        await standby.admin.admin.bindings.create("own", "company", "groups", "staff", ["admin:/"])
        await site.admin.admin.bindings.create("guests", "company", "groups", "guests", ["reader:/team"])
        session = await site.sign_in()
        key = await site.client(session).auth.create_key("laptop")
        await catch_up(sites, extras=["tokens"])
        assert [one.name for one in await standby.admin.admin.bindings.list()] == ["own"]
        await catch_up(sites, extras=["tokens", "bindings"])
        assert await standby.admin.admin.bindings.list() == await site.admin.admin.bindings.list()
        assert await standby.admin.admin.tokens.list() == await standby.admin.admin.tokens.list_person() == []
        for credential in (session, key):
            await assert_revoked(standby.client(credential))

        local_key = await standby.client(await standby.sign_in()).auth.create_key("standby")
        guest = standby.client(await standby.sign_in(sub="u2", groups=["guests"]))
        reader = site.client(await site.admin.admin.tokens.create("reader", ["reader:/"]))
        with pytest.raises(errors.Forbidden, match="requires the permission admin:/"):
            await catch_up((reader, standby.admin), extras=["bindings"])
        await site.admin.admin.bindings.create("guests", "company", "groups", "guests", ["reader:/public"])
        await catch_up(sites, extras=["bindings"])
        await assert_revoked(guest)
        await promote(standby.admin)
        await standby.client(local_key).write("/team/f", b"x", parents=True)
