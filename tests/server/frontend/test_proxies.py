"""Behaviour behind a reverse proxy. ``tests/system/operations/test_reverse_proxy.py`` uses real proxies."""

import tomllib
from collections.abc import AsyncIterator

import aiohttp
import pytest

from raftfs.config import FrontendConfig
from raftfs.server.frontend import Frontend
from tests.docs.conftest import code_blocks
from tests.server.frontend.scripted_node import Exchange, ScriptedNode
from tests.support.ports import free_address
from tests.support.repository import ROOT

PUBLIC_URL = "https://files.example.org/store"
PUBLIC_ORIGIN = "https://files.example.org"
MANUAL_PAGE = ROOT / "docs" / "operations" / "reverse-proxy.md"


async def echo_client_address(exchange: Exchange) -> None:
    """Respond with the client address that the node received, and with a Content-Location header."""
    await exchange.read_body()
    await exchange.respond(200, exchange.headers["raftfs-client"].encode(), Content_Location="/v1/files/a")


@pytest.fixture
async def node() -> AsyncIterator[ScriptedNode]:
    async with ScriptedNode(echo_client_address) as node:
        yield node


def proxied_frontend(node: ScriptedNode, *trusted: str, public_url: str | None = PUBLIC_URL) -> Frontend:
    config = FrontendConfig(
        listen=free_address(), nodes=[node.url], public_url=public_url, trusted_proxies=list(trusted)
    )
    return Frontend(config)


@pytest.mark.parametrize(
    ("trusted", "headers", "client"),
    [
        ((), {"X-Forwarded-For": "192.0.2.7"}, "127.0.0.1"),
        (("10.0.0.0/8",), {"X-Forwarded-For": "192.0.2.7"}, "127.0.0.1"),
        (("127.0.0.0/8",), {"X-Forwarded-For": "192.0.2.7"}, "192.0.2.7"),
        (("127.0.0.1",), {"X-Forwarded-For": "203.0.113.9, 192.0.2.7"}, "192.0.2.7"),  # the client set the first
        (("127.0.0.1", "10.0.0.0/8"), {"X-Forwarded-For": "192.0.2.7, 10.1.2.3"}, "192.0.2.7"),
        (("127.0.0.1", "10.0.0.0/8"), {"X-Forwarded-For": "10.9.9.9, 10.1.2.3"}, "10.9.9.9"),
        (("127.0.0.1",), {"X-Forwarded-For": "[2001:db8::1]:4711"}, "2001:db8::1"),
        (("127.0.0.1",), {"X-Forwarded-For": "nobody"}, "127.0.0.1"),
        (("127.0.0.1",), {"Forwarded": 'for=203.0.113.9, for="192.0.2.7:4711";proto=https'}, "192.0.2.7"),
        (("127.0.0.1",), {"Forwarded": "for=_hidden"}, "127.0.0.1"),
        (("127.0.0.1",), {"Forwarded": "for=203.0.113.9", "X-Forwarded-For": "192.0.2.7"}, "192.0.2.7"),
        (("127.0.0.1",), {}, "127.0.0.1"),
    ],
)
async def test_only_trusted_proxies_can_set_the_client_address(
    node: ScriptedNode, http: aiohttp.ClientSession, trusted: tuple[str, ...], headers: dict[str, str], client: str
) -> None:
    async with (
        proxied_frontend(node, *trusted) as frontend,
        http.get(f"{frontend.url}/v1/files/a", headers=headers) as response,
    ):
        assert await response.text() == client
    assert not {"forwarded", "x-forwarded-for"} & set(node.requests[-1].headers), (
        "a node could take it for a proxy's word"
    )


@pytest.mark.parametrize(
    ("trusted", "headers", "status"),
    [
        ((), {"Origin": PUBLIC_ORIGIN}, 200),
        ((), {"Origin": "http://files.example.org"}, 403),
        ((), {"Origin": "https://elsewhere.example"}, 403),
        ((), {"Origin": "null"}, 403),
        ((), {"Origin": "https://b.example", "X-Forwarded-Host": "b.example"}, 403),
        (("127.0.0.1",), {"Origin": "https://b.example", "X-Forwarded-Host": "b.example"}, 200),
        (("127.0.0.1",), {"Origin": "https://b.example", "Forwarded": "for=192.0.2.7;host=b.example"}, 200),
        (("127.0.0.1",), {"Origin": "https://elsewhere.example", "X-Forwarded-Host": "b.example"}, 403),
    ],
)
async def test_writes_are_allowed_only_from_the_public_origin(
    node: ScriptedNode, http: aiohttp.ClientSession, trusted: tuple[str, ...], headers: dict[str, str], status: int
) -> None:
    async with (
        proxied_frontend(node, *trusted) as frontend,
        http.put(f"{frontend.url}/v1/files/a", data=b"x", headers=headers) as response,
    ):
        assert response.status == status
        assert status == 200 or "set public_url" in await response.text()


@pytest.mark.parametrize(
    ("trusted", "target", "status", "place"),
    [
        ((), "/store/v1/files/a", 200, "/store/v1/files/a"),
        ((), "/v1/files/a", 200, "/v1/files/a"),  # a client that bypasses the proxy
        (("127.0.0.1",), "/v1/files/a", 200, "/store/v1/files/a"),  # the proxy has stripped the prefix
        ((), "/storehouse/v1/files/a", 404, None),
        ((), "/store/store/v1/files/a", 404, None),
        ((), "/store", 308, "/store/"),
        ((), "/store/", 200, None),
        ((), "/store/ui/main.js", 200, None),
    ],
)
async def test_proxy_url_prefix_is_stripped_from_requests_and_added_to_locations(
    node: ScriptedNode, http: aiohttp.ClientSession, trusted: tuple[str, ...], target: str, status: int, place: str
) -> None:
    async with (
        proxied_frontend(node, *trusted) as frontend,
        http.get(frontend.url + target, allow_redirects=False) as response,
    ):
        assert response.status == status
        assert (response.headers.get("Location") or response.headers.get("Content-Location")) == place
    targets = [exchange.target for exchange in node.requests if exchange.target != "/readyz"]  # a slow read's probe
    assert targets in ([], ["/v1/files/a"])


def test_documented_proxy_configuration_is_valid() -> None:
    (shown,) = [
        block.text for block in code_blocks(MANUAL_PAGE.read_text(encoding="utf-8")) if block.language == "toml"
    ]
    config = FrontendConfig(**tomllib.loads(shown))
    assert config.public_url == PUBLIC_URL
    assert config.guarded
