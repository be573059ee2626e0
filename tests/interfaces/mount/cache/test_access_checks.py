"""A permission that another client has withdrawn no longer lets a call through, although the kernel has it cached.

The tests hold back the mount's watch, so that only the call itself can reveal the change.
"""

import os
import socket
import stat
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from raftfs import Client, limits
from raftfs.common.disk.file_attributes import SYMLINK_TYPE, mode_text, parse_mode
from raftfs.common.http.fast_path import FAST_PATH_VARIABLE
from raftfs.interfaces.mount.kernel.call_timing import LOOKUP_TO_USE_S
from tests.interfaces.mount.cache.watch_proxy import WatchProxy
from tests.interfaces.mount.conftest import SharedDirectory, wait_until_mounted
from tests.interfaces.mount.system_calls import ADA, BOB, as_user, libc
from tests.support.clusters import wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.skipif(os.getuid() != 0, reason="only root may act for others")]

TEAM = 2000
# No validation outlasts its response, so the results do not depend on how long a change takes.
MOUNT_SCRIPT = """
import asyncio, sys
from raftfs.interfaces.mount import Mount
from raftfs.interfaces.mount.cache import validation
validation._FRESH_S_MIN = validation._FRESH_S_MAX = 0.0

async def main():
    async with Mount(
        sys.argv[2], endpoints=[sys.argv[1]], direct=False, options=["allow_other"], copy_links=True,
        writeback=sys.argv[3] == "writeback",
    ) as mount:
        await mount.wait()

asyncio.run(main())
"""


class LaggingMount(NamedTuple):
    top: Path
    proxy: WatchProxy


@pytest.fixture(scope="module", params=["default", pytest.param("writeback", marks=pytest.mark.deep)])
def mount(
    store: Client, tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> Iterator[LaggingMount]:
    top = tmp_path_factory.mktemp("lagging")
    with (
        WatchProxy(store.options.endpoints[0]) as proxy,
        subprocess.Popen([sys.executable, "-c", MOUNT_SCRIPT, proxy.url, top, request.param]) as process,
    ):
        try:
            wait_until_mounted(top, process)
            yield LaggingMount(top, proxy)
        finally:
            subprocess.run(["umount", "--lazy", top], check=True)


def access(mode: int, uid: int = ADA, gid: int = TEAM) -> dict[str, str]:
    return {"mode": mode_text(mode), "uid": str(uid), "gid": str(gid)}


FOLDER, FILE = "outer/folder", "outer/folder/file"


@pytest.fixture
def tree(place: SharedDirectory, mount: LaggingMount, monkeypatch: pytest.MonkeyPatch) -> None:
    """Change into a directory with a tree that everyone may change."""
    with place.fs.transaction() as transaction:
        transaction.write(f"{place.path}/{FILE}", b"#!/bin/sh\n", parents=True)
        transaction.set_metadata(f"{place.path}/{FILE}", {**access(stat.S_IFREG | 0o777), "note": "old"})
        transaction.write(f"{place.path}/{FOLDER}/link", b"file", content_type=SYMLINK_TYPE)
        transaction.mkdir(f"{place.path}/{FOLDER}/empty")
        for directory in ("", "outer", FOLDER):
            transaction.set_metadata(f"{place.path}/{directory}".rstrip("/"), access(stat.S_IFDIR | 0o777))
    monkeypatch.chdir(mount.top / place.path[1:])


@contextmanager
def cached(
    place: SharedDirectory, mount: LaggingMount, names: Sequence[str] = ("file", "link", "empty")
) -> Iterator[None]:
    """Let the kernel cache the tree, and then hold back the watch."""
    place.fs.write(f"{place.path}/marker", b"")
    with open("marker", "rb") as marker:
        place.fs.remove(f"{place.path}/marker")
        wait_until("the watch", lambda: os.fstat(marker.fileno()).st_nlink == 0)
    for name in names:
        os.lstat(f"{FOLDER}/{name}")
    with mount.proxy.holding_watches():
        yield


def reopen(path: str) -> None:
    handle = os.open(path, os.O_PATH)
    try:
        Path(f"/proc/self/fd/{handle}").read_bytes()
    finally:
        os.close(handle)


def execute(path: str) -> None:
    """Through `env`: this process blocks until its child's ``execve`` returns, and with it the proxy."""
    result = subprocess.run(["env", path], capture_output=True, env={"LC_ALL": "C"}, check=False)
    if result.stderr.startswith(b"env:") and b"Permission denied" in result.stderr:
        raise PermissionError(path)
    assert result.returncode == 0, result.stderr


def bind(path: str) -> None:
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(path)


FILE_CALLS: dict[str, Callable[[], object]] = {
    "read": Path(FILE).read_bytes,
    "write": lambda: os.close(os.open(FILE, os.O_WRONLY)),
    "overwrite": lambda: Path(FILE).write_bytes(b"other"),
    "execute": lambda: execute(FILE),
    "reopen": lambda: reopen(FILE),
    "truncate": lambda: os.truncate(FILE, 1),
    "setxattr": lambda: os.setxattr(FILE, "user.note", b"other"),
    "removexattr": lambda: os.removexattr(FILE, "user.note"),
    "utime": lambda: os.utime(FILE),
}
DIRECTORY_CALLS: dict[str, Callable[[], object]] = {
    "read": FILE_CALLS["read"],
    "truncate": FILE_CALLS["truncate"],
    "list": lambda: os.listdir(FOLDER),
    "open directory": lambda: os.close(os.open(FOLDER, os.O_RDONLY | os.O_NONBLOCK)),
    "stat new name": lambda: os.stat(f"{FOLDER}/later"),
    "readlink": lambda: os.readlink(f"{FOLDER}/link"),
    "create": Path(f"{FOLDER}/new").touch,
    "mkdir": lambda: os.mkdir(f"{FOLDER}/new"),
    "symlink": lambda: os.symlink("file", f"{FOLDER}/new"),
    "link out": lambda: os.link(FILE, "new"),
    "unlink": lambda: os.unlink(FILE),
    "rmdir": lambda: os.rmdir(f"{FOLDER}/empty"),
    "rename": lambda: os.rename(FILE, f"{FOLDER}/new"),
    "rename out": lambda: os.rename(FILE, "new"),
}
# Each leaves Ada her permissions, and takes Bob's. He is in the group.
WITHDRAWALS = {
    "mode": (access(stat.S_IFREG | 0o770), access(stat.S_IFREG | 0o700)),
    "owner": (access(stat.S_IFREG | 0o700, BOB), access(stat.S_IFREG | 0o700)),
    "group": (access(stat.S_IFREG | 0o770), access(stat.S_IFREG | 0o770, gid=ADA)),
}


def assert_only_ada_may(call: Callable[[], object], uid: int) -> None:
    with as_user(uid, TEAM):
        if uid == ADA:
            call()
        else:
            with pytest.raises(PermissionError):
                call()


@pytest.mark.usefixtures("tree")
@pytest.mark.parametrize("uid", [BOB, ADA])
@pytest.mark.parametrize("call", FILE_CALLS)
def test_file_was_made_private(place: SharedDirectory, mount: LaggingMount, call: str, uid: int) -> None:
    with cached(place, mount):
        place.fs.set_metadata(f"{place.path}/{FILE}", access(stat.S_IFREG | 0o700))
        assert_only_ada_may(FILE_CALLS[call], uid)


@pytest.mark.usefixtures("tree")
@pytest.mark.parametrize("change", WITHDRAWALS)
def test_new_contents_are_not_read_with_old_permissions(
    place: SharedDirectory, mount: LaggingMount, change: str
) -> None:
    """Repeatedly, because a denied retry does not reach the mount, which must not take the next call for it."""
    before, after = WITHDRAWALS[change]
    for _ in range(3):
        place.fs.set_metadata(f"{place.path}/{FILE}", before)
        with cached(place, mount):
            with (place.here / FILE).open("w") as file:
                os.fchown(file.fileno(), int(after["uid"]), int(after["gid"]))
                os.fchmod(file.fileno(), stat.S_IMODE(parse_mode(after["mode"]) or 0))
                file.write("secret")
            assert_only_ada_may(Path(FILE).read_bytes, BOB)


@pytest.mark.usefixtures("tree")
@pytest.mark.parametrize("uid", [BOB, ADA])
@pytest.mark.parametrize("directory", ["outer", pytest.param(FOLDER, marks=pytest.mark.deep)])
@pytest.mark.parametrize("call", DIRECTORY_CALLS)
def test_directory_was_made_private(
    place: SharedDirectory, mount: LaggingMount, call: str, directory: str, uid: int
) -> None:
    with cached(place, mount):
        place.fs.set_metadata(f"{place.path}/{directory}", access(stat.S_IFDIR | 0o700))
        place.fs.write(f"{place.path}/{FOLDER}/later", b"secret")
        assert_only_ada_may(DIRECTORY_CALLS[call], uid)


@pytest.mark.usefixtures("tree")
@pytest.mark.parametrize("uid", [BOB, ADA])
@pytest.mark.parametrize("call", ["bind", "rename in", "sticky"])
def test_directory_became_read_only(place: SharedDirectory, mount: LaggingMount, call: str, uid: int) -> None:
    Path("source").touch()
    calls: dict[str, Callable[[], object]] = {
        "bind": lambda: bind(f"{FOLDER}/new"),
        "rename in": lambda: os.rename("source", FILE),
        "sticky": lambda: os.unlink(FILE),
    }
    with cached(place, mount):
        place.fs.set_metadata(f"{place.path}/{FOLDER}", access(stat.S_IFDIR | (0o1777 if call == "sticky" else 0o755)))
        assert_only_ada_may(calls[call], uid)


@pytest.mark.sample(1)
@pytest.mark.usefixtures("tree")
@pytest.mark.parametrize("uid", [BOB, ADA])
@pytest.mark.parametrize("call", ["read", "truncate", "create"])
def test_delayed_call_obeys_a_private_directory(
    place: SharedDirectory, mount: LaggingMount, call: str, uid: int
) -> None:
    """The kernel permits the call, which then waits until long after the cached mode has expired."""

    def call_as_user() -> None:
        libc.setfsuid(uid)  # for this thread only
        DIRECTORY_CALLS[call]()

    with ThreadPoolExecutor(1) as pool:
        with cached(place, mount), mount.proxy.holding_everything():
            place.fs.set_metadata(f"{place.path}/outer", access(stat.S_IFDIR | 0o700))
            result = pool.submit(call_as_user)
            time.sleep(limits.MOUNT_STALENESS_S_MAX + LOOKUP_TO_USE_S + 0.2)
        error = result.exception()
    assert error is None if uid == ADA else isinstance(error, PermissionError)


@pytest.mark.usefixtures("tree")
def test_create_of_a_name_that_the_kernel_still_has(place: SharedDirectory, mount: LaggingMount) -> None:
    os.stat(FILE)
    place.fs.remove(f"{place.path}/{FILE}")
    with cached(place, mount, names=["empty"]):
        place.fs.set_metadata(f"{place.path}/outer", access(stat.S_IFDIR | 0o700))
        assert_only_ada_may(lambda: os.close(os.open(FILE, os.O_CREAT | os.O_WRONLY)), BOB)


@pytest.mark.deep
@pytest.mark.usefixtures("tree")
def test_mounts_below_a_changed_directory_stay_attached(place: SharedDirectory, mount: LaggingMount) -> None:
    inner = Path(FOLDER, "empty").absolute()
    subprocess.run(["mount", "-t", "tmpfs", "none", inner], check=True)
    try:
        with cached(place, mount):
            time.sleep(limits.MOUNT_STALENESS_S_MAX)  # the names expire
            os.stat("outer")
            place.fs.set_metadata(place.path, access(stat.S_IFDIR | 0o700))
            assert os.path.ismount(inner)
    finally:
        subprocess.run(["umount", inner], check=True)


@pytest.mark.usefixtures("tree")
def test_mounted_directory_was_made_private(place: SharedDirectory, mount: LaggingMount) -> None:
    top = os.open(mount.top, os.O_PATH)
    try:
        with cached(place, mount):
            place.fs.set_metadata("/", access(stat.S_IFDIR | 0o700))
            assert_only_ada_may(lambda: os.close(os.open(".", os.O_RDONLY | os.O_DIRECTORY, dir_fd=top)), BOB)
    finally:
        os.close(top)
        place.fs.set_metadata("/", dict.fromkeys(("mode", "uid", "gid")))


@pytest.mark.usefixtures("tree")
def test_truncate_by_path_of_a_file_that_is_being_written(place: SharedDirectory, mount: LaggingMount) -> None:
    with open(FILE, "r+b", buffering=0) as writer, cached(place, mount):
        writer.write(b"unsaved")
        place.fs.set_metadata(f"{place.path}/outer", access(stat.S_IFDIR | 0o700))
        assert_only_ada_may(FILE_CALLS["truncate"], BOB)
        with as_user(BOB, TEAM):
            writer.truncate(2)  # a descriptor retains its permissions


def read_as(uid: int, start: threading.Barrier) -> bytes | None:
    libc.setfsuid(uid)  # for this thread only
    start.wait()
    try:
        return Path(FILE).read_bytes()
    except PermissionError:
        return None


@pytest.mark.usefixtures("tree")
def test_concurrent_openers(place: SharedDirectory, mount: LaggingMount) -> None:
    users = [ADA, BOB] * 4
    start = threading.Barrier(len(users))
    with cached(place, mount), ThreadPoolExecutor(len(users)) as pool:
        place.fs.set_metadata(f"{place.path}/{FILE}", access(stat.S_IFREG | 0o700))
        place.fs.append(f"{place.path}/{FILE}", b"secret")
        assert list(pool.map(read_as, users, [start] * len(users))) == [b"#!/bin/sh\nsecret", None] * 4


@pytest.mark.usefixtures("tree")
def test_frequent_changes_cause_no_errors(place: SharedDirectory) -> None:
    """All changes leave root its permissions. They include the working directory, which a retry does not look up."""
    done = threading.Event()

    def use_tree(name: str) -> None:
        while not done.is_set():
            Path(FILE).read_bytes()
            os.getxattr(FILE, "user.note")
            os.listdir(FOLDER)
            os.makedirs(f"{FOLDER}/empty", exist_ok=True)
            Path(f"{FOLDER}/{name}").touch()
            os.rename(f"{FOLDER}/{name}", name)
            os.unlink(name)

    with ThreadPoolExecutor(3) as pool:
        users = [pool.submit(use_tree, f"name-{number}") for number in range(3)]
        try:
            for uid in range(1, 15):
                for path in ("", f"/{FILE}", "/outer", f"/{FOLDER}"):
                    place.fs.set_metadata(place.path + path, {"uid": str(uid)})
        finally:
            done.set()
        for user in users:
            user.result()


@pytest.mark.skipif(os.environ.get(FAST_PATH_VARIABLE) == "off", reason="only the fast path reports the ancestors")
@pytest.mark.usefixtures("tree")
def test_open_needs_no_request_for_directories_while_the_watch_lags(
    place: SharedDirectory, mount: LaggingMount
) -> None:
    def is_one_request() -> bool:
        with cached(place, mount):
            place.fs.append(f"{place.path}/{FILE}", b"more")
            start = len(mount.proxy.sent)
            os.close(os.open(FILE, os.O_RDONLY))
            return mount.proxy.sent[start:].count(place.path.encode()) == 1

    wait_until("an attempt during which no cached directory expires", is_one_request)
