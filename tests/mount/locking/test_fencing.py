"""Fencing of programs that have lost their locks, and the reporting of discarded writes."""

from __future__ import annotations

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
from tests.mount.conftest import Mounted, Place
from tests.mount.model_checking.checker import check_frozen
from tests.mount.model_checking.frozen_lock_holder import JOURNAL_MODES, LOCKS, Frozen, frozen, renew_lease
from tests.mount.model_checking.trace import answer, sync
from tests.support.clusters import wait_until
from tests.support.stages import first

_numbers = count()


class Pair(NamedTuple):
    """A new directory, seen through a mount that tests may freeze (``here``) and through another mount (``there``)."""

    fs: Client
    mounted: Mounted
    here: Path
    there: Path

    def take_over(self, kind: str, name: str = "file") -> None:
        with frozen(self.fs, self.mounted), (self.there / name).open("r+b") as other:
            LOCKS[kind](other.fileno())
            other.write(b"theirs")


@pytest.fixture(scope="module", params=[(), ("-o", "writeback")], ids=["plain", "writeback"])
def mounted(
    request: pytest.FixtureRequest, store: Client, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Mounted]:
    mounted = Mounted(tmp_path_factory.mktemp("fenced") / "mount", store.options.endpoints[0], *request.param)
    yield mounted
    assert mounted.end() == 0


@pytest.fixture
def pair(store: Client, mounted: Mounted, mounts: tuple[Path, Path]) -> Pair:
    here = mounted.directory / f"fenced-{next(_numbers)}"
    here.mkdir()
    (here / "file").write_bytes(b"first")
    sync(here)
    return Pair(store, mounted, here, mounts[1] / here.name)


@pytest.mark.parametrize("kind", LOCKS)
def test_a_file_is_fenced_until_the_last_descriptor_is_closed(pair: Pair, kind: str) -> None:
    file = os.open(pair.here / "file", os.O_RDWR)
    duplicate = os.dup(file)
    LOCKS[kind](file)
    os.write(file, b"mine")
    pair.take_over(kind)
    subprocess.run(["true"], pass_fds=[file], check=True)  # closes its copies, and ignores the errors
    assert [answer(lambda: os.fsync(file)) for _ in range(2)] == ["EIO"] * 2
    assert [answer(lambda: LOCKS[kind](file)) for _ in range(2)] == ["ENOLCK"] * 2
    assert answer(lambda: fcntl.flock(file, fcntl.LOCK_UN) or LOCKS[kind](file)) == "ENOLCK"
    assert answer(lambda: os.close(file)) == "EIO"
    assert answer(lambda: os.write(duplicate, b"mine")) == "EIO"
    assert answer(lambda: os.ftruncate(duplicate, 0)) == "EIO"
    assert answer(lambda: (pair.here / "file").write_bytes(b"by name")) == "EIO"
    assert answer(lambda: os.close(duplicate)) == "EIO"
    assert (pair.here / "file").read_bytes() == b"theirs"
    with (pair.here / "file").open("r+b") as again:
        LOCKS[kind](again.fileno())
        again.write(b"THE")
    assert (pair.there / "file").read_bytes() == b"THEirs"


def test_a_dirty_mapping_is_dropped_and_reported(pair: Pair) -> None:
    file = os.open(pair.here / "file", os.O_RDWR)
    fcntl.flock(file, fcntl.LOCK_EX)
    with mmap.mmap(file, 5) as mapped:
        mapped[:4] = b"mine"
        pair.take_over("flock")
        assert answer(mapped.flush) == "EIO"
    assert answer(lambda: os.close(file)) == "EIO"
    assert (pair.there / "file").read_bytes() == (pair.here / "file").read_bytes() == b"theirs"


@pytest.mark.parametrize("suffix", ["", "-journal", "-wal"])
def test_a_fenced_program_cannot_delete_or_replace_files(pair: Pair, suffix: str) -> None:
    path, new = pair.here / f"file{suffix}", pair.here / "new"
    with (pair.here / "file").open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        pair.take_over("flock")
        (pair.there / path.name).write_bytes(b"theirs")
        wait_until("the file", path.exists)  # with writeback, new names may take a second
        new.write_bytes(b"mine")
        for call in (path.unlink, lambda: new.rename(path), lambda: path.rename(new), lambda: os.truncate(path, 0)):
            assert answer(call) == "EIO"
    assert (pair.there / path.name).read_bytes() == b"theirs"


def test_writes_to_a_file_that_the_next_holder_has_replaced_are_reported(pair: Pair) -> None:
    file = os.open(pair.here / "file", os.O_RDWR)
    fcntl.flock(file, fcntl.LOCK_EX)
    os.write(file, b"mine")
    with frozen(pair.fs, pair.mounted):
        (pair.there / "new").write_bytes(b"theirs")
        (pair.there / "new").rename(pair.there / "file")
    assert [answer(lambda: os.fsync(file)), answer(lambda: os.close(file))] == ["EIO"] * 2
    assert (pair.here / "file").read_bytes() == b"theirs"


def test_a_program_that_held_no_lock_is_not_fenced(pair: Pair) -> None:
    with (pair.here / "file").open("r+b") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        fcntl.lockf(file, fcntl.LOCK_UN)
        pair.take_over("posix")
        renew_lease(pair.here)
        fcntl.lockf(file, fcntl.LOCK_EX)
        file.write(b"THE")
    assert (pair.there / "file").read_bytes() == b"THEirs"


def test_changes_that_fail_at_close_do_not_outlive_their_lock(pair: Pair) -> None:
    """If they were saved later, they would overwrite the next holder's changes."""
    pair.fs.set_quota(f"/{pair.here.name}", bytes_max=100)
    with (pair.here / "file").open("rb") as reader:
        file = os.open(pair.here / "file", os.O_RDWR)
        fcntl.lockf(file, fcntl.LOCK_EX)
        os.write(file, bytes(1000))
        assert answer(lambda: os.close(file)) == "EDQUOT"
        with (pair.there / "file").open("r+b") as other:
            fcntl.lockf(other, fcntl.LOCK_EX)
            other.write(b"theirs")
        pair.fs.set_quota(f"/{pair.here.name}", bytes_max=10_000)
        answer(lambda: os.fsync(reader.fileno()))
    assert (pair.there / "file").read_bytes() == b"theirs"


def test_a_new_file_that_cannot_be_saved_is_reported(late_place: Place) -> None:
    (late_place.here / "folder").mkdir()
    sync(late_place.here)
    file = os.open(late_place.here / "folder" / "file", os.O_WRONLY | os.O_CREAT)
    os.write(file, b"mine")
    (late_place.there / "folder").rmdir()
    assert [answer(lambda: os.fsync(file)), answer(lambda: os.close(file))] == ["ENOENT"] * 2


def test_syncing_a_directory_reports_what_was_dropped_in_it(late_place: Place) -> None:
    for number in range(100):  # until the file reaches the store before the directory
        (late_place.here / str(number)).mkdir()
        with suppress(IsADirectory):
            late_place.fs.write(f"{late_place.path}/{number}", b"theirs")
            break
    assert [answer(lambda: sync(late_place.here)) for _ in range(2)] == ["EEXIST", None]


@pytest.mark.parametrize("seed", first(1, range(10)))
@pytest.mark.parametrize("journal_mode", JOURNAL_MODES)
def test_sqlite_on_a_frozen_machine_loses_no_commit(pair: Pair, journal_mode: str, seed: int) -> None:
    Frozen(*pair, seed).lose_database("db", journal_mode)


@pytest.mark.parametrize("seed", first(1, range(20)))
def test_any_operations_of_a_frozen_holder(pair: Pair, seed: int) -> None:
    check_frozen(seed, pair.fs, pair.mounted, pair.there.parent)


def test_a_wal_index_is_used_by_one_machine_at_a_time(place: Place) -> None:
    with closing(sqlite3.connect(place.here / "db", isolation_level=None)) as db:
        db.executescript("PRAGMA journal_mode=WAL; CREATE TABLE line (text)")
        with closing(sqlite3.connect(place.here / "db", isolation_level=None)) as second:
            second.execute("INSERT INTO line VALUES ('same machine')")
        with (place.there / "db-shm").open("r+b") as index:
            assert answer(lambda: fcntl.lockf(index, fcntl.LOCK_SH | fcntl.LOCK_NB, 1, 128)) == "EAGAIN"
    with closing(sqlite3.connect(place.there / "db")) as db:
        assert db.execute("SELECT * FROM line").fetchall() == [("same machine",)]


@pytest.mark.deep
def test_sqlite_in_wal_mode_fails_on_a_second_machine(place: Place) -> None:
    """SQLite retries for ten seconds."""
    with closing(sqlite3.connect(place.here / "db", isolation_level=None)) as db:
        db.executescript("PRAGMA journal_mode=WAL; CREATE TABLE line (text)")
        with closing(sqlite3.connect(place.there / "db")) as other, pytest.raises(sqlite3.Error, match="lock"):
            other.execute("INSERT INTO line VALUES ('other')")
        db.execute("INSERT INTO line VALUES ('mine')")
    with closing(sqlite3.connect(place.there / "db")) as db:
        assert db.execute("SELECT * FROM line").fetchall() == [("mine",)]
