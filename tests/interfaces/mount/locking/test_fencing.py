"""Fencing of programs that have lost their locks, and the reporting of discarded writes."""

import fcntl
import mmap
import os
import sqlite3
import subprocess
from collections.abc import Iterator
from contextlib import closing, suppress
from itertools import count
from pathlib import Path
from typing import NamedTuple

import pytest

from raftfs import Client
from raftfs.errors import IsADirectory
from tests.interfaces.mount.conftest import MountProcess, SharedDirectory
from tests.interfaces.mount.model_checking.checker import run_frozen_holder_check
from tests.interfaces.mount.model_checking.frozen_lock_holder import (
    JOURNAL_MODES,
    LOCK_FUNCTIONS,
    FrozenHolderCheck,
    force_new_lease,
    freeze_mount,
)
from tests.interfaces.mount.model_checking.trace import fsync_directory, result_or_errno
from tests.support.clusters import wait_until
from tests.support.stages import quick_first

_numbers = count()


class FreezableMountPair(NamedTuple):
    """A new directory, seen through a mount that tests may freeze (``here``) and through another mount (``there``)."""

    fs: Client
    mounted: MountProcess
    here: Path
    there: Path

    def steal_lock_and_write(self, kind: str, name: str = "file") -> None:
        with freeze_mount(self.fs, self.mounted), (self.there / name).open("r+b") as other:
            LOCK_FUNCTIONS[kind](other.fileno())
            other.write(b"theirs")


@pytest.fixture(scope="module", params=[(), ("-o", "writeback")], ids=["plain", "writeback"])
def mounted(
    request: pytest.FixtureRequest, store: Client, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[MountProcess]:
    mounted = MountProcess(tmp_path_factory.mktemp("fenced") / "mount", store.options.endpoints[0], *request.param)
    yield mounted
    assert mounted.stop() == 0


@pytest.fixture
def pair(store: Client, mounted: MountProcess, mounts: tuple[Path, Path]) -> FreezableMountPair:
    here = mounted.directory / f"fenced-{next(_numbers)}"
    here.mkdir()
    (here / "file").write_bytes(b"first")
    fsync_directory(here)
    return FreezableMountPair(store, mounted, here, mounts[1] / here.name)


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", LOCK_FUNCTIONS)
def test_a_file_is_fenced_until_the_last_descriptor_is_closed(pair: FreezableMountPair, kind: str) -> None:
    file = os.open(pair.here / "file", os.O_RDWR)
    duplicate = os.dup(file)
    LOCK_FUNCTIONS[kind](file)
    os.write(file, b"mine")
    pair.steal_lock_and_write(kind)
    subprocess.run(["true"], pass_fds=[file], check=True)  # closes its copies, and ignores the errors
    assert [result_or_errno(lambda: os.fsync(file)) for _ in range(2)] == ["EIO"] * 2
    assert [result_or_errno(lambda: LOCK_FUNCTIONS[kind](file)) for _ in range(2)] == ["ENOLCK"] * 2
    assert result_or_errno(lambda: fcntl.flock(file, fcntl.LOCK_UN) or LOCK_FUNCTIONS[kind](file)) == "ENOLCK"
    assert result_or_errno(lambda: os.close(file)) == "EIO"
    assert result_or_errno(lambda: os.write(duplicate, b"mine")) == "EIO"
    assert result_or_errno(lambda: os.ftruncate(duplicate, 0)) == "EIO"
    assert result_or_errno(lambda: (pair.here / "file").write_bytes(b"by name")) == "EIO"
    assert result_or_errno(lambda: os.close(duplicate)) == "EIO"
    assert (pair.here / "file").read_bytes() == b"theirs"
    with (pair.here / "file").open("r+b") as again:
        LOCK_FUNCTIONS[kind](again.fileno())
        again.write(b"THE")
    assert (pair.there / "file").read_bytes() == b"THEirs"


def test_dirty_mapping_is_discarded_and_reported_after_a_lost_lock(pair: FreezableMountPair) -> None:
    file = os.open(pair.here / "file", os.O_RDWR)
    fcntl.flock(file, fcntl.LOCK_EX)
    with mmap.mmap(file, 5) as mapped:
        mapped[:4] = b"mine"
        pair.steal_lock_and_write("flock")
        assert result_or_errno(mapped.flush) == "EIO"
    assert result_or_errno(lambda: os.close(file)) == "EIO"
    assert (pair.there / "file").read_bytes() == (pair.here / "file").read_bytes() == b"theirs"


@pytest.mark.sample(2)
@pytest.mark.parametrize("suffix", ["", "-journal", "-wal"])
def test_a_fenced_program_cannot_delete_or_replace_files(pair: FreezableMountPair, suffix: str) -> None:
    path, new = pair.here / f"file{suffix}", pair.here / "new"
    with (pair.here / "file").open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        pair.steal_lock_and_write("flock")
        (pair.there / path.name).write_bytes(b"theirs")
        wait_until("the file", path.exists)  # with writeback, new names may take a second
        new.write_bytes(b"mine")
        for call in (path.unlink, lambda: new.rename(path), lambda: path.rename(new), lambda: os.truncate(path, 0)):
            assert result_or_errno(call) == "EIO"
    assert (pair.there / path.name).read_bytes() == b"theirs"


def test_writes_to_a_file_that_the_next_holder_has_replaced_are_reported(pair: FreezableMountPair) -> None:
    file = os.open(pair.here / "file", os.O_RDWR)
    fcntl.flock(file, fcntl.LOCK_EX)
    os.write(file, b"mine")
    with freeze_mount(pair.fs, pair.mounted):
        (pair.there / "new").write_bytes(b"theirs")
        (pair.there / "new").rename(pair.there / "file")
    assert [result_or_errno(lambda: os.fsync(file)), result_or_errno(lambda: os.close(file))] == ["EIO"] * 2
    assert (pair.here / "file").read_bytes() == b"theirs"


def test_a_program_that_held_no_lock_is_not_fenced(pair: FreezableMountPair) -> None:
    with (pair.here / "file").open("r+b") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        fcntl.lockf(file, fcntl.LOCK_UN)
        pair.steal_lock_and_write("posix")
        force_new_lease(pair.here)
        fcntl.lockf(file, fcntl.LOCK_EX)
        file.write(b"THE")
    assert (pair.there / "file").read_bytes() == b"THEirs"


def test_changes_that_fail_at_close_do_not_outlive_their_lock(pair: FreezableMountPair) -> None:
    """If they were saved later, they would overwrite the next holder's changes."""
    pair.fs.admin.quotas.set(f"/{pair.here.name}", bytes_max=100)
    with (pair.here / "file").open("rb") as reader:
        file = os.open(pair.here / "file", os.O_RDWR)
        fcntl.lockf(file, fcntl.LOCK_EX)
        os.write(file, bytes(1000))
        assert result_or_errno(lambda: os.close(file)) == "EDQUOT"
        with (pair.there / "file").open("r+b") as other:
            fcntl.lockf(other, fcntl.LOCK_EX)
            other.write(b"theirs")
        pair.fs.admin.quotas.set(f"/{pair.here.name}", bytes_max=10_000)
        result_or_errno(lambda: os.fsync(reader.fileno()))
    assert (pair.there / "file").read_bytes() == b"theirs"


def test_a_new_file_that_cannot_be_saved_is_reported(late_place: SharedDirectory) -> None:
    (late_place.here / "folder").mkdir()
    fsync_directory(late_place.here)
    file = os.open(late_place.here / "folder" / "file", os.O_WRONLY | os.O_CREAT)
    os.write(file, b"mine")
    (late_place.there / "folder").rmdir()
    assert [result_or_errno(lambda: os.fsync(file)), result_or_errno(lambda: os.close(file))] == ["ENOENT"] * 2


def test_fsync_of_a_directory_reports_discarded_files_once(late_place: SharedDirectory) -> None:
    for number in range(100):  # until the file reaches the store before the directory
        (late_place.here / str(number)).mkdir()
        with suppress(IsADirectory):
            late_place.fs.write(f"{late_place.path}/{number}", b"theirs")
            break
    assert [result_or_errno(lambda: fsync_directory(late_place.here)) for _ in range(2)] == ["EEXIST", None]


@pytest.mark.sample(2)
@pytest.mark.parametrize("seed", quick_first(1, range(10)))
@pytest.mark.parametrize("journal_mode", JOURNAL_MODES)
def test_sqlite_on_a_frozen_machine_loses_no_commit(pair: FreezableMountPair, journal_mode: str, seed: int) -> None:
    FrozenHolderCheck(*pair, seed).check_lost_database_lock("db", journal_mode)


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", quick_first(1, range(20)))
def test_random_operations_of_a_frozen_lock_holder_are_fenced(pair: FreezableMountPair, seed: int) -> None:
    run_frozen_holder_check(seed, pair.fs, pair.mounted, pair.there.parent)


def test_a_wal_index_is_used_by_one_machine_at_a_time(place: SharedDirectory) -> None:
    with closing(sqlite3.connect(place.here / "db", isolation_level=None)) as db:
        db.executescript("PRAGMA journal_mode=WAL; CREATE TABLE line (text)")
        with closing(sqlite3.connect(place.here / "db", isolation_level=None)) as second:
            second.execute("INSERT INTO line VALUES ('same machine')")
        with (place.there / "db-shm").open("r+b") as index:
            assert result_or_errno(lambda: fcntl.lockf(index, fcntl.LOCK_SH | fcntl.LOCK_NB, 1, 128)) == "EAGAIN"
    with closing(sqlite3.connect(place.there / "db")) as db:
        assert db.execute("SELECT * FROM line").fetchall() == [("same machine",)]


@pytest.mark.deep
def test_sqlite_in_wal_mode_fails_on_a_second_machine(place: SharedDirectory) -> None:
    """SQLite retries for ten seconds."""
    with closing(sqlite3.connect(place.here / "db", isolation_level=None)) as db:
        db.executescript("PRAGMA journal_mode=WAL; CREATE TABLE line (text)")
        with closing(sqlite3.connect(place.there / "db")) as other, pytest.raises(sqlite3.Error, match="lock"):
            other.execute("INSERT INTO line VALUES ('other')")
        db.execute("INSERT INTO line VALUES ('mine')")
    with closing(sqlite3.connect(place.there / "db")) as db:
        assert db.execute("SELECT * FROM line").fetchall() == [("mine",)]
