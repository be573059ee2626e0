"""Requests with another Origin, on frontends, leaders and followers. ``system/api_clients`` uses a real browser."""

from contextlib import AsyncExitStack
from itertools import product
from pathlib import Path

import aiohttp
import pytest

from raftfs import AsyncClient
from raftfs.common.net.tls import client_context
from raftfs.config import FrontendConfig
from raftfs.server.frontend import Frontend
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.support.ports import free_address
from tests.system.security.nodes import tls_cluster
from tests.system.security.token_requests import AUTH, ROOT, HttpResponse, send
from tests.system.tls.invalid_certificates import valid_certificate

APP = "https://app.example.org"
ALLOW = "Access-Control-Allow-Origin"


async def allow(url: str, *origins: str) -> None:
    assert (await send(url, "PUT", "/v1/cluster/cors", ROOT, {"origins": origins})).status == 200


async def preflight(url: str, origin: str, **headers: str) -> HttpResponse:
    return await send(url, "OPTIONS", "/v1/files/f", Origin=origin, Access_Control_Request_Method="PUT", **headers)


async def is_allowed(url: str, origin: str) -> bool:
    """Also assert that a preflight, a write and a read agree."""
    asked = await preflight(url, origin)
    written = await send(url, "PUT", "/v1/dirs/d", ROOT, Origin=origin)
    read = await send(url, "GET", "/v1/dirs/", ROOT, Origin=origin)
    allowed = asked.status == 204
    assert written.code == ("" if allowed else "forbidden")
    for response in (asked, written, read):
        assert response.headers.get(ALLOW) == (origin if allowed else None)
        assert "Access-Control-Allow-Credentials" not in response.headers
    return allowed


async def test_every_server_follows_the_list_at_once(tmp_path: Path) -> None:
    async with (
        InProcessCluster(tmp_path, nodes=3, auth=AUTH) as cluster,
        Frontend(FrontendConfig(listen=free_address(), nodes=cluster.urls)) as frontend,
    ):
        for url in (frontend.url, *cluster.urls):
            assert not await is_allowed(url, APP)
            await allow(cluster.urls[0], "https://*.example.org")
            assert await is_allowed(url, APP)
            for other in ("http://app.example.org", f"{APP}:8443", f"{APP}.example.com"):
                assert not await is_allowed(url, other)
            await allow(cluster.urls[0], "*")
            assert not await is_allowed(url, "null")  # stored pages have this origin
            names = "authorization,raftfs-forwarded,X-Forwarded-Host,forwarded,*,raftfs-meta-a"
            asked = await preflight(url, APP, Access_Control_Request_Headers=names)
            assert asked.headers["Access-Control-Allow-Headers"] == "authorization, raftfs-meta-a"
            await allow(cluster.urls[0])


async def test_without_access_control_only_exact_origins_are_allowed(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=1) as cluster:
        [url] = cluster.urls
        assert not await is_allowed(url, APP)
        await allow(url, "*", "https://*.example.org")
        assert not await is_allowed(url, APP)
        await allow(url, APP)
        assert await is_allowed(url, APP)


async def test_page_cannot_use_the_browsers_certificate_or_cookies(tmp_path: Path) -> None:
    async with (
        tls_cluster(tmp_path, auth=AUTH.model_copy(update={"frontends": ["frontend"]})) as cluster,
        AsyncClient(cluster.frontend, ca=cluster.ca / "ca.crt", token=ROOT) as root,
    ):
        await root.admin.tokens.allow_certificate("alice", ["writer:/"])
        await root.admin.cluster.set_cors(["*"])
        files = valid_certificate(cluster.ca, "alice")
        connector = aiohttp.TCPConnector(ssl=client_context(files.ca, files.cert, files.key))
        page = {"Origin": APP, "Cookie": f"raftfs_download={ROOT}"}
        with_token = page | {"Authorization": f"Bearer {ROOT}"}
        await root.write("/f", b"")
        async with aiohttp.ClientSession(connector=connector) as browser:
            for url, method in product(cluster.urls.values(), ("PUT", "GET")):
                for headers, status in (({}, 200), (page, 401), (with_token, 200)):
                    async with browser.request(method, f"{url}/v1/files/f", headers=headers) as response:
                        assert response.status == status, (url, method, headers)


async def test_password_cookie_of_a_link_works_only_on_its_own_origin(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=1, auth=AUTH) as cluster, AsyncClient(cluster.urls, token=ROOT) as root:
        await root.admin.cluster.set_cors([APP])
        await root.write("/f", b"secret")
        link = await root.shares.create("/f", password="open")
        assert "Set-Cookie" not in (await send(link, "POST", "", body=b"password=open", Origin=APP)).headers
        cookie = (await send(link, "POST", "", body=b"password=open")).headers["Set-Cookie"].partition(";")[0]
        for headers, status in (
            ({"Origin": APP}, 401),
            ({"Sec-Fetch-Site": "same-site", "Sec-Fetch-Dest": "image"}, 401),
            ({"Sec-Fetch-Site": "same-site", "Sec-Fetch-Dest": "document"}, 200),
            ({"Sec-Fetch-Site": "same-origin", "Sec-Fetch-Dest": "image"}, 200),
        ):
            assert (await send(link, "GET", "", Cookie=cookie, **headers)).status == status, headers


@pytest.mark.deep
async def test_frontend_without_nodes_shows_its_errors_only_to_known_origins(tmp_path: Path) -> None:
    async with AsyncExitStack() as nodes:
        cluster = await nodes.enter_async_context(InProcessCluster(tmp_path, nodes=1, auth=AUTH))
        await allow(cluster.urls[0], APP)
        async with Frontend(FrontendConfig(listen=free_address(), nodes=cluster.urls)) as frontend:
            assert await is_allowed(frontend.url, APP)
            await nodes.aclose()
            for origin, shown_to in ((APP, APP), ("https://other.example.org", None)):
                response = await send(frontend.url, "PUT", "/v1/dirs/d", ROOT, Origin=origin, Raftfs_Timeout="1")
                assert (response.status, response.json["outcome"]) == (503, "not_applied")
                assert response.headers.get(ALLOW) == shown_to
