"""Runs the configurations of docs/operations/reverse-proxy.md in real nginx and Caddy, before a frontend or a node."""

from __future__ import annotations

import asyncio
import re
import ssl
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from urllib.parse import urljoin

import aiohttp
import pytest
from selenium.webdriver.common.keys import Keys
from yarl import URL

from raftfs.testing import LocalCluster
from raftfs.testing.ports import free_ports
from tests.docs.conftest import code_blocks
from tests.server.dashboard.browser import chromium
from tests.server.dashboard.helpers import row
from tests.system.operations.proxies import MANUAL_PAGE, running_proxy
from tests.system.tls.invalid_certificates import valid_certificate

MIB = 1024 * 1024
CLIENT_ADDRESS = "127.0.0.2"
"""A local address that is not a trusted proxy."""


def documented_config(language: str, folder: Path, port: int, server: str) -> str:
    """Return a configuration from the manual, with its addresses and file names replaced for the test."""
    found = next(each.text for each in code_blocks(MANUAL_PAGE.read_text()) if each.language == language)
    files = valid_certificate(folder / "ca", "proxy")
    changes = {
        "http://127.0.0.1:7400": server,
        "127.0.0.1:7400": server.removeprefix("http://"),
        "listen 443": f"listen 127.0.0.1:{port}",
        "/etc/ssl/files.example.org.crt": str(files.cert),
        "/etc/ssl/files.example.org.key": str(files.key),
        "files.example.org {": f"https://127.0.0.1:{port} {{\nbind 127.0.0.1\ntls {files.cert} {files.key}",
        "files.example.org": "127.0.0.1",
    }
    for shown, used in changes.items():
        found = found.replace(shown, used)
    return found


def nginx(folder: Path, port: int, server: str) -> list[str]:
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    temp_paths = "".join(f"{kind}_temp_path {folder / kind};\n" for kind in kinds)
    about = (
        f"daemon off; pid {folder / 'pid'}; error_log stderr; events {{}}\nhttp "
        f"{{ access_log off; gzip on;\n{temp_paths}"
    )
    (folder / "nginx.conf").write_text(f"{about}{documented_config('nginx', folder, port, server)}}}\n")
    return ["nginx", "-e", "stderr", "-p", str(folder), "-c", str(folder / "nginx.conf")]


def caddy(folder: Path, port: int, server: str) -> list[str]:
    about = "{\nadmin off\nauto_https disable_redirects\n}\n"
    (folder / "Caddyfile").write_text(about + documented_config("text", folder, port, server))
    return ["caddy", "run", "--config", str(folder / "Caddyfile"), "--adapter", "caddyfile"]


@pytest.fixture(scope="module")
def url() -> str:
    return f"https://127.0.0.1:{free_ports(1)[0]}/store"


@pytest.fixture(scope="module")
def cluster(url: str) -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, auth=True, public_url=url, trusted_proxies=["127.0.0.1"]) as cluster:
        yield cluster


@pytest.fixture(params=["nginx frontend", "nginx n1", "caddy frontend"])
def proxy(request: pytest.FixtureRequest, cluster: LocalCluster, url: str, tmp_path: Path) -> Iterator[str]:
    """Run a proxy in front of a server, and yield the server's name."""
    program, server = request.param.split()
    port = URL(url).port or 0
    command = {"nginx": nginx, "caddy": caddy}[program](tmp_path, port, cluster.url_of(server))
    with running_proxy(command, tmp_path, port):
        yield server


def token(cluster: LocalCluster) -> str:
    assert cluster.token is not None
    return cluster.token.read_text().strip()


@pytest.fixture
async def page(proxy: str, cluster: LocalCluster, url: str, tmp_path: Path) -> AsyncIterator[aiohttp.ClientSession]:
    """A session that sends requests as the dashboard does."""
    context = ssl.create_default_context(cafile=tmp_path / "ca" / "ca.crt")
    headers = {"Authorization": f"Bearer {token(cluster)}", "Origin": str(URL(url).origin())}
    connector = aiohttp.TCPConnector(ssl=context, local_addr=(CLIENT_ADDRESS, 0))
    async with aiohttp.ClientSession(f"{url}/", headers=headers, connector=connector) as session:
        yield session


async def test_proxy_preserves_origins_etags_paths_and_metadata(
    proxy: str, cluster: LocalCluster, url: str, page: aiohttp.ClientSession, tmp_path: Path
) -> None:
    async with page.put("v1/files/page.html", data=b"<p>" * 1000, headers={"Content-Type": "text/html"}) as response:
        assert response.ok
    async with page.put("v1/files/page.html", headers={"Origin": "https://elsewhere.example"}) as response:
        assert response.status == 403
    async with page.get("v1/files/page.html", headers={"Accept-Encoding": "gzip"}) as response:
        assert re.fullmatch(r'"r\d+"', response.headers["ETag"]), "an ETag that If-Match would not take"
    async with page.put(URL(f"{url}/v1/files/a/../b", encoded=True), data=b"x") as response:
        assert (response.status, response.headers["Raftfs-Error"]) == (400, "invalid_path")
    async with page.get(URL(url)) as response:
        assert (response.status, str(response.url)) == (200, f"{url}/"), "where the links of the page lead somewhere"
    async with page.get("openapi.json") as response:
        assert urljoin(str(response.url), (await response.json())["servers"][0]["url"]) == url
    async with page.post("v1/uploads", params={"path": "/later"}, headers={"Upload-Length": "1"}) as response:
        assert response.headers["Location"].startswith("/store/v1/uploads/")
    if proxy == "n1":
        assert f'address="{CLIENT_ADDRESS}"' in cluster.log_path("n1").read_text()

    metadata = {"with_underscore": "a", "with.dot": "b", "größe": "ü" * 3000}
    with cluster.client(url, ca=tmp_path / "ca" / "ca.crt", direct=False) as client:
        odd = "/50%25 off?#ü;+&='.txt"
        client.write(odd, b"odd", metadata=metadata)
        assert client.stat(odd).metadata == metadata
        assert client.read(odd) == b"odd"


async def test_proxy_streams_request_bodies_and_events_without_buffering(page: aiohttp.ClientSession) -> None:
    async def body() -> AsyncIterator[bytes]:
        yield bytes(MIB)
        while True:  # until the server behind the proxy has the request, but not yet its whole body
            async with page.get("metrics") as response:
                found = re.search(r"^raftfs_http_requests_in_flight (\d)", await response.text(), re.MULTILINE)
            if found is not None and int(found[1]) >= 3:  # this request, the watch and the upload
                break
            await asyncio.sleep(0.02)
        yield bytes(4 * MIB)

    async with page.get("v1/watch") as events:
        while await events.content.readline() != b"\n":
            pass
        async with page.put("v1/files/long", data=body()) as response:
            assert (await response.json())["size"] == 5 * MIB
        while b'"path":"/long"' not in await events.content.readline():
            pass
        assert events.connection is not None
        assert events.connection.transport is not None
        events.connection.transport.abort()  # otherwise it waits for the proxy to close the connection


@pytest.mark.parametrize("proxy", ["nginx frontend"], indirect=True)
def test_dashboard_works_under_a_path_prefix(proxy: str, cluster: LocalCluster, url: str, tmp_path: Path) -> None:
    source = tmp_path / "from the page.txt"
    source.write_text("hello")
    with chromium(tmp_path / "browser") as browser:
        browser.send_cdp("Security.setIgnoreCertificateErrors", ignore=True)
        browser.open(f"{url}/")
        browser.find("#token").send_keys(token(cluster), Keys.ENTER)
        browser.find("#state", "Online")
        browser.chrome.find_element("id", "picked").send_keys(str(source))
        browser.find("#rows .name a", source.name)
        browser.click(f"{row(source.name)} .size")
        browser.click("#selection button", "Download")
        assert browser.take_download() == b"hello"
        browser.click("#selection button", "Share")
        browser.click("dialog button", "Create link")
        link = browser.find("#secret").get_attribute("value") or ""
        browser.click("dialog button", "Done")
        browser.wait_gone("dialog[open]")
        assert link.startswith(f"{url}/s/")
        browser.click("#views a", "Administration")
        browser.find("#events li", source.name)
        assert not browser.console_errors()
        browser.open(link)
        browser.find("h1", source.name)
        with cluster.client() as client:
            client.remove(f"/{source.name}")
