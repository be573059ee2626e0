"""A single-node cluster and two mount processes, which behave like mounts on two machines."""

import errno
import itertools
import os
import shutil
import subprocess
import time
import urllib.request
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import pytest

from raftfs import Client, LocalCluster
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.testing.processes import raftfs_command
from tests.support.clusters import wait_until

DEAD_MOUNT_ERRNOS = (errno.ENOTCONN, errno.ECONNABORTED)  # the latter while the children of a killed mount exit
_START_TIMEOUT_S = 60.0
_numbers = itertools.count(1)
_watch_markers: list[Path] = []  # one file, as each of the shared ``mounts`` sees it


class SharedDirectory(NamedTuple):
    """One new directory, as seen through two mounts (``here``, ``there``) and through a client (``fs``, ``path``)."""

    here: Path
    there: Path
    fs: Client
    path: str


def wait_for_kernel_cache_expiry() -> None:
    """Wait until cached names and attributes are current; docs/how-to/mount.md gives the limit. On an overloaded
    machine, the watch can take longer, so first wait until the shared mounts have seen a later change."""
    if _watch_markers:
        _wait_for_watch(*_watch_markers)
        _wait_for_watch(*reversed(_watch_markers))
    time.sleep(0.1)


def _wait_for_watch(watching: Path, writing: Path) -> None:
    size = watching.stat().st_size + 1
    os.truncate(writing, size)
    wait_until("the watch", lambda: watching.stat().st_size == size)


def count_head_requests(fs: Client) -> int:
    with urllib.request.urlopen(f"{fs.admin.cluster.status().members[0].url}/metrics") as response:
        lines = response.read().decode().splitlines()
    return sum(
        int(float(line.split()[-1])) for line in lines if "_count{" in line and 'method="HEAD",route="files"' in line
    )


def skip_unless_mountable() -> None:
    if os.environ.get("RAFTFS_TEST_ALL"):
        return
    if shutil.which("fusermount3") is None or not os.access("/dev/fuse", os.R_OK | os.W_OK):
        pytest.skip("this machine cannot mount: it takes /dev/fuse, and fusermount3 of the package fuse3")


def wait_until_mounted(directory: Path, process: subprocess.Popen[bytes]) -> None:
    deadline = time.monotonic() + _START_TIMEOUT_S
    while not _is_live_mount(directory):
        assert process.poll() is None, f"{process.args!r} ended with {process.returncode}"
        assert time.monotonic() < deadline, f"{directory} was not mounted"
        time.sleep(0.02)


def _is_live_mount(directory: Path) -> bool:
    """Return True if the directory is mounted by a live process."""
    try:
        return os.path.ismount(directory) and bool(os.statvfs(directory))
    except OSError:
        return False


def _with_allow_other(words: tuple[str, ...]) -> tuple[str, ...]:
    if "-o" not in words:
        return (*words, "-o", "allow_other")
    value = words.index("-o") + 1
    return (*words[:value], f"allow_other,{words[value]}", *words[value + 1 :])


class MountProcess:
    """A running ``raftfs mount`` process."""

    def __init__(self, directory: Path, source: str, *options: str, inside: Sequence[str] = ()) -> None:
        """``inside``: a prefix for the command, such as ``nsenter``. Root's mounts admit all users."""
        if os.geteuid() == 0:
            options = _with_allow_other(options)
        self.directory = directory
        directory.mkdir()
        self._command = [*inside, *raftfs_command(), "mount", "--foreground", source, str(directory), *options]
        self.start()

    def start(self) -> None:
        self.process = subprocess.Popen(self._command)
        try:
            wait_until_mounted(self.directory, self.process)
        except AssertionError:  # or the leaked process would fail an unrelated test later
            self.process.kill()
            self.process.wait()
            raise

    def stop(self) -> int:
        self.process.terminate()
        status = self.process.wait()
        assert not os.path.ismount(self.directory)
        return status


@pytest.fixture(scope="package")  # not the session: idle processes would use CPU time during all later tests
def store() -> Iterator[Client]:
    """A cluster in a separate process: a page fault on a mapped file would block all threads of this one."""
    skip_unless_mountable()
    with LocalCluster(nodes=1) as cluster, cluster.client() as fs:
        while fs.admin.cluster.status().format != FORMAT_VERSION:  # it starts with the oldest format
            pass
        yield fs


@pytest.fixture(scope="package")
def mounts(store: Client, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Path, Path]]:
    folder = tmp_path_factory.mktemp("mounts")
    (url,) = store.options.endpoints
    both = [MountProcess(folder / name, url) for name in ("here", "there")]
    store.write("/watch/marker", b"", parents=True)
    _watch_markers[:] = [one.directory / "watch" / "marker" for one in both]
    yield both[0].directory, both[1].directory
    _watch_markers.clear()
    assert [one.stop() for one in both] == [0, 0]


@pytest.fixture
def place(store: Client, mounts: tuple[Path, Path]) -> SharedDirectory:
    name = f"place-{next(_numbers)}"
    (mounts[0] / name).mkdir()
    return SharedDirectory(mounts[0] / name, mounts[1] / name, store, f"/{name}")


@pytest.fixture(scope="package")
def late_mount(store: Client, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    (url,) = store.options.endpoints
    mounted = MountProcess(tmp_path_factory.mktemp("late") / "mount", url, "-o", "writeback")
    yield mounted.directory
    assert mounted.stop() == 0


@pytest.fixture
def late_place(store: Client, mounts: tuple[Path, Path], late_mount: Path) -> SharedDirectory:
    """A directory created by a mount with ``-o writeback`` (``here``), and seen by one without it (``there``)."""
    name = f"late-{next(_numbers)}"
    (late_mount / name).mkdir()
    return SharedDirectory(late_mount / name, mounts[1] / name, store, f"/{name}")
