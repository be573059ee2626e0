"""An open file stays readable when the history of its version expires, at little cost while it is unchanged."""

import mmap
import os
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import BinaryIO

import pytest

from raftfs import Client, LocalCluster, errors
from raftfs.common.revisions import StoreRevision
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.interfaces.mount.cache.open_versions import HELD_IN_ADVANCE_MAX
from tests.interfaces.mount.conftest import MountProcess, count_head_requests, skip_unless_mountable
from tests.support.clusters import wait_until

DATA = os.urandom(300_000)  # too long to be fetched by ``open``
WINDOW_S = 4


@pytest.fixture
def fs() -> Iterator[Client]:
    skip_unless_mountable()
    with LocalCluster(nodes=1, collect_period_s=0.1) as cluster, cluster.client() as fs:
        wait_until("the newest format", lambda: fs.admin.cluster.status().format == FORMAT_VERSION)
        fs.admin.cluster.set_settings({"history_age_s": WINDOW_S})
        fs.write("/top/f", DATA, parents=True)
        yield fs


@pytest.fixture
def mount(fs: Client, tmp_path: Path) -> Iterator[Path]:
    mounted = MountProcess(tmp_path / "mount", f"{fs.options.endpoints[0]}:/top")
    yield mounted.directory
    assert mounted.stop() == 0


def is_pruned(fs: Client, path: str, revision: StoreRevision) -> bool:
    try:
        fs.read(path, at=revision)
    except errors.Pruned:
        return True
    return False


def outlast_the_window(fs: Client) -> None:
    fs.write("/other", b"old")
    revision = fs.revision()
    fs.write("/other", b"new")
    wait_until("pruning", lambda: is_pruned(fs, "/other", revision))


def open_idle_files(fs: Client, mount: Path, count: int, stack: ExitStack) -> None:
    with fs.transaction() as transaction:
        for number in range(count):
            transaction.write(f"/top/idle/{number}", b"idle", parents=True)
    wait_until("the new files", (mount / "idle").exists)
    for number in range(count):
        stack.enter_context((mount / f"idle/{number}").open("rb"))


def rename_and_remove_at_once(fs: Client, top: str) -> None:
    with fs.transaction() as transaction:
        transaction.rename(f"{top}/d/f", f"{top}/g")
        transaction.remove(f"{top}/g")
        transaction.write(f"{top}/d/f", b"new")


Step = Callable[[Client, str, Path], object]
STEPS: dict[str, Step] = {
    "nothing": lambda fs, top, local: None,
    "put": lambda fs, top, local: fs.write(f"{top}/d/f", b"new"),
    "remove": lambda fs, top, local: fs.remove(f"{top}/d/f"),
    "remove_tree": lambda fs, top, local: fs.remove(top, recursive=True),
    "rename": lambda fs, top, local: fs.rename(f"{top}/d/f", f"{top}/g"),
    "rename_parent": lambda fs, top, local: fs.rename(f"{top}/d", f"{top}/e"),
    "move_out": lambda fs, top, local: fs.rename(top, "/outside"),
    "transaction": lambda fs, top, local: rename_and_remove_at_once(fs, top),
    "metadata": lambda fs, top, local: fs.set_metadata(f"{top}/d/f", {"key": "value"}),
    "local_unlink": lambda fs, top, local: (local / "d/f").unlink(),
    "local_replace": lambda fs, top, local: (local / "new").replace(local / "d/f"),
    "local_rename": lambda fs, top, local: (local / "d/f").rename(local / "g"),
    "local_rename_parent": lambda fs, top, local: (local / "d").rename(local / "e"),
    "local_chmod": lambda fs, top, local: (local / "d/f").chmod(0o600),
}


@pytest.mark.parametrize("idle_files", [HELD_IN_ADVANCE_MAX, pytest.param(1, marks=pytest.mark.deep)])
def test_open_files_outlast_the_read_window(fs: Client, mount: Path, idle_files: int) -> None:
    with ExitStack() as stack:
        open_idle_files(fs, mount, idle_files, stack)
        files: dict[str, BinaryIO] = {}
        for name in [*STEPS, "mapped", "written"]:
            (mount / name / "d").mkdir(parents=True)
            (mount / name / "new").touch()
            fs.write(f"/top/{name}/d/f", DATA + name.encode())
            files[name] = stack.enter_context((mount / name / "d/f").open("r+b" if name == "written" else "rb", 0))
        with files.pop("mapped") as file:
            mapped = stack.enter_context(mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ))
        written = files.pop("written")
        written.write(b"saved")
        os.fsync(written.fileno())
        outlast_the_window(fs)  # the revisions at which the files were opened are gone
        for name, step in STEPS.items():
            step(fs, f"/top/{name}", mount / name)
        outlast_the_window(fs)
        written.write(b"local")
        for path in ["/outside", *(entry.path for entry in fs.list("/top"))]:
            fs.remove(path, recursive=True)
        outlast_the_window(fs)
        for name, file in files.items():
            assert file.read() == DATA + name.encode(), name
        assert os.pread(written.fileno(), len(DATA), 0) == b"savedlocal" + DATA[10:]
        copy = mount.parent / "copy"
        copy.write_bytes(mapped)  # in a system call, a failed page fault is an error instead of SIGBUS
        assert copy.read_bytes() == DATA + b"mapped"


def test_unchanged_open_files_cost_few_requests(fs: Client, mount: Path) -> None:
    with ExitStack() as stack:
        open_idle_files(fs, mount, 300, stack)
        before = count_head_requests(fs)
        (mount / "idle").rename(mount / "moved")
        time.sleep(3)
        assert count_head_requests(fs) - before < 100


@pytest.mark.deep  # waits for the hold to expire
@pytest.mark.timeout(300)
def test_without_history_a_file_is_held_until_it_is_closed(fs: Client, mount: Path) -> None:
    fs.admin.cluster.set_settings({"history_age_s": 0})
    revision = fs.revision()
    with (mount / "f").open("rb", 0) as file:
        time.sleep(WINDOW_S)
        fs.remove("/top/f")
        outlast_the_window(fs)
        assert not is_pruned(fs, "/top/f", revision)
        assert file.read() == DATA
    wait_until("the hold expires", lambda: is_pruned(fs, "/top/f", revision), 120)


@pytest.mark.deep
def test_slowly_read_directory(fs: Client, mount: Path) -> None:
    for batch in range(11):
        with fs.transaction() as transaction:
            for number in range(100):
                transaction.write(f"/top/d/{batch}-{number}", b"", parents=True)
    with os.scandir(mount / "d") as entries:
        next(entries)
        fs.remove("/top/d/9-99")
        outlast_the_window(fs)
        assert len(list(entries)) == 1099


@pytest.mark.deep
def test_open_file_of_a_point_in_time_mount(fs: Client, tmp_path: Path) -> None:
    mounted = MountProcess(tmp_path / "past", fs.options.endpoints[0], "--revision", str(fs.revision()))
    try:
        with (mounted.directory / "top/f").open("rb", 0) as file:
            fs.remove("/top/f")
            outlast_the_window(fs)
            assert os.read(file.fileno(), len(DATA)) == DATA
    finally:
        mounted.stop()
