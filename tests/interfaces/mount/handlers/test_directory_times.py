"""A directory's mtime is the store's time of its last change of names, or the time that a program set afterwards."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.interfaces.mount.conftest import SharedDirectory, count_head_requests, wait_for_kernel_cache_expiry

_PAST_NS = 1_000_000_000 * 10**9


def test_every_name_change_shows_the_time_of_the_store_at_once(place: SharedDirectory) -> None:
    here, there = place.here, place.there
    changes = {
        "create": (here / "a").touch,
        "rename": lambda: (here / "a").rename(here / "b"),
        "mkdir": (here / "c").mkdir,
        "unlink": (here / "b").unlink,
        "upload": lambda: place.fs.write(f"{place.path}/d/e", b"", parents=True),
        "deletion over HTTP": lambda: place.fs.remove(f"{place.path}/d", recursive=True),
    }
    for name, change in changes.items():
        os.utime(here, ns=(_PAST_NS, _PAST_NS))
        before = place.fs.stat(place.path)
        assert before.last_modified_ms == _PAST_NS // 10**6
        change()
        if name in ("upload", "deletion over HTTP"):
            wait_for_kernel_cache_expiry()
        shown_here = here.stat()
        after = place.fs.stat(place.path)
        assert after.revision == before.revision, name
        assert after.last_modified_ms == after.names_changed_ms >= before.modified_ms, name
        wait_for_kernel_cache_expiry()
        for shown in (shown_here, there.stat()):
            assert shown.st_mtime_ns == shown.st_ctime_ns == after.names_changed_ms * 10**6, name


def test_mkdir_does_not_refetch_the_parent_for_its_mtime(place: SharedDirectory) -> None:
    count = 30
    before = count_head_requests(place.fs)
    for number in range(count):
        (place.here / str(number)).mkdir()
        place.here.stat()
    assert count_head_requests(place.fs) - before < 2.5 * count, "one lookup before each mkdir, and one after it"


def test_listing_shows_the_mtime_of_an_unknown_directory_and_chmod_keeps_it(place: SharedDirectory) -> None:
    place.fs.mkdir(f"{place.path}/inbox")
    place.fs.set_metadata(f"{place.path}/inbox", {"mtime": "1"})
    uploaded = place.fs.write(f"{place.path}/inbox/file", b"")
    (listed,) = list(os.scandir(place.there))
    assert listed.stat().st_mtime_ns == uploaded.created_ms * 10**6
    (place.there / "inbox").chmod(0o700)
    assert (place.here / "inbox").stat().st_mtime_ns == uploaded.created_ms * 10**6


@pytest.mark.parametrize("fixture", ["place", "late_place"])
@pytest.mark.parametrize("command", ["cp -a $0/. $1", "tar c -C $0 . | tar x -C $1", "rsync -a $0/ $1"])
def test_copying_a_tree_preserves_directory_times(
    request: pytest.FixtureRequest, tmp_path: Path, fixture: str, command: str
) -> None:
    if shutil.which(program := command.split()[0]) is None:
        pytest.skip(f"{program} is not installed")
    place: SharedDirectory = request.getfixturevalue(fixture)
    names = ["a/b", "a", "c", "."]
    for name in names:
        (tmp_path / name).mkdir(parents=True, exist_ok=True)
        (tmp_path / name / "file").write_text(name)
    expected = [_PAST_NS + number * 10**9 for number in range(len(names))]
    for name, mtime_ns in zip(names, expected, strict=True):
        os.utime(tmp_path / name, ns=(mtime_ns, mtime_ns))
    subprocess.run(["sh", "-c", f"{command} && sync $1", tmp_path, place.here], check=True)
    wait_for_kernel_cache_expiry()
    for top in (place.here, place.there):
        assert [(top / name).stat().st_mtime_ns for name in names] == expected


def test_writeback_keeps_an_mtime_that_was_set_before_a_file_is_saved(late_place: SharedDirectory) -> None:
    directory = late_place.here / "new"
    directory.mkdir()
    with (directory / "slow").open("wb") as slow:
        os.utime(directory, ns=(_PAST_NS, _PAST_NS))
        os.fsync(slow.fileno())
    assert (late_place.there / "new").stat().st_mtime_ns == _PAST_NS


def test_writeback_shows_the_final_mtime_once_a_directory_is_open(late_place: SharedDirectory) -> None:
    """`tar` compares the times from then with those after it has read the directory."""
    (late_place.here / "file").touch()
    late_place.here.stat()
    directory = os.open(late_place.here, os.O_DIRECTORY)
    try:
        assert os.fstat(directory).st_mtime_ns == late_place.fs.stat(late_place.path).names_changed_ms * 10**6
    finally:
        os.close(directory)
