"""Runs the configurations of docs/operations/reverse-proxy.md in real nginx, Caddy and Traefik."""

import asyncio
import gzip
import os
import re
import ssl
from collections.abc import AsyncIterator, Iterator
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path
from urllib.parse import urljoin

import aiohttp
import boto3
import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from selenium.webdriver.common.keys import Keys
from yarl import URL

from raftfs.testing import LocalCluster
from raftfs.testing.ports import free_ports
from tests.docs.conftest import code_blocks
from tests.server.dashboard.helpers import row, start_browser
from tests.support.clusters import wait_until
from tests.support.included_files import read_with_includes
from tests.system.operations.proxies import MANUAL_PAGE, running_proxy
from tests.system.tls.invalid_certificates import valid_certificate

MIB = 1024 * 1024
CLIENT_ADDRESS = "127.0.0.2"
"""A local address that is not a trusted proxy."""


def documented_configs(language: str, folder: Path, port: int, server: str, gateway: str) -> list[str]:
    """Return configurations from the manual, with only their addresses and file names replaced. The frontend's host
    name becomes 127.0.0.1, and the gateway's localhost."""
    files = valid_certificate(folder / "ca", "proxy")
    changes = {
        "127.0.0.1:7400": server.removeprefix("http://"),
        "127.0.0.1:7410": gateway.removeprefix("http://"),
        "listen 443": f"listen 127.0.0.1:{port}",
        '":443"': f"127.0.0.1:{port}",
        "/etc/traefik": str(folder),
    }
    for name, host in {"files.example.org": "127.0.0.1", "s3.example.org": "localhost"}.items():
        changes[f"/etc/ssl/{name}.crt"] = str(files.cert)
        changes[f"/etc/ssl/{name}.key"] = str(files.key)
        changes[f"{name} {{"] = f"https://{host}:{port} {{\nbind 127.0.0.1\ntls {files.cert} {files.key}"
        changes[name] = host
    configs = [each.text for each in code_blocks(read_with_includes(MANUAL_PAGE)) if each.language == language]
    for shown, used in changes.items():
        configs = [config.replace(shown, used) for config in configs]
    return configs


def nginx(folder: Path, configs: list[str]) -> list[str]:
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    temp_paths = "".join(f"{kind}_temp_path {folder / kind};\n" for kind in kinds)
    about = (
        f"daemon off; pid {folder / 'pid'}; error_log stderr; events {{}}\nhttp "
        f"{{ access_log off; gzip on;\n{temp_paths}"
    )
    (folder / "nginx.conf").write_text(f"{about}{configs[0]}}}\n")
    return ["nginx", "-e", "stderr", "-p", str(folder), "-c", str(folder / "nginx.conf")]


def caddy(folder: Path, configs: list[str]) -> list[str]:
    about = "{\nadmin off\nauto_https disable_redirects\n}\n"
    (folder / "Caddyfile").write_text(about + configs[0])
    return ["caddy", "run", "--config", str(folder / "Caddyfile"), "--adapter", "caddyfile"]


def traefik(folder: Path, configs: list[str]) -> list[str]:
    static, dynamic = configs
    (folder / "traefik.yml").write_text("global: {checkNewVersion: false, sendAnonymousUsage: false}\n" + static)
    (folder / "raftfs.yml").write_text(dynamic)
    return ["traefik", f"--configFile={folder / 'traefik.yml'}"]


PROXIES = {"nginx": (nginx, "nginx"), "caddy": (caddy, "text"), "traefik": (traefik, "yaml")}
"""The function that returns a proxy's command, and the language of its code blocks."""


def send_to_gateway(
    url: str, ca: Path, method: str, path: str, headers: dict[str, str], body: bytes | None = None
) -> tuple[int, bytes]:
    """Send a request through the proxy, with no other header than these and Host."""
    context = ssl.create_default_context(cafile=ca)
    with closing(HTTPSConnection("localhost", URL(url).port, context=context, timeout=60)) as connection:
        connection.putrequest(method, path, skip_accept_encoding=True)
        for name, value in headers.items():
            connection.putheader(name, value)
        connection.endheaders(body)
        response = connection.getresponse()
        return response.status, response.read()


def has_loaded_routes(url: str, ca: Path) -> bool:
    """Traefik listens before it has read its routes and certificates."""
    try:
        status, _ = send_to_gateway(url, ca, "GET", "/livez", {})
    except OSError:
        return False
    return status == 200


@pytest.fixture(scope="module")
def url() -> str:
    return f"https://127.0.0.1:{free_ports(1)[0]}/store"


@pytest.fixture(scope="module")
def cluster(url: str) -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, auth=True, s3=True, public_url=url, trusted_proxies=["127.0.0.1"]) as cluster:
        yield cluster


@pytest.fixture(params=["nginx frontend", "nginx n1", "caddy frontend", "traefik frontend"])
def proxy(request: pytest.FixtureRequest, cluster: LocalCluster, url: str, tmp_path: Path) -> Iterator[str]:
    """Run a proxy in front of a server, and yield the server's name."""
    program, server = request.param.split()
    port = URL(url).port or 0
    prepare, language = PROXIES[program]
    configs = documented_configs(language, tmp_path, port, cluster.url_of(server), cluster.url_of("s3"))
    with running_proxy(prepare(tmp_path, configs), tmp_path, port):
        wait_until("the routes", lambda: has_loaded_routes(url, tmp_path / "ca" / "ca.crt"))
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


class SignerOfAllHeaders(S3SigV4Auth):
    """Like Net::Amazon::S3, and unlike boto3, it also signs Expect."""

    def headers_to_sign(self, request):
        headers = super().headers_to_sign(request)
        if "Expect" in request.headers:
            headers["expect"] = request.headers["Expect"]
        return headers


@pytest.mark.parametrize("proxy", [f"{program} frontend" for program in PROXIES], indirect=True)
def test_s3_clients(proxy: str, cluster: LocalCluster, url: str, tmp_path: Path) -> None:
    keys = cluster.s3_environment["AWS_ACCESS_KEY_ID"], cluster.s3_environment["AWS_SECRET_ACCESS_KEY"]
    endpoint = f"https://localhost:{URL(url).port}"
    ca = tmp_path / "ca" / "ca.crt"
    bucket = os.urandom(8).hex()

    def send_signed(method: str, key: str, headers: dict[str, str], body: bytes | None = None) -> tuple[int, bytes]:
        request = AWSRequest(method, f"{endpoint}/{bucket}/{key}", headers, body)
        SignerOfAllHeaders(Credentials(*keys), "s3", "us-east-1").add_auth(request)
        assert all(name.lower() in request.headers["Authorization"] for name in headers)
        return send_to_gateway(url, ca, method, f"/{bucket}/{key}", dict(request.headers), body)

    config = Config(retries={"total_max_attempts": 1}, proxies={})
    session = boto3.Session(*keys, region_name="us-east-1")
    with closing(session.client("s3", endpoint_url=endpoint, verify=str(ca), config=config)) as s3:
        s3.create_bucket(Bucket=bucket)
        odd = {"Bucket": bucket, "Key": "a/50%25 off?#ü;+&='.txt"}
        content = os.urandom(2 * MIB)
        metadata = {"with_underscore": "a", "with.dot": "b"}
        s3.put_object(**odd, Body=content, Metadata=metadata)
        response = s3.get_object(**odd)
        assert response["Body"].read() == content
        assert {name.lower(): value for name, value in response["Metadata"].items()} == metadata
        presigned = s3.generate_presigned_url("get_object", odd).removeprefix(endpoint)
        assert send_to_gateway(url, ca, "GET", presigned, {}) == (200, content)

    no_body = {"Content-Length": "0"}
    assert send_signed("PUT", "key", {"Expect": "100-continue", "Content-Length": "4"}, b"data") == (200, b"")
    assert send_signed("GET", "key", no_body) == (200, b"data")
    assert send_signed("HEAD", "key", no_body) == (200, b"")
    assert send_signed("DELETE", "key", no_body) == (204, b"")

    compressed = gzip.compress(b"text")
    send_signed("PUT", "gzip", {"Content-Encoding": "gzip", "Content-Length": str(len(compressed))}, compressed)
    assert send_signed("GET", "gzip", {}) == (200, compressed)


@pytest.mark.parametrize("proxy", ["nginx frontend"], indirect=True)
def test_dashboard_works_under_a_path_prefix(proxy: str, cluster: LocalCluster, url: str, tmp_path: Path) -> None:
    source = tmp_path / "from the page.txt"
    source.write_text("hello")
    with start_browser(tmp_path / "browser") as browser:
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
