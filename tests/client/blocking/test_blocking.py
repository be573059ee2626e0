"""The blocking client: its parity with ``AsyncClient``, thread safety, forking and pickling."""

import gc
import inspect
import pickle
import subprocess
import sys
import time
import typing
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

import raftfs
from raftfs import AsyncClient, Client, errors
from raftfs.common.paths import StorePath
from tests.support.repository import ROOT
from tests.support.scripted_server import ScriptedServer, never_respond


def public_members(cls: type) -> dict[str, typing.Any]:
    return {name: member for name, member in inspect.getmembers(cls, inspect.isroutine) if not name.startswith("_")}


def test_both_clients_have_the_same_calls() -> None:
    assert set(public_members(AsyncClient)) == set(public_members(Client))
    for name, call in public_members(Client).items():
        asynchronous = getattr(AsyncClient, name)
        original = inspect.signature(asynchronous, eval_str=True).parameters
        facade = dict(inspect.signature(call, eval_str=True).parameters)
        if name == "open":
            facade.pop("buffering")
            facade.pop("newline")
            facade.pop("seekable")
            facade["mode"] = facade["mode"].replace(annotation=original["mode"].annotation)  # it adds "w+b"
        if name == "transact":  # its function gets another kind of transaction
            facade["function"] = facade["function"].replace(annotation=original["function"].annotation)
        assert list(facade.values()) == list(original.values()), name
        paths = {original[each].annotation for each in ("path", "source", "target", "remote") if each in original}
        assert paths <= {StorePath, StorePath | None}, f"{name} takes a PurePosixPath, too"
        assert call.__doc__, name
        if name != "close":
            assert call.__doc__ == asynchronous.__doc__, name


def test_client_methods_support_pickling_and_introspection() -> None:
    for name, call in public_members(Client).items():
        asynchronous = getattr(AsyncClient, name)
        assert pickle.loads(pickle.dumps(call)) == call, f"{name} goes to other processes"
        assert not inspect.iscoroutinefunction(inspect.unwrap(call)), f"frameworks would await what {name} returns"
        if name == "transact":
            assert typing.get_type_hints(call).keys() == typing.get_type_hints(asynchronous).keys()
        elif inspect.iscoroutinefunction(asynchronous):
            assert typing.get_type_hints(call) == typing.get_type_hints(asynchronous), name


def test_many_threads_share_one_client(blocking: Client, folder: str) -> None:
    blocking.mkdir(folder)

    def work(number: int) -> bytes:
        blocking.write(f"{folder}/{number}", b"%d" % number)
        with blocking.open(f"{folder}/{number}", "rb") as file:
            return file.read()

    with ThreadPoolExecutor(8) as pool:
        assert list(pool.map(work, range(60))) == [b"%d" % number for number in range(60)]
    assert len(list(blocking.list(folder, page_size=7))) == 60


def test_listing_can_be_abandoned_early(blocking: Client, folder: str) -> None:
    for name in "abc":
        blocking.write(f"{folder}/{name}", b"", parents=True)
    for entry in blocking.list(folder, page_size=1):
        assert entry.name == "a"
        break
    gc.collect()
    assert [names for _, _, names in blocking.walk(folder)] == [["a", "b", "c"]]


def test_listing_a_missing_directory_raises_before_iteration(blocking: Client, folder: str) -> None:
    with pytest.raises(errors.NotFound):
        blocking.list(folder)
    blocking.mkdir(folder)
    assert next(blocking.list(folder), None) is None


def test_listing_switches_threads_once_per_page(server_url: str, folder: str) -> None:
    class SwitchCountingClient(Client):
        changes = 0

        def _run_on_loop(self, *arguments: Any) -> Any:
            self.changes += 1
            return super()._run_on_loop(*arguments)

    with SwitchCountingClient(server_url) as fs:
        with fs.transaction() as tx:
            tx.mkdir(folder)
            for number in range(6):
                tx.write(f"{folder}/{number}", b"")
        names = [str(number) for number in range(6)]
        for call, pages in (
            (lambda: fs.list(folder, page_size=2), 3),
            (lambda: fs.glob(f"{folder}/*"), 1),
        ):
            fs.changes = 0
            assert [entry.name for entry in call()] == names
            assert fs.changes == pages + 1  # one more finds the end
        fs.changes = 0
        assert list(fs.walk(folder)) == [(folder, [], names)]
        assert fs.changes == 2


def test_client_connects_lazily_and_is_unusable_after_close(server_url: str) -> None:
    fs = raftfs.connect("http://127.0.0.1:1", deadline_s=1.0)
    with pytest.raises(ConnectionError):
        fs.exists("/x")
    fs.close()
    with raftfs.connect(server_url) as other:
        assert not other.exists("/certainly-not")
    for closed in (fs, other):
        closed.close()
        with pytest.raises(RuntimeError, match="closed"):
            closed.exists("/x")
        with pytest.raises(RuntimeError, match="closed"):
            next(closed.list())


def test_garbage_collected_client_stops_its_thread(server_url: str) -> None:
    fs = Client(server_url)
    fs.exists("/x")
    runtime = fs._runtime
    assert runtime is not None
    del fs
    gc.collect()
    assert not runtime.thread._thread.is_alive()


def test_close_aborts_calls_in_other_threads(scripted_aside: ScriptedServer) -> None:
    scripted_aside.play(never_respond)
    fs = Client(scripted_aside.url)
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(fs.read, "/f")
        while not scripted_aside.seen:
            time.sleep(0.01)
        fs.close()
        with pytest.raises(RuntimeError, match="closed"):
            waiting.result()


def test_clients_are_pickled_as_their_configuration(blocking: Client, server_url: str) -> None:
    blocking.exists("/x")
    copy = pickle.loads(pickle.dumps(blocking))
    with copy:
        assert copy.options == blocking.options
        assert not copy.exists("/certainly-not")
    asynchronous = pickle.loads(pickle.dumps(AsyncClient([server_url, "http://other:1"], attempt_s=3)))
    assert asynchronous.options.endpoints == (server_url, "http://other:1")
    assert asynchronous.options.attempt_s == 3


def run_script(script: str, *arguments: str) -> str:
    # Python warns about forking a process with threads, which is exactly what is tested here.
    command = [sys.executable, "-W", "error", "-W", "ignore::DeprecationWarning", "-c", script, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, cwd=ROOT, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


FORK_SCRIPT = """
import gc, os, sys, threading, raftfs.client.blocking.client
fs = raftfs.connect(sys.argv[1])
for _ in range(30):  # enough for a multiplexed connection
    fs.write(sys.argv[2], b"parent", parents=True)
held = threading.Event()
def hold():
    with raftfs.client.blocking.client._lock:
        held.set()
        threading.Event().wait(0.5)
threading.Thread(target=hold).start()
held.wait()
child = os.fork()
if child == 0:
    assert fs.read(sys.argv[2]) == b"parent"
    fs.write(sys.argv[2], b"child")
    fs.close()
    gc.collect()
    os._exit(0)
assert os.waitpid(child, 0)[1] == 0
assert fs.read(sys.argv[2]) == b"child"
fs.write(sys.argv[2], b"parent again")
print(fs.read(sys.argv[2]).decode())
"""

MULTIPROCESSING_SCRIPT = """
import multiprocessing, sys, raftfs
def work(fs, number):
    with fs.open(f"{sys.argv[2]}/{number}", "w", parents=True) as file:
        file.write(str(number))
    return fs.exists(sys.argv[2])
if __name__ == "__main__":
    with raftfs.connect(sys.argv[1]) as fs:
        fs.mkdir(sys.argv[2])
        with multiprocessing.get_context("fork").Pool(3) as pool:
            assert all(pool.starmap(work, [(fs, number) for number in range(6)]))
            pool.close()
            pool.join()
        print(sorted(entry.name for entry in fs.list(sys.argv[2])))
"""


def test_forked_child_opens_its_own_connections(server_url: str, folder: str) -> None:
    assert run_script(FORK_SCRIPT, server_url, f"{folder}/f") == "parent again\n"


def test_client_can_be_passed_to_a_process_pool(server_url: str, folder: str) -> None:
    assert run_script(MULTIPROCESSING_SCRIPT, server_url, folder) == "['0', '1', '2', '3', '4', '5']\n"


def test_program_exits_cleanly_without_closing_the_client(server_url: str) -> None:
    script = "import sys, raftfs; fs = raftfs.connect(sys.argv[1]); print(fs.exists('/x')); f = fs.list(); next(f, 0)"
    assert run_script(script, server_url) == "False\n"


def test_program_can_use_several_event_loops_in_sequence(server_url: str) -> None:
    script = """
import asyncio, sys, raftfs
async def use():
    async with raftfs.AsyncClient(sys.argv[1]) as fs:
        return await fs.exists("/x")
print(asyncio.run(use()), asyncio.run(use()))
"""
    assert run_script(script, server_url) == "False False\n"


def test_importing_the_client_does_not_import_the_server() -> None:
    script = """
import sys, raftfs
print([name for name in sys.modules if name.startswith(("raftfs.server", "raftfs.testing"))])
print("rich" in sys.modules, "pysyncobj" in sys.modules)
print(raftfs.Node.__name__, raftfs.LocalCluster.__name__, raftfs.NodeConfig.__name__)
print("raftfs.server" in sys.modules, "raftfs.testing" in sys.modules)
"""
    assert run_script(script) == "[]\nFalse False\nNode LocalCluster NodeConfig\nTrue True\n"


def test_client_submodules_are_imported_on_attribute_access() -> None:
    code = "import raftfs.client; print(raftfs.client.options.__name__, hasattr(raftfs.client, 'nothing'))"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["raftfs.client.options", "False"]


def test_package_lists_its_public_names_and_rejects_unknown_ones() -> None:
    assert set(raftfs.__all__) <= set(dir(raftfs))
    with pytest.raises(AttributeError, match="no attribute 'Nodes'"):
        raftfs.Nodes  # noqa: B018


@pytest.mark.parametrize(
    ("endpoints", "expected"),
    [
        ("http://a:1", ("http://a:1",)),
        ("http://a:1/, https://b:2/prefix/ ,", ("http://a:1", "https://b:2/prefix")),
        (["http://a:1", "http://a:1"], ("http://a:1",)),
        ("http://[::1]:7400", ("http://[::1]:7400",)),
    ],
)
def test_endpoints_are_normalized_and_deduplicated(endpoints: str | list[str], expected: tuple[str, ...]) -> None:
    assert Client(endpoints).options.endpoints == expected


@pytest.mark.parametrize(
    "endpoints", ["", [], "a:1", "ftp://a:1", "http://", "http://u:p@a:1", "http://a:1?x=y", "http://a:99999", "/x"]
)
def test_invalid_endpoints_raise_config_error(endpoints: str | list[str]) -> None:
    with pytest.raises(errors.ConfigError):
        Client(endpoints)


def test_endpoints_come_from_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("RAFTFS_ENDPOINTS", raising=False)
    assert Client().options.endpoints == ("http://127.0.0.1:7400",)
    monkeypatch.setenv("RAFTFS_ENDPOINTS", "http://a:1,http://b:2")
    assert Client().options.endpoints == ("http://a:1", "http://b:2")
    with pytest.raises(errors.ConfigError, match="attempt_s"):
        Client(attempt_s=0)
