"""A program imports only the namespaces and models that it uses. Each test needs a new interpreter."""

import subprocess
import sys

import pytest

import raftfs

MODULES_MAX = 180
"""Before you raise this, see whether the new module can be a lazy import."""


def run(script: str, *arguments: str) -> list[str]:
    done = subprocess.run([sys.executable, "-c", script, *arguments], capture_output=True, text=True, timeout=300)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.split()


@pytest.mark.parametrize("call", ["read('/lazy')", "stat('/lazy')", "write('/lazy', b'b')"])
def test_one_call_imports_few_modules(server_url: str, call: str) -> None:
    with raftfs.connect(server_url) as fs:
        fs.write("/lazy", b"a")
    script = f"""
import sys, raftfs
with raftfs.connect(sys.argv[1]) as fs:
    fs.{call}
print(*(name for name in sys.modules if name.startswith("raftfs")))
"""
    modules = run(script, server_url)
    models = {name.removeprefix("raftfs.models.") for name in modules if name.startswith("raftfs.models.")}
    assert models == {"base", "files", "leader", "validation"}
    assert len(modules) <= MODULES_MAX


def test_discovery_of_the_members_imports_nothing_of_raftfs(server_url: str) -> None:
    """It runs in the background, perhaps while the program holds the import lock or has no file descriptor left."""
    script = """
import sys, raftfs
with raftfs.connect(sys.argv[1]) as fs:
    before = set(sys.modules)
    for _ in range(100):
        fs.stat("/")
print(*(name for name in sys.modules.keys() - before if name.startswith("raftfs")))
"""
    assert run(script, server_url) == []


def test_lazy_modules_create_no_logger() -> None:
    """``LOG_RELAY`` filters only the loggers that exist when a client starts."""
    script = """
import logging, raftfs
from raftfs.common.lazy_imports import resolve_lazy_imports
raftfs.connect()
before = set(logging.root.manager.loggerDict)
resolve_lazy_imports()
print(*logging.root.manager.loggerDict.keys() - before)
"""
    assert run(script) == []


def test_mocks_and_annotations_work_before_the_import(server_url: str) -> None:
    script = """
import sys, typing, raftfs
from unittest import mock

with raftfs.connect(sys.argv[1]) as fs, mock.patch.object(raftfs.Client.auth, "whoami", return_value="patch"):
    print(fs.auth.whoami())
print(type(mock.create_autospec(raftfs.AsyncClient, instance=True).admin.users.list).__name__)
print(typing.get_type_hints(raftfs.Client)["trash"].__name__)
"""
    assert run(script, server_url) == ["patch", "AsyncMock", "Trash"]


def test_first_use_from_several_threads(server_url: str) -> None:
    script = """
import sys, threading, raftfs
fs = raftfs.connect(sys.argv[1])
calls = [
    lambda: fs.admin.cluster.status(), lambda: fs.trash.list(), lambda: fs.buckets.list(), lambda: fs.snapshots.list(),
    lambda: fs.leases.list(), lambda: fs.open("/lazy-threads", "wb").close(),
] * 3
start = threading.Barrier(len(calls))
sys.setswitchinterval(1e-5)
def use(call):
    start.wait()
    call()
for call in calls:
    threading.Thread(target=use, args=[call]).start()
"""
    assert run(script, server_url) == []


def test_first_use_at_exit(server_url: str) -> None:
    script = """
import atexit, sys, raftfs
fs = raftfs.connect(sys.argv[1])
fs.stat("/")
atexit.register(lambda: print(type(fs.admin.cluster.status()).__name__))
"""
    assert run(script, server_url) == ["ClusterStatus"]


def test_child_uses_a_module_that_another_thread_was_importing_during_the_fork(server_url: str) -> None:
    script = """
import faulthandler, os, sys, threading, warnings, raftfs
warnings.simplefilter("ignore", DeprecationWarning)  # about forking with threads
fs = raftfs.connect(sys.argv[1])
is_importing = threading.Event()
is_forking = threading.Event()

def pause_import(event, arguments):
    if event == "exec" and arguments[0].co_filename.endswith("quotas.py"):
        is_importing.set()
        is_forking.wait()

sys.addaudithook(pause_import)
sys.setswitchinterval(60)  # the other thread continues only if this one waits
os.register_at_fork(before=is_forking.set)
threading.Thread(target=lambda: fs.admin.quotas).start()
is_importing.wait()
if os.fork() == 0:
    faulthandler.dump_traceback_later(120, exit=True)
    print(type(fs.admin.quotas.list()).__name__, flush=True)
    os._exit(0)
os.wait()
"""
    assert run(script, server_url) == ["list"]
