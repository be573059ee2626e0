"""The kernel's cache of names and attributes must not affect programs that open files. Each test fills the
cache just before a remote change, with a long cache time so that the race always occurs."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.interfaces.mount.conftest import SharedDirectory, count_head_requests, wait_until_mounted

pytestmark = pytest.mark.cluster

MOUNT_SCRIPT = """
import asyncio, sys
from raftfs import limits
from raftfs.interfaces.mount import Mount
from raftfs.interfaces.mount.cache import kernel_names, validation

validation._FRESH_S_MIN = validation._FRESH_S_MAX = 0.3
kernel_names._BYPASS_S = 0.35
limits.MOUNT_NODES_MAX = int(sys.argv[3])

async def main():
    async with Mount(sys.argv[2], endpoints=[sys.argv[1]]) as mount:
        await mount.wait()

asyncio.run(main())
"""


def run_mount(place: SharedDirectory, at: Path, nodes_max: int) -> Iterator[Path]:
    at.mkdir()
    with subprocess.Popen(
        [sys.executable, "-c", MOUNT_SCRIPT, place.fs.options.endpoints[0], at, str(nodes_max)]
    ) as process:
        wait_until_mounted(at, process)
        yield at / place.path[1:]
        subprocess.run(["umount", "--lazy", at], check=True)


@pytest.fixture
def keeping(place: SharedDirectory, tmp_path: Path) -> Iterator[Path]:
    yield from run_mount(place, tmp_path / "mount", 10_000)


@pytest.fixture
def small(place: SharedDirectory, tmp_path: Path) -> Iterator[Path]:
    """A mount that holds only a few inodes in memory."""
    yield from run_mount(place, tmp_path / "mount", 20)


def read_once(path: Path) -> bytes:
    """Read with a single call, which the kernel ends at the size that it has cached."""
    file = os.open(path, os.O_RDONLY)
    try:
        return os.read(file, 1 << 20)
    finally:
        os.close(file)


def create_files(place: SharedDirectory, folder: str, count: int) -> list[str]:
    with place.fs.transaction() as transaction:
        for number in range(count):
            transaction.write(f"{place.path}/{folder}/{number:03}", b"%d" % number, parents=True)
    return [f"{number:03}" for number in range(count)]


def test_kernel_serves_stale_attributes_from_its_cache(place: SharedDirectory, keeping: Path) -> None:
    """Otherwise the other tests in this module would prove nothing."""
    sizes = set()
    for size in range(1, 30):
        (place.here / "file").write_bytes(bytes(size))
        sizes.add((keeping / "file").stat().st_size == size)
    assert False in sizes


@pytest.mark.sample(3)
@pytest.mark.parametrize("size", [10, 100_000])
@pytest.mark.parametrize("how", ["written anew", "appended", "renamed over", "put", "rotated"])
def test_open_sees_the_last_closed_version_despite_the_kernel_cache(
    place: SharedDirectory, keeping: Path, how: str, size: int
) -> None:
    file, expected = place.here / "file", b"first"
    file.write_bytes(expected)
    for number in range(1, 6):
        (keeping / "file").stat()
        new = b"%d" % number * size * number
        if how == "appended":
            with file.open("ab") as opened:
                opened.write(new)
        elif how == "put":
            place.fs.write(f"{place.path}/file", new)
        elif how == "renamed over":
            (place.here / "new").write_bytes(new)
            (place.here / "new").rename(file)
        else:
            if how == "rotated":
                file.rename(place.here / f"old-{number}")
                os.listdir(keeping)  # gives the watch time to report
            file.write_bytes(new)
        expected = expected + new if how == "appended" else new
        assert read_once(keeping / "file")[: 1 << 20] == expected[: 1 << 20]


@pytest.mark.sample(2)
@pytest.mark.parametrize("how", ["moved", "removed"])
@pytest.mark.parametrize("call", ["open", "stat", "list"])
def test_cached_directory_name_resolves_to_its_replacement(
    place: SharedDirectory, keeping: Path, how: str, call: str
) -> None:
    (place.here / "folder").mkdir()
    (place.here / "folder" / "file").write_text("old")
    (keeping / "folder" / "file").stat()
    if how == "moved":
        place.fs.rename(f"{place.path}/folder", f"{place.path}/moved")
    else:
        place.fs.remove(f"{place.path}/folder", recursive=True)
    for name in ("file", "other"):
        place.fs.write(f"{place.path}/folder/{name}", b"new", parents=True)
    wait_for_watch(place, keeping)
    if call == "open":
        assert read_once(keeping / "folder" / "file") == b"new"
    elif call == "stat":
        assert (keeping / "folder" / "other").exists()
    else:
        assert sorted(os.listdir(keeping / "folder")) == ["file", "other"]


@pytest.mark.sample(1)
@pytest.mark.parametrize("call", ["mkdir", "create"])
@pytest.mark.parametrize("by", ["folder", "moved"])
def test_create_resolves_a_cached_path_to_its_current_directory(
    place: SharedDirectory, keeping: Path, by: str, call: str
) -> None:
    place.fs.mkdir(f"{place.path}/folder")
    wait_for_watch(place, keeping)
    (keeping / "folder").stat()
    with place.fs.transaction() as transaction:
        transaction.rename(f"{place.path}/folder", f"{place.path}/moved")
        transaction.mkdir(f"{place.path}/folder")
        if by == "moved":
            transaction.mkdir(f"{place.path}/folder/new")
    (keeping / by / "new").mkdir() if call == "mkdir" else (keeping / by / "new").touch(exist_ok=False)
    assert place.fs.exists(f"{place.path}/{by}/new")


def wait_for_watch(place: SharedDirectory, mount: Path) -> None:
    (place.here / "mark").write_text("")
    with (mount / "mark").open("rb", buffering=0) as mark:
        (place.here / "mark").write_text("x")
        while not os.fstat(mark.fileno()).st_size:
            pass


def test_truncate_by_path_applies_to_the_file_that_replaced_a_cached_one(place: SharedDirectory, keeping: Path) -> None:
    (place.here / "file").write_text("old")
    (keeping / "file").stat()
    (place.here / "new").write_text("new")
    (place.here / "new").rename(place.here / "file")
    os.truncate(keeping / "file", 1)
    assert place.fs.read(f"{place.path}/file") == b"n"


def test_remote_write_just_before_a_local_rename_is_visible(place: SharedDirectory, keeping: Path) -> None:
    """The watch reports the change under a path that no longer exists."""
    for number in range(5):
        place.fs.write(f"{place.path}/{number}/file", b"old", parents=True)
        assert read_once(keeping / f"{number}" / "file") == b"old"
        place.fs.write(f"{place.path}/{number}/file", b"new")
        (keeping / f"{number}").rename(keeping / f"moved-{number}")
        wait_for_watch(place, keeping)
        assert read_once(keeping / f"moved-{number}" / "file") == b"new"


def test_many_lookups_in_a_directory_trigger_a_listing(place: SharedDirectory, keeping: Path) -> None:
    names = create_files(place, "many", 300)
    wait_for_watch(place, keeping)
    before = count_head_requests(place.fs)
    assert [(keeping / "many" / name).stat().st_size for name in names] == [len(str(int(name))) for name in names]
    assert 0 < count_head_requests(place.fs) - before < 30


@pytest.mark.deep
def test_spilled_inodes_keep_their_numbers_and_see_remote_changes(place: SharedDirectory, small: Path) -> None:
    names = create_files(place, "a", 10)
    create_files(place, "b", 600)
    numbers = [(small / "a" / name).stat().st_ino for name in names]
    folder, path = os.open(small / "a", os.O_PATH), os.open(small / "a" / "003", os.O_PATH)
    try:
        assert sum(entry.stat().st_size > 0 for entry in os.scandir(small / "b")) == 600
        place.fs.write(f"{place.path}/a/001", b"changed")
        place.fs.remove(f"{place.path}/a/002")
        place.fs.rename(f"{place.path}/a", f"{place.path}/moved")
        wait_for_watch(place, small)
        assert read_once(Path(f"/proc/self/fd/{path}")) == b"3"
        assert read_once(Path(f"/proc/self/fd/{folder}/001")) == b"changed"
        with pytest.raises(FileNotFoundError):
            read_once(small / "moved" / "002")
        assert [(small / "moved" / name).stat().st_ino for name in names[3:]] == numbers[3:]
    finally:
        os.close(folder)
        os.close(path)


def test_selinux_label_is_reported_as_unsupported(place: SharedDirectory) -> None:
    """After this error, `ls -l` stops requesting the label."""
    with pytest.raises(OSError, match="not supported"):
        os.getxattr(place.here, "security.selinux")
