"""The same workload runs in each host that docs/how-to/hosts.md lists. None may hang, warn or leave anything behind."""

from __future__ import annotations

import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection

import pytest

from tests.support.clusters import WAIT_S_MAX, wait_until
from tests.support.repository import ROOT
from tests.system.hosts.conftest import PROGRAMS, Launcher

GUNICORN = "gunicorn --bind unix:http --log-level warning --timeout 240 --graceful-timeout 240"
UNCLOSED_LISTENER = re.compile(r".*unclosed .*laddr=http>\n(.*\n)?.*Enable tracemalloc.*\n")  # gunicorn's
UVICORN = "uvicorn --uds http --log-level warning --lifespan off"
WEB_SERVERS = {
    "gunicorn-sync": f"{GUNICORN} web:wsgi",
    "gunicorn-threads-preload": f"{GUNICORN} --threads 4 --preload web:wsgi",
    "gunicorn-gevent": f"{GUNICORN} --worker-class gevent web:wsgi",
    "gunicorn-gevent-preload": f"{GUNICORN} --worker-class gevent --preload patched_web:wsgi",
    "uvicorn": f"{UVICORN} --loop uvloop web:asgi",
}


@contextmanager
def serving(launcher: Launcher, command: str, stop: signal.Signals) -> Iterator[subprocess.Popen[bytes]]:
    """Run a module until the block ends. It must then exit successfully, and without a message."""
    log = launcher.directory / "log"
    with log.open("wb") as errors:
        process = subprocess.Popen(
            [sys.executable, "-m", *command.split()],
            cwd=launcher.directory,
            env=launcher.environment,
            stderr=errors,
            start_new_session=True,
        )
    try:
        yield process
        process.send_signal(stop)
        assert process.wait(WAIT_S_MAX) == 0
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        print(log.read_text())
    assert UNCLOSED_LISTENER.sub("", log.read_text()) == ""


@pytest.mark.sample(2)
@pytest.mark.parametrize("name", WEB_SERVERS)
def test_web_server(launcher: Launcher, name: str) -> None:
    stop = signal.SIGINT if name == "uvicorn" else signal.SIGTERM  # a graceful shutdown with a normal exit
    address = str(launcher.directory / "http")
    with serving(launcher, WEB_SERVERS[name], stop) as server, closing(HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(WAIT_S_MAX)
        wait_until("the server", lambda: server.poll() is not None or connection.sock.connect_ex(address) == 0)
        connection.request("GET", "/", headers={"Connection": "close"})
        with connection.getresponse() as response:
            assert response.read() == b"done"


def test_celery_prefork_pool(launcher: Launcher) -> None:
    launcher.environment["PYTHONWARNINGS"] += ",ignore:::celery.platforms"  # about running as root
    state = launcher.directory / "state"
    state.touch()
    command = "celery --quiet --app tasks worker --pool prefork --concurrency 1"
    with serving(launcher, command, signal.SIGTERM) as worker:
        wait_until("the task", lambda: worker.poll() is not None or state.read_text())
        assert state.read_text() == "SUCCESS"


@pytest.mark.sample(1)
@pytest.mark.parametrize("method", ["fork", "forkserver", "spawn"])
def test_multiprocessing(launcher: Launcher, method: str) -> None:
    assert launcher.run(sys.executable, PROGRAMS / "processes.py", method) == "done\n"


def test_ipython_kernel(launcher: Launcher) -> None:
    assert launcher.run(sys.executable, PROGRAMS / "notebook.py") == "done\ndone\n"


def test_pyinstaller_executable(launcher: Launcher) -> None:
    # The servers, and what other libraries import if it is installed, only make the build slower.
    unused = "raftfs.server raftfs.testing raftfs.embedded IPython PIL gunicorn hypothesis mypy pygments setuptools"
    build = [sys.executable, "-m", "PyInstaller", "--log-level=ERROR", f"--paths={ROOT}", PROGRAMS / "processes.py"]
    build += [f"--exclude-module={name}" for name in unused.split()]
    subprocess.run(build, cwd=launcher.directory, env=launcher.environment, check=True)
    assert launcher.run("dist/processes/processes", "spawn") == "done\n"
