"""A page on another origin uses the HTTP API in Chromium."""

import json
import shutil
import threading
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from raftfs.client import Client
from raftfs.testing import LocalCluster
from raftfs.testing.ports import HOST
from tests.docs.conftest import code_blocks
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import start_browser
from tests.support.repository import ROOT

BLOCKED = ("TypeError: Failed to fetch", "TypeError: NetworkError when attempting to fetch resource.")
"""What Chromium and Firefox report when they block a request."""


@pytest.fixture(scope="module")
def origin(node_modules: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Serves a page with tus-js-client and the manual's ``watch``. It has the API's host, so it shares its cookies."""
    site = tmp_path_factory.mktemp("site")
    shutil.copy(node_modules / "tus-js-client/dist/tus.min.js", site)
    guide = (ROOT / "docs/how-to/http-api.md").read_text(encoding="utf-8")
    [example] = [block.text for block in code_blocks(guide) if block.language == "javascript"]
    (site / "index.html").write_text(f'<script src="tus.min.js"></script><script>{example}</script>')
    with ThreadingHTTPServer((HOST, 0), partial(SimpleHTTPRequestHandler, directory=site)) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield f"http://{HOST}:{server.server_port}"
        server.shutdown()
        thread.join()


@pytest.fixture(scope="module")
def browser(origin: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    with start_browser(tmp_path_factory.mktemp("browser")) as browser:
        yield browser


@pytest.fixture(autouse=True)
def allowed_page(browser: Browser, origin: str, client: Client) -> None:
    client.admin.cluster.set_cors([origin])
    browser.open(origin)


def run(browser: Browser, api: str, token: str, script: str) -> Any:
    """Return the result of an asynchronous script, or the text of its exception."""
    return browser.run(f"""
        const [api, token] = {json.dumps([api, token])};
        const headers = {{Authorization: `Bearer ${{token}}`}};
        return (async () => {{ {script} }})().catch(String);
    """)


@pytest.mark.parametrize("server", ["frontend", "n1"])
def test_page_writes_reads_uploads_and_watches(
    browser: Browser, cluster: LocalCluster, client: Client, token: str, server: str
) -> None:
    script = """
        const url = `${api}/v1/files/app/note`;
        const written = await fetch(`${url}?parents`, {
            method: "PUT", body: "hello", headers: {...headers, "Raftfs-Meta-State": "draft"}});
        const read = await fetch(url, {headers});
        const cached = await fetch(url, {headers});
        const swap = {method: "PUT", body: "swapped", headers: {...headers, "If-Match": read.headers.get("ETag")}};
        const swapped = await (await fetch(url, swap)).json();
        const late = await (await fetch(url, swap)).json();
        const invalid = await (await fetch(`${api}/v1/no-such-route`, {headers})).json();
        const events = watch(api, token, "/app", swapped.revision);
        const next = events.next();
        await new Promise((onSuccess, onError) => new tus.Upload(new Blob(["x".repeat(3e6)]), {
            endpoint: `${api}/v1/uploads`, headers, metadata: {path: "/app/large"}, chunkSize: 2e6, onSuccess, onError,
        }).start());
        const event = (await next).value;
        await events.return();
        return [written.status, await read.text(), cached.headers.get("Raftfs-Meta-State"), late.code, invalid.code,
                event.changes[0].path];
    """
    api = cluster.url if server == "frontend" else cluster.url_of(server)
    expected = [201, "hello", "draft", "precondition_failed", "no_such_route", "/app/large"]
    assert run(browser, api, token, script) == expected
    assert client.read("/app/large") == b"x" * 3_000_000
    client.remove("/app", recursive=True)


def test_watch_of_the_guide_starts_now_without_a_revision(browser: Browser, cluster: LocalCluster, token: str) -> None:
    script = """
        const events = watch(api, token, "/ticks");
        let event;
        const next = events.next().then((result) => { event = result.value; });
        for (let tick = 0; !event && tick < 500; tick++) {  // until the watch has started
            await Promise.race([next, fetch(`${api}/v1/files/ticks`, {method: "PUT", body: "", headers})]);
        }
        await events.return();
        return event.changes[0].path;
    """
    assert run(browser, cluster.url, token, script) == "/ticks"


def test_removed_origin_can_neither_read_nor_write(
    browser: Browser, cluster: LocalCluster, client: Client, token: str
) -> None:
    client.write("/public", b"for all", public=True)
    read = 'return (await fetch(`${api}/v1/files/public?v=2`, {cache: "no-store"})).text()'
    write = 'return (await fetch(`${api}/v1/files/once`, {method: "PUT", body: "x", headers})).status'
    assert run(browser, cluster.url, token, read) == "for all"
    assert run(browser, cluster.url, token, write) == 201
    client.remove("/once")
    client.admin.cluster.set_cors([])
    assert run(browser, cluster.url, token, read) in BLOCKED
    assert run(browser, cluster.url, token, write) in BLOCKED  # although the browser has cached the preflight
    assert not client.exists("/once")


def test_cookies_do_not_work_from_an_allowed_origin(
    browser: Browser, cluster: LocalCluster, client: Client, token: str
) -> None:
    client.write("/private", b"secret")
    browser.run(f"document.cookie = 'raftfs_download={token}; Path=/v1/files/private'")
    read = 'return (await fetch(`${api}/v1/files/private`, {credentials: "%s"})).status'
    assert run(browser, cluster.url, token, read % "include") in BLOCKED
    assert run(browser, cluster.url, token, read % "same-origin") == 401
    browser.open(f"{cluster.url}/livez")
    assert run(browser, cluster.url, token, read % "include") == 200
