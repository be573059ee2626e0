"""A rename or link never shows a file under its new name without the data that was written before."""

import ctypes
import errno
import mmap
import os
from contextlib import suppress
from pathlib import Path

import pytest

from tests.interfaces.mount.conftest import SharedDirectory

pytestmark = pytest.mark.cluster

_AT_FDCWD = -100
_RENAME_EXCHANGE = 2


@pytest.fixture(params=["place", "late_place"], ids=["default", "writeback"])
def shared(request: pytest.FixtureRequest) -> SharedDirectory:
    place: SharedDirectory = request.getfixturevalue(request.param)

    with (place.here / "conf").open("wb", buffering=0) as file:
        file.write(b"old")
        os.fsync(file.fileno())
    return place


def exchange(first: Path, second: Path) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    result = libc.renameat2(_AT_FDCWD, bytes(first), _AT_FDCWD, bytes(second), _RENAME_EXCHANGE)
    assert result == 0, os.strerror(ctypes.get_errno())


def test_rename_before_close_publishes_the_data_and_the_mode(shared: SharedDirectory) -> None:
    with (shared.here / "conf.tmp").open("wb", buffering=0) as file:
        file.write(b"new" * 500_000)  # too long for a batch
        os.fchmod(file.fileno(), 0o600)
        (shared.here / "conf.tmp").rename(shared.here / "conf")
        assert shared.fs.read(f"{shared.path}/conf") == b"new" * 500_000
        assert shared.fs.stat(f"{shared.path}/conf").metadata["mode"].endswith("600")


def test_rename_publishes_changes_to_a_mapping(shared: SharedDirectory) -> None:
    with (shared.here / "conf.tmp").open("w+b") as file:
        file.truncate(3)
        with mmap.mmap(file.fileno(), 3) as mapping:
            mapping[:] = b"new"
            (shared.here / "conf.tmp").rename(shared.here / "conf")
            assert shared.fs.read(f"{shared.path}/conf") == b"new"


def test_exchange_publishes_the_data_of_both_files(shared: SharedDirectory) -> None:
    with (shared.here / "conf").open("wb", buffering=0) as first, (shared.here / "next").open("wb", 0) as second:
        first.write(b"first")
        second.write(b"second")
        exchange(shared.here / "next", shared.here / "conf")
        assert shared.fs.read(f"{shared.path}/conf") == b"second"
        assert shared.fs.read(f"{shared.path}/next") == b"first"


def test_rename_of_a_directory_publishes_its_open_files(shared: SharedDirectory) -> None:
    (shared.here / "staging" / "deep").mkdir(parents=True)
    with (shared.here / "staging" / "deep" / "file").open("wb", buffering=0) as file:
        file.write(b"synced, ")
        os.fsync(file.fileno())
        file.write(b"unsynced")
        (shared.here / "staging").rename(shared.here / "release")
        assert shared.fs.read(f"{shared.path}/release/deep/file") == b"synced, unsynced"


@pytest.mark.parametrize(("source", "target"), [("staging/file", "conf"), ("staging", "release")])
def test_failed_save_fails_the_rename_and_keeps_the_target(shared: SharedDirectory, source: str, target: str) -> None:
    shared.fs.admin.quotas.set(shared.path, bytes_max=10)
    (shared.here / "staging").mkdir()
    descriptor = os.open(shared.here / "staging" / "file", os.O_WRONLY | os.O_CREAT)
    try:
        os.write(descriptor, b"more than the quota allows")
        with pytest.raises(OSError) as rejected:
            (shared.here / source).rename(shared.here / target)
        assert rejected.value.errno == errno.EDQUOT
        assert [entry.name for entry in shared.fs.list(shared.path)] == ["conf", "staging"]
        assert shared.fs.read(f"{shared.path}/conf") == b"old"
        (shared.here / "staging" / "file").unlink()
    finally:
        with suppress(OSError):
            os.close(descriptor)
