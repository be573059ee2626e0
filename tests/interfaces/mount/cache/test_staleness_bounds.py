"""The kernel caches closed files until the watch reports a change, but never for more than a second without contact."""

import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import pytest

from raftfs import Client, limits
from raftfs.common.http.fast_path import FAST_PATH_VARIABLE
from raftfs.interfaces.mount.kernel.call_timing import LOOKUP_TO_USE_S
from tests.interfaces.mount.cache.watch_proxy import WatchProxy
from tests.interfaces.mount.conftest import DEAD_MOUNT_ERRNOS, SharedDirectory, wait_until_mounted
from tests.support.clusters import wait_until

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.skipif(
        sys.platform != "linux" or tuple(map(int, os.uname().release.split(".")[:2])) < (6, 2),
        reason="older kernels cannot expire names",
    ),
]

# No validation outlasts its response, and the kernel's cache outlasts every test.
MOUNT_SCRIPT = """
import asyncio, sys
from raftfs import limits
limits.MOUNT_KERNEL_CACHE_S = 3600.0
limits.MOUNT_NODES_MAX = 100
from raftfs.interfaces.mount import Mount
from raftfs.interfaces.mount.cache import kernel_names, validation
kernel_names._BYPASS_S = 0.2  # all tests use the same names
validation._FRESH_S_MIN = validation._FRESH_S_MAX = 0.0

async def main():
    async with Mount(sys.argv[2], endpoints=[sys.argv[1]], direct=False) as mount:
        await mount.wait()

asyncio.run(main())
"""


class ProxiedMount(NamedTuple):
    top: Path
    process: subprocess.Popen[bytes]
    proxy: WatchProxy

    def expiry_pid(self) -> int | None:
        """Return the child process that expires names."""
        for pid in Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split():
            with suppress(OSError):
                if b"expiry_process" in Path(f"/proc/{pid}/cmdline").read_bytes():
                    return int(pid)
        return None

    def cache(self, file: Path, for_s: float = 0.03) -> None:
        """Make the kernel cache a file for at least ``for_s``, which it does only once the mount trusts its watch."""
        wait_until("the process that expires names", self.expiry_pid)
        wait_until("the kernel to cache the file", lambda: self._is_served_by_kernel(file, for_s))

    def _is_served_by_kernel(self, file: Path, after_s: float) -> bool:
        file.stat()
        time.sleep(after_s)
        with frozen(self.process.pid):
            thread = threading.Thread(target=file.stat)
            thread.start()
            thread.join(0.2)
            is_served = not thread.is_alive()
        thread.join()
        return is_served


@contextmanager
def frozen(pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGSTOP)
    try:
        wait_until("the process to stop", lambda: "State:\tT" in Path(f"/proc/{pid}/status").read_text())
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


@contextmanager
def proxied_mount(store: Client, top: Path) -> Iterator[ProxiedMount]:
    with (
        WatchProxy(store.options.endpoints[0]) as proxy,
        subprocess.Popen([sys.executable, "-c", MOUNT_SCRIPT, proxy.url, top]) as process,
    ):
        try:
            wait_until_mounted(top, process)
            yield ProxiedMount(top, process, proxy)
        finally:
            process.kill()
            subprocess.run(["umount", "--lazy", top], check=True)


@pytest.fixture(scope="module")
def mount(store: Client, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProxiedMount]:
    with proxied_mount(store, tmp_path_factory.mktemp("proxied")) as mounted:
        yield mounted


@pytest.fixture
def file(place: SharedDirectory, mount: ProxiedMount) -> Path:
    """``folder/file``, with three bytes, in the kernel's cache."""
    place.fs.write(f"{place.path}/folder/file", b"old", parents=True)
    path = mount.top / place.path[1:] / "folder" / "file"
    mount.cache(path)
    return path


def size_of(file: Path) -> int | None:
    try:
        return file.stat().st_size
    except FileNotFoundError:
        return None


def replace_file(fs: Client, top: str) -> None:
    with fs.transaction() as transaction:
        transaction.write(f"{top}/new", b"newer")
        transaction.rename(f"{top}/new", f"{top}/folder/file", replace=True)


def replace_folder(fs: Client, top: str) -> None:
    with fs.transaction() as transaction:
        transaction.rename(f"{top}/folder", f"{top}/moved")
        transaction.write(f"{top}/folder/file", b"newer", parents=True)


def recreate_folder(fs: Client, top: str) -> None:
    fs.remove(f"{top}/folder", recursive=True)
    fs.write(f"{top}/folder/file", b"newer", parents=True)


def rotate_file(fs: Client, top: str) -> None:
    with fs.transaction() as transaction:
        transaction.rename(f"{top}/folder/file", f"{top}/folder/rotated")
        transaction.write(f"{top}/folder/file", b"newer")


# Each change, and the size at the path afterwards.
CHANGES: dict[str, tuple[Callable[[Client, str], object], int | None]] = {
    "put": (lambda fs, top: fs.write(f"{top}/folder/file", b"newer"), 5),
    "append": (lambda fs, top: fs.append(f"{top}/folder/file", b"er"), 5),
    "remove": (lambda fs, top: fs.remove(f"{top}/folder/file"), None),
    "rename": (lambda fs, top: fs.rename(f"{top}/folder/file", f"{top}/moved"), None),
    "replace": (replace_file, 5),
    "replace folder": (replace_folder, 5),
    "recreate folder": (recreate_folder, 5),
}


@pytest.mark.parametrize("change", CHANGES)
def test_watch_invalidates_the_kernel_cache(place: SharedDirectory, file: Path, change: str) -> None:
    apply, size = CHANGES[change]
    apply(place.fs, place.path)
    wait_until("the change", lambda: size_of(file) == size)


def test_name_of_an_open_file_expires(place: SharedDirectory, file: Path) -> None:
    """As for `tail -F`."""
    with file.open("rb") as reader:
        rotate_file(place.fs, place.path)
        wait_until("the new file", lambda: size_of(file) == 5)
        assert os.fstat(reader.fileno()).st_size == 3


def test_restored_folder_shows_the_restored_file(place: SharedDirectory, mount: ProxiedMount, file: Path) -> None:
    revision = place.fs.append(f"{place.path}/folder/file", b"er").revision
    place.fs.write(f"{place.path}/folder/file", b"newest")
    wait_until("the change", lambda: size_of(file) == 6)
    mount.cache(file)
    place.fs.remove(f"{place.path}/folder", recursive=True)
    place.fs.trash.restore(f"{place.path}/folder", revision=revision)
    wait_until("the restored version", lambda: size_of(file) == 5)


def test_spilled_file_is_invalidated(place: SharedDirectory, file: Path) -> None:
    with place.fs.transaction() as transaction:
        for number in range(600):
            transaction.write(f"{place.path}/many/{number}", b"", parents=True)
    assert len(os.listdir(file.parent.parent / "many")) == 600
    place.fs.append(f"{place.path}/folder/file", b"er")
    wait_until("the change", lambda: size_of(file) == 5)


def test_local_changes_are_visible_at_once(mount: ProxiedMount, file: Path) -> None:
    before = file.stat()
    os.setxattr(file, "user.colour", b"red")
    assert file.stat().st_ctime_ns > before.st_ctime_ns
    file.chmod(0o600)
    assert file.stat().st_mode & 0o777 == 0o600
    with file.open("ab") as writer:
        writer.write(b"er")
    assert size_of(file) == 5
    directory = file.parent.stat()
    handle = os.open(file, os.O_PATH)
    file.unlink()
    assert os.fstat(handle).st_nlink == 0
    os.close(handle)
    assert file.parent.stat().st_mtime_ns > directory.st_mtime_ns


@pytest.mark.parametrize("change", [rotate_file, replace_folder, recreate_folder])
@pytest.mark.parametrize("call", ["truncate", "unlink", "rename"])
def test_change_by_name_reaches_the_current_file(
    place: SharedDirectory, file: Path, change: Callable[[Client, str], None], call: str
) -> None:
    change(place.fs, place.path)
    change_by_name(place, file, call, has_old_file=change is not recreate_folder)


def change_by_name(place: SharedDirectory, file: Path, call: str, *, has_old_file: bool = True) -> None:
    """Make a call on the path, and check that it has affected only the file that is there now."""
    if call == "truncate":
        os.truncate(file, 1)
    elif call == "unlink":
        file.unlink()
    elif call == "rename":
        file.rename(file.parent.parent / "target")
    else:
        file.write_bytes(b"own")
    contents = {place.fs.read(one.path) for one in place.fs.list(place.path, recursive=True) if one.type == "file"}
    assert contents - {b"old"} == {"truncate": {b"n"}, "unlink": set(), "rename": {b"newer"}, "write": {b"own"}}[call]
    assert (b"old" in contents) == has_old_file


@pytest.mark.sample(2)
@pytest.mark.parametrize("delay", ["store", "mount"])
@pytest.mark.parametrize("call", ["truncate", "unlink", "rename", "write"])
def test_delayed_change_by_name_reaches_the_current_file(
    place: SharedDirectory, mount: ProxiedMount, file: Path, call: str, delay: str
) -> None:
    """The call uses the cached directory, and then waits until long after that has expired, as in an election."""
    with ThreadPoolExecutor(1) as pool:
        file.stat()
        with mount.proxy.holding_everything() if delay == "store" else frozen(mount.process.pid):
            replace_folder(place.fs, place.path)
            result = pool.submit(change_by_name, place, file, call)
            time.sleep(limits.MOUNT_STALENESS_S_MAX + LOOKUP_TO_USE_S + 0.2)
        result.result()


def test_repeated_listing_has_every_new_name(place: SharedDirectory, file: Path) -> None:
    names = {"file"}
    for name in ("a", "b/implied", "c"):
        for _ in range(2):
            assert set(os.listdir(file.parent)) == names
        place.fs.write(f"{place.path}/folder/{name}", b"", parents=True)
        names.add(name[0])
    assert set(os.listdir(file.parent)) == names
    replace_folder(place.fs, place.path)
    assert os.listdir(file.parent) == ["file"]


@pytest.mark.skipif(os.environ.get(FAST_PATH_VARIABLE) == "off", reason="only the fast path confirms a listing")
def test_listing_is_reused_while_the_watch_lags(place: SharedDirectory, mount: ProxiedMount, file: Path) -> None:
    """With writers elsewhere, the watch is always behind."""
    os.listdir(file.parent)
    with mount.proxy.holding_watches():
        place.fs.write(f"{place.path}/elsewhere", b"")
        start = len(mount.proxy.sent)
        assert os.listdir(file.parent) == ["file"]
        assert not (file.parent / "missing").exists()
        sent = bytes(mount.proxy.sent[start:])
    assert b"limit=" not in sent


@pytest.mark.parametrize("change", ["put", pytest.param("append", marks=pytest.mark.deep)])
def test_stalled_watch_ends_the_cache(place: SharedDirectory, mount: ProxiedMount, file: Path, change: str) -> None:
    apply, size = CHANGES[change]
    with mount.proxy.holding_watches():
        apply(place.fs, place.path)
        time.sleep(limits.MOUNT_STALENESS_S_MAX)
        assert size_of(file) == size


@pytest.mark.parametrize("fault", ["partition", "frozen mount"])
def test_stat_blocks_instead_of_showing_old_attributes(
    place: SharedDirectory, mount: ProxiedMount, file: Path, fault: str
) -> None:
    with ThreadPoolExecutor(1) as pool:
        with mount.proxy.holding_everything() if fault == "partition" else frozen(mount.process.pid):
            place.fs.append(f"{place.path}/folder/file", b"er")
            time.sleep(limits.MOUNT_STALENESS_S_MAX)
            size = pool.submit(size_of, file)
            with pytest.raises(TimeoutError):
                size.result(0.1)
        assert size.result() == 5


def test_removed_file_is_missing_while_its_name_cannot_expire(
    place: SharedDirectory, mount: ProxiedMount, file: Path
) -> None:
    with frozen(wait_until("the process that expires names", mount.expiry_pid)):
        place.fs.remove(f"{place.path}/folder/file")
        wait_until("the removal", lambda: size_of(file) is None)


def test_fstat_of_a_path_descriptor_succeeds_while_its_name_cannot_expire(
    place: SharedDirectory, mount: ProxiedMount, file: Path
) -> None:
    handle = os.open(file, os.O_PATH)
    try:
        with frozen(wait_until("the process that expires names", mount.expiry_pid)):
            place.fs.remove(f"{place.path}/folder/file")
            wait_until("the removal", lambda: os.fstat(handle).st_nlink == 0)
    finally:
        os.close(handle)


@pytest.mark.deep
def test_expiry_resumes_after_its_process_is_killed(place: SharedDirectory, mount: ProxiedMount, file: Path) -> None:
    with file.open("rb"):
        os.kill(wait_until("the process that expires names", mount.expiry_pid), signal.SIGKILL)
        rotate_file(place.fs, place.path)
        wait_until("the new file", lambda: size_of(file) == 5)


def test_killed_mount_exits_while_an_expiry_waits_for_a_lock(place: SharedDirectory, tmp_path: Path) -> None:
    place.fs.write(f"{place.path}/file", b"old")
    with ThreadPoolExecutor(1) as pool, proxied_mount(place.fs, tmp_path) as mount:
        folder = mount.top / place.path[1:]
        mount.cache(folder / "file", for_s=0.3)  # longer than any grant that ends with the trust
        child = wait_until("the process that expires names", mount.expiry_pid)
        with mount.proxy.holding_requests(b"blocked"):
            blocked = pool.submit((folder / "blocked").mkdir)
            wait_until("the blocked call", lambda: b"blocked" in mount.proxy.sent)
            place.fs.remove(f"{place.path}/file")
            threads = list(Path(f"/proc/{child}/task").glob("*/status"))
            wait_until("a blocked expiry", lambda: any("State:\tD" in one.read_text() for one in threads))
            mount.process.kill()
            error = blocked.exception()
        assert isinstance(error, OSError)
        assert error.errno in DEAD_MOUNT_ERRNOS
        mount.process.wait()


@pytest.mark.deep
def test_frequent_remote_renames_cause_no_errors(place: SharedDirectory, file: Path) -> None:
    written = [0]
    place.fs.write(f"{place.path}/folder/file", b"0")

    def read_until_done() -> None:
        while (before := written[0]) < 300:
            file.stat()
            assert os.listdir(file.parent) == ["file"]
            assert int(file.read_bytes()) >= before

    with ThreadPoolExecutor(3) as pool:
        readers = [pool.submit(read_until_done) for _ in range(3)]
        for number in range(1, 301):
            with place.fs.transaction() as transaction:
                transaction.rename(f"{place.path}/folder/file", f"{place.path}/{number}")
                transaction.write(f"{place.path}/folder/file", b"%d" % number)
            written[0] = number
        for reader in readers:
            reader.result()
