"""The programs of docs/how-to/embedding.md work, in the real web servers and as a PyInstaller executable."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest

from raftfs.testing.ports import free_block, is_port_free
from tests.docs.conftest import DOCUMENTED_PORTS, code_blocks, translate_ports
from tests.embedded.nodes import PRELUDE, WAIT_S, child_pids, configure, is_released
from tests.support.clusters import wait_until
from tests.support.processes import background_process
from tests.support.repository import ROOT

WSGI_APP = """
import os, store
fs = store.node.client()
def app(environ, start_response):
    fs.append("/visits", b".")
    assert store.node.wait_ready().is_leader
    start_response("200 OK", [])
    return [b"%d" % os.getpid()]
"""
ASGI_APP = """
import os, store
async def app(scope, receive, send):
    assert scope["type"] == "http"
    async with store.node.async_client() as fs:
        await fs.append("/visits", b".")
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": b"%d" % os.getpid()})
"""
FROZEN_APP = """
import io, urllib.request, PIL.Image
image = io.BytesIO()
PIL.Image.new("RGB", (8, 8)).save(image, "PNG")
with raftfs.Node(config) as node, node.client() as fs:
    fs.write("/a.png", image.getvalue())
    for target in ("/", "/v1/thumbnails/a.png"):
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(node.url + target) as response:
            print(response.headers.get_content_type())
"""


@pytest.fixture
def ports(tmp_path: Path) -> dict[int, int]:
    """Saves each block under the name in its first line, or else in main.py. Maps documented ports to real ones."""
    first = free_block()
    page = translate_ports((ROOT / "docs/how-to/embedding.md").read_text(), DOCUMENTED_PORTS.start, first)
    for block in code_blocks(page):
        name = block.text.split()[1] if block.text.startswith("# ") else "main.py"
        with (tmp_path / name).open("a") as file:
            file.write(block.text)
    return {port: first + offset for offset, port in enumerate(DOCUMENTED_PORTS)}


def visit(port: int) -> int | None:
    """Return the process ID of the worker that has responded."""
    with suppress(ConnectionError), closing(HTTPConnection("127.0.0.1", port, WAIT_S)) as connection:
        connection.request("GET", "/")
        with connection.getresponse() as response:
            assert response.status == 200
            return int(response.read())
    return None


@pytest.mark.deep
@pytest.mark.usefixtures("ports")
def test_scripts(tmp_path: Path) -> None:
    output = subprocess.check_output([sys.executable, "main.py"], cwd=tmp_path, timeout=WAIT_S)
    assert output == b"leader n1 True\n"


@pytest.mark.parametrize(
    "server",
    [
        "gunicorn",
        pytest.param("gunicorn --preload --threads 2", marks=pytest.mark.deep),
        pytest.param("gunicorn --worker-class gevent", marks=pytest.mark.deep),
        pytest.param("uvicorn", marks=pytest.mark.deep),
    ],
)
def test_workers_share_a_node(tmp_path: Path, ports: dict[int, int], server: str) -> None:
    if server == "uvicorn":
        (tmp_path / "app.py").write_text(ASGI_APP)
        command = [sys.executable, "serve.py"]
    else:
        (tmp_path / "app.py").write_text(WSGI_APP)
        command = [sys.executable, "-P", "-m", *server.split(), "--bind", f"127.0.0.1:{ports[7408]}", "app:app"]
    if "gevent" in server:
        hooks = tmp_path / "gunicorn.conf.py"
        hooks.write_text("import gevent.monkey; gevent.monkey.patch_all()\n" + hooks.read_text())
    log = tmp_path / "log"
    environment = {**os.environ, "HOME": str(tmp_path), "XDG_RUNTIME_DIR": str(tmp_path)}  # gunicorn's control socket
    with log.open("w") as file, background_process(command, cwd=tmp_path, env=environment, stderr=file) as process:
        wait_until("a response", lambda: process.poll() is not None or visit(ports[7408]))
        assert process.poll() is None, log.read_text()
        if server != "uvicorn":  # it abandons the replacement on a slow machine
            before = child_pids(process.pid)
            process.send_signal(signal.SIGHUP)
            wait_until("a new worker", lambda: visit(ports[7408]) not in {None, *before})
    assert process.returncode == 0, log.read_text()
    assert "raftfs" not in log.read_text()
    assert is_port_free(ports[7405])


@pytest.mark.deep
def test_frozen_application_runs_once_and_serves_the_dashboard_and_thumbnails(tmp_path: Path) -> None:
    (config,) = configure(tmp_path)
    (tmp_path / "app.py").write_text('import sys; print("application code", file=sys.stderr)' + PRELUDE + FROZEN_APP)
    build = [sys.executable, "-m", "PyInstaller", "--onefile", "app.py"]
    # Other libraries import these if they are installed, which only makes the build slower.
    build += [f"--exclude-module={name}" for name in ("IPython", "hypothesis", "mypy", "pygments", "setuptools")]
    subprocess.run(build, cwd=tmp_path, check=True)
    command = [tmp_path / "dist/app", config.model_dump_json()]
    result = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S, check=False)
    assert (result.returncode, result.stdout) == (0, "text/html\nimage/webp\n"), result.stderr
    assert result.stderr.count("application code") == 1
    assert is_released(config)
