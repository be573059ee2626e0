"""The same workload runs in each host of docs/how-to/python.md. None may hang, warn or leave anything behind."""

import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest
from PyInstaller.lib.modulegraph.modulegraph import ModuleGraph, SourceModule

from tests.support.clusters import WAIT_S_MAX, wait_until
from tests.support.host_resources import require_libpython
from tests.support.repository import ROOT
from tests.system.hosts.conftest import PROGRAMS, Launcher

GUNICORN = "gunicorn --bind unix:http --log-level warning --timeout 240 --graceful-timeout 240"
UNCLOSED_LISTENER = re.compile(r".*unclosed .*laddr=http>\n(.*\n)?.*Enable tracemalloc.*\n")  # gunicorn's
UVICORN = "uvicorn --uds http --log-level warning --lifespan off --ws none"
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
    with serving(launcher, WEB_SERVERS[name], stop) as server:
        request_workload(launcher, server)


def test_uwsgi(launcher: Launcher) -> None:
    options = (
        "--master --processes 2 --enable-threads --need-app --http-socket http --logto uwsgi.log --master-fifo fifo"
    )
    log = launcher.directory / "uwsgi.log"
    # Without its hooks, uWSGI may fork while the client's thread holds the GIL, which the worker then never gets.
    options += " --py-call-uwsgi-fork-hooks --hook-accepting print:ACCEPTING"
    with serving(launcher, f"run_uwsgi {options} --module forking_web:wsgi", signal.SIGINT) as server:
        request_workload(launcher, server)
        # A worker that is still starting misses the signal.
        wait_until("both workers", lambda: log.read_text().splitlines().count("ACCEPTING") == 2)
        (launcher.directory / "fifo").write_text("q")  # a graceful shutdown, in which the workers finalize Python
        server.wait(WAIT_S_MAX)
    assert not re.search("Traceback|Exception|Warning|Unclosed|NO MERCY", log.read_text()), log.read_text()


def request_workload(launcher: Launcher, server: subprocess.Popen[bytes]) -> None:
    address = str(launcher.directory / "http")
    with closing(HTTPConnection("localhost")) as connection:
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
    require_libpython()
    # The servers, and what other libraries import if it is installed, only make the build slower.
    unused = "raftfs.server raftfs.testing raftfs.embedded IPython PIL gunicorn hypothesis mypy pygments setuptools"
    build = [sys.executable, "-m", "PyInstaller", "--log-level=ERROR", f"--paths={ROOT}", PROGRAMS / "processes.py"]
    build += [f"--exclude-module={name}" for name in unused.split()]
    subprocess.run(build, cwd=launcher.directory, env=launcher.environment, check=True)
    assert launcher.run("dist/processes/processes", "spawn") == "done\n"


def test_pyinstaller_follows_lazy_imports(tmp_path: Path) -> None:
    """Unlike a build, this needs no libpython."""
    (tmp_path / "app.py").write_text("import raftfs")
    graph = ModuleGraph(path=[str(ROOT)])
    graph.add_script(str(tmp_path / "app.py"))
    found = {node.identifier for node in graph.iter_graph() if isinstance(node, SourceModule)}
    assert {"raftfs.client.api.admin.quotas", "raftfs.models.undo", "raftfs.server.node"} <= found


def test_dask_worker(launcher: Launcher) -> None:
    assert launcher.run(sys.executable, PROGRAMS / "dask_tasks.py") == "done\n"


def test_eventlet_is_rejected_by_name(launcher: Launcher) -> None:
    launcher.environment["PYTHONWARNINGS"] = "ignore"  # eventlet is deprecated
    script = """
        import eventlet
        eventlet.monkey_patch()
        import fsspec, raftfs
        for call in raftfs.connect().revision, lambda: fsspec.filesystem("raftfs"):
            try:
                call()
            except raftfs.errors.ConfigError as error:
                print("eventlet" in str(error))
    """
    assert launcher.run_script(script) == "True\nTrue\n"


def test_timeouts_and_leases_ignore_freezegun(launcher: Launcher) -> None:
    script = """
        import contextlib, datetime, freezegun, raftfs
        freezegun.configure(extend_ignore_list=["raftfs"])
        with freezegun.freeze_time("2020-01-01", real_asyncio=True) as clock, raftfs.connect() as fs:
            fs.mkdir(PATH)
            with fs.lease(PATH, ttl_s=120) as lease, fs.watch(PATH) as events:
                assert events.poll(0.2) is None
                with contextlib.suppress(raftfs.errors.LeaseHeld), fs.lease(PATH, timeout=0.2):
                    print("acquired twice")
                clock.tick(86400)
                lease.check()
                fs.write(PATH + "/a", b"a", lease=lease)
            print(datetime.date.today())
    """
    assert launcher.run_script(script) == "2020-01-02\n"
