"""The kernel's short-lived cache of names and attributes must not affect programs that open files. Each test fills the
cache just before a remote change, with a long cache time so that the race always occurs."""

from __future__ import annotations

import os
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftfs import Client
from tests.mount.conftest import Place, wait_until_mounted

pytestmark = pytest.mark.cluster

MOUNT = """
import asyncio, sys
from raftfs import limits
from raftfs.mount import Mount, freshness, keptnames

freshness._FRESH_S_MIN = freshness._FRESH_S_MAX = 0.3
keptnames._ASK_S = 0.35
limits.MOUNT_NODES_MAX = int(sys.argv[3])

async def main():
    async with Mount(sys.argv[2], endpoints=[sys.argv[1]]) as mount:
        await mount.wait()

asyncio.run(main())
"""


def mounted(place: Place, at: Path, nodes_max: int) -> Iterator[Path]:
    at.mkdir()
    with subprocess.Popen([sys.executable, "-c", MOUNT, place.fs.options.endpoints[0], at, str(nodes_max)]) as process:
        wait_until_mounted(at, process)
        yield at / place.path[1:]
        subprocess.run(["umount", "--lazy", at], check=True)


@pytest.fixture
def keeping(place: Place, tmp_path: Path) -> Iterator[Path]:
    yield from mounted(place, tmp_path / "mount", 10_000)


@pytest.fixture
def small(place: Place, tmp_path: Path) -> Iterator[Path]:
    """A mount that holds only a few inodes in memory."""
    yield from mounted(place, tmp_path / "mount", 20)


def read(path: Path) -> bytes:
    """Read with a single call, which the kernel ends at the size that it has cached."""
    file = os.open(path, os.O_RDONLY)
    try:
        return os.read(file, 1 << 20)
    finally:
        os.close(file)


def requests(fs: Client) -> int:
    with urllib.request.urlopen(f"{fs.cluster_status().members[0].url}/metrics") as answer:
        lines = answer.read().decode().splitlines()
    return sum(
        int(float(line.split()[-1])) for line in lines if "_count{" in line and 'method="HEAD",route="files"' in line
    )


def fill(place: Place, folder: str, count: int) -> list[str]:
    with place.fs.transaction() as asked:
        for number in range(count):
            asked.write(f"{place.path}/{folder}/{number:03}", b"%d" % number, parents=True)
    return [f"{number:03}" for number in range(count)]


def test_the_kernel_keeps_what_it_was_told(place: Place, keeping: Path) -> None:
    """Otherwise the other tests in this module would prove nothing."""
    sizes = set()
    for size in range(1, 30):
        (place.here / "file").write_bytes(bytes(size))
        sizes.add((keeping / "file").stat().st_size == size)
    assert False in sizes


@pytest.mark.parametrize("size", [10, 100_000])
@pytest.mark.parametrize("how", ["written anew", "appended", "renamed over", "put", "rotated"])
def test_an_open_gets_what_was_closed(place: Place, keeping: Path, how: str, size: int) -> None:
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
        assert read(keeping / "file")[: 1 << 20] == expected[: 1 << 20]


@pytest.mark.parametrize("how", ["moved", "removed"])
@pytest.mark.parametrize("call", ["open", "stat", "list"])
def test_a_new_directory_of_a_kept_name(place: Place, keeping: Path, how: str, call: str) -> None:
    (place.here / "folder").mkdir()
    (place.here / "folder" / "file").write_text("old")
    (keeping / "folder" / "file").stat()
    if how == "moved":
        place.fs.rename(f"{place.path}/folder", f"{place.path}/moved")
    else:
        place.fs.remove(f"{place.path}/folder", recursive=True)
    for name in ("file", "other"):
        place.fs.write(f"{place.path}/folder/{name}", b"new", parents=True)
    let_the_watch_report(place, keeping)
    if call == "open":
        assert read(keeping / "folder" / "file") == b"new"
    elif call == "stat":
        assert (keeping / "folder" / "other").exists()
    else:
        assert sorted(os.listdir(keeping / "folder")) == ["file", "other"]


@pytest.mark.parametrize("call", ["mkdir", "create"])
@pytest.mark.parametrize("by", ["folder", "moved"])
def test_a_name_is_created_where_the_path_leads_now(place: Place, keeping: Path, by: str, call: str) -> None:
    place.fs.mkdir(f"{place.path}/folder")
    let_the_watch_report(place, keeping)
    (keeping / "folder").stat()
    with place.fs.transaction() as asked:
        asked.rename(f"{place.path}/folder", f"{place.path}/moved")
        asked.mkdir(f"{place.path}/folder")
        if by == "moved":
            asked.mkdir(f"{place.path}/folder/new")
    (keeping / by / "new").mkdir() if call == "mkdir" else (keeping / by / "new").touch(exist_ok=False)
    assert place.fs.exists(f"{place.path}/{by}/new")


def let_the_watch_report(place: Place, mount: Path) -> None:
    (place.here / "mark").write_text("")
    with (mount / "mark").open("rb", buffering=0) as mark:
        (place.here / "mark").write_text("x")
        while not os.fstat(mark.fileno()).st_size:
            pass


def test_a_change_by_name_goes_to_the_file_that_has_it(place: Place, keeping: Path) -> None:
    (place.here / "file").write_text("old")
    (keeping / "file").stat()
    (place.here / "new").write_text("new")
    (place.here / "new").rename(place.here / "file")
    os.truncate(keeping / "file", 1)
    assert place.fs.read(f"{place.path}/file") == b"n"


def test_a_file_that_was_changed_just_before_it_is_moved_here(place: Place, keeping: Path) -> None:
    """The watch reports the change under a path that no longer exists."""
    for number in range(5):
        place.fs.write(f"{place.path}/{number}/file", b"old", parents=True)
        assert read(keeping / f"{number}" / "file") == b"old"
        place.fs.write(f"{place.path}/{number}/file", b"new")
        (keeping / f"{number}").rename(keeping / f"moved-{number}")
        let_the_watch_report(place, keeping)
        assert read(keeping / f"moved-{number}" / "file") == b"new"


def test_many_lookups_in_a_directory_list_it(place: Place, keeping: Path) -> None:
    names = fill(place, "many", 300)
    let_the_watch_report(place, keeping)
    before = requests(place.fs)
    assert [(keeping / "many" / name).stat().st_size for name in names] == [len(str(int(name))) for name in names]
    assert 0 < requests(place.fs) - before < 30


def test_files_that_are_out_of_memory_stay_the_same_and_current(place: Place, small: Path) -> None:
    names = fill(place, "a", 10)
    fill(place, "b", 600)
    numbers = [(small / "a" / name).stat().st_ino for name in names]
    folder, path = os.open(small / "a", os.O_PATH), os.open(small / "a" / "003", os.O_PATH)
    try:
        assert sum(entry.stat().st_size > 0 for entry in os.scandir(small / "b")) == 600
        place.fs.write(f"{place.path}/a/001", b"changed")
        place.fs.remove(f"{place.path}/a/002")
        place.fs.rename(f"{place.path}/a", f"{place.path}/moved")
        let_the_watch_report(place, small)
        assert read(Path(f"/proc/self/fd/{path}")) == b"3"
        assert read(Path(f"/proc/self/fd/{folder}/001")) == b"changed"
        with pytest.raises(FileNotFoundError):
            read(small / "moved" / "002")
        assert [(small / "moved" / name).stat().st_ino for name in names[3:]] == numbers[3:]
    finally:
        os.close(folder)
        os.close(path)


def test_a_label_for_selinux_is_not_supported(place: Place) -> None:
    """After this error, `ls -l` stops requesting the label."""
    with pytest.raises(OSError, match="not supported"):
        os.getxattr(place.here, "security.selinux")
