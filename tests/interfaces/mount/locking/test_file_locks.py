"""Locks between programs on different machines."""

import fcntl
import os
import random
import signal
import sqlite3
import struct
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from tests.interfaces.mount.conftest import SharedDirectory
from tests.support.clusters import wait_until

HOLDER_SCRIPT = """
import fcntl, sys
file = open(sys.argv[1], "r+b")
fcntl.lockf(file, fcntl.LOCK_EX, 10, 0)
print("locked", flush=True)
sys.stdin.read()
"""


WAITER_SCRIPT = """
import fcntl, signal, sys
signal.signal(signal.SIGALRM, signal.default_int_handler)
signal.setitimer(signal.ITIMER_REAL, float(sys.argv[2]))
with open(sys.argv[1], "r+b") as file:
    print("waits", flush=True)
    try:
        fcntl.lockf(file, fcntl.LOCK_EX)
    except KeyboardInterrupt:
        print("interrupted", flush=True)
    sys.stdin.read()
"""


def set_ofd_lock(descriptor: int, kind: int, start: int = 0, length: int = 0) -> None:
    """Set an open file description (OFD) lock, without waiting."""
    fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, struct.pack("hhqqi4x", kind, os.SEEK_SET, start, length, 0))


def test_ofd_lock_is_released_when_its_last_descriptor_is_closed(place: SharedDirectory) -> None:
    """That applies in whichever process the descriptor is; closing another open file has no effect."""
    (place.here / "file").write_bytes(bytes(100))
    file = os.open(place.here / "file", os.O_RDWR)
    set_ofd_lock(file, fcntl.F_WRLCK, 0, 10)
    os.close(os.open(place.here / "file", os.O_RDWR))
    with (place.there / "file").open("r+b") as other:
        with pytest.raises(BlockingIOError):
            set_ofd_lock(other.fileno(), fcntl.F_WRLCK)
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=[file]) as child:
            os.close(file)
            with pytest.raises(BlockingIOError):
                set_ofd_lock(other.fileno(), fcntl.F_WRLCK)
            assert child.stdin is not None
            child.stdin.close()
        fcntl.fcntl(other, fcntl.F_OFD_SETLKW, struct.pack("hhqqi4x", fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0))


def test_closing_any_descriptor_releases_the_posix_locks_of_the_process(place: SharedDirectory) -> None:
    (place.here / "file").write_bytes(bytes(100))
    with (place.here / "file").open("r+b") as mine, (place.there / "file").open("r+b") as other:
        fcntl.lockf(mine, fcntl.LOCK_EX | fcntl.LOCK_NB)
        with pytest.raises(BlockingIOError):
            fcntl.lockf(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
        (place.here / "file").open("rb").close()
        fcntl.lockf(other, fcntl.LOCK_EX | fcntl.LOCK_NB)


@pytest.mark.parametrize("end", ["signal", "kill"])
def test_interrupted_or_killed_waiter_gets_no_lock(place: SharedDirectory, end: str) -> None:
    (place.here / "file").write_bytes(bytes(100))
    with (place.there / "file").open("r+b") as holder:
        fcntl.lockf(holder, fcntl.LOCK_EX)
        with subprocess.Popen(
            [sys.executable, "-c", WAITER_SCRIPT, str(place.here / "file"), "0.5" if end == "signal" else "0"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        ) as waiter:
            assert waiter.stdout is not None
            assert waiter.stdout.readline() == b"waits\n"
            if end == "signal":
                assert waiter.stdout.readline() == b"interrupted\n"
            else:
                waiter.kill()
                assert waiter.wait() == -signal.SIGKILL
            fcntl.lockf(holder, fcntl.LOCK_UN)
            fcntl.lockf(holder, fcntl.LOCK_EX | fcntl.LOCK_NB)


def test_a_removed_file_can_be_locked(place: SharedDirectory) -> None:
    with (place.here / "file").open("w") as file:
        (place.there / "file").unlink()
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    with (place.here / "file").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)


def test_flock_is_shared_or_exclusive_across_machines(place: SharedDirectory) -> None:
    (place.here / "file").touch()
    with (place.here / "file").open() as mine, (place.there / "file").open() as other:
        fcntl.flock(mine, fcntl.LOCK_SH)
        fcntl.flock(other, fcntl.LOCK_SH | fcntl.LOCK_NB)
        with pytest.raises(BlockingIOError):
            fcntl.flock(mine, fcntl.LOCK_EX | fcntl.LOCK_NB)
        fcntl.flock(other, fcntl.LOCK_UN)
        fcntl.flock(mine, fcntl.LOCK_EX | fcntl.LOCK_NB)
        with pytest.raises(BlockingIOError):
            fcntl.flock(other, fcntl.LOCK_SH | fcntl.LOCK_NB)
    with (place.there / "file").open() as other:
        fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)


def test_range_locks_are_released_when_their_holder_is_killed(place: SharedDirectory) -> None:
    (place.here / "file").write_bytes(bytes(100))
    holder = subprocess.Popen(
        [sys.executable, "-c", HOLDER_SCRIPT, str(place.here / "file")], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    assert holder.stdout is not None
    assert holder.stdout.readline() == b"locked\n"
    with (place.there / "file").open("r+b") as file:
        fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, 10, 10)
        with pytest.raises(BlockingIOError):
            fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, 9)
        holder.kill()
        fcntl.lockf(file, fcntl.LOCK_EX, 1, 9)
    holder.communicate()


def test_counter_under_flock_loses_no_increment(place: SharedDirectory) -> None:
    (place.here / "counter").write_text("0")

    def count(folder: Path) -> None:
        for _ in range(8):
            with (folder / "counter").open("r+") as file:
                fcntl.flock(file, fcntl.LOCK_EX)
                value = int(file.read()) + 1
                file.seek(0)
                file.write(str(value))

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(count, [place.here, place.there] * 2))
    assert (place.there / "counter").read_text() == "32"


def test_sqlite_writers_on_two_machines_lose_no_rows(place: SharedDirectory) -> None:
    with closing(sqlite3.connect(place.here / "db")) as db:
        db.execute("CREATE TABLE line (text TEXT)")

    def insert(folder: Path) -> None:
        db = sqlite3.connect(folder / "db", timeout=60)
        for _ in range(4):
            with db:
                db.execute("BEGIN IMMEDIATE")
                db.execute("INSERT INTO line VALUES (?)", (os.urandom(3000).hex(),))
        db.close()

    with ThreadPoolExecutor(2) as pool:
        list(pool.map(insert, [place.here, place.there]))
    db = sqlite3.connect(place.there / "db")
    assert db.execute("SELECT count(*) FROM line").fetchone() == (8,)
    assert db.execute("PRAGMA integrity_check").fetchone() == ("ok",)
    db.close()


def applied_log_index(place: SharedDirectory) -> int:
    return place.fs.admin.cluster.status().members[0].applied_index


def test_delegated_locks_need_no_raft_entries(place: SharedDirectory) -> None:
    (place.here / "file").write_bytes(bytes(100))
    with (place.here / "file").open("r+b") as file:
        before = applied_log_index(place)
        for _ in range(100):
            fcntl.lockf(file, fcntl.LOCK_EX)
            fcntl.lockf(file, fcntl.LOCK_UN)
        assert applied_log_index(place) - before < 50, (
            "200 without a delegation; leases and times of directories take some"
        )


def test_each_synced_block_costs_one_raft_entry(place: SharedDirectory) -> None:
    data = bytearray(os.urandom(5_000_000))
    place.fs.write(f"{place.path}/file", bytes(data))
    with (place.here / "file").open("r+b", buffering=0) as file:
        before = applied_log_index(place)
        for at in range(0, len(data), 100_000):
            data[at : at + 4096] = os.urandom(4096)
            os.pwrite(file.fileno(), data[at : at + 4096], at)
            os.fsync(file.fileno())
        assert applied_log_index(place) - before < 100, "250 with a new chunk for each"
    assert (place.there / "file").read_bytes() == place.fs.read(f"{place.path}/file") == data


def test_acquiring_a_lock_reveals_writes_made_without_one(place: SharedDirectory) -> None:
    (place.here / "file").write_bytes(b"00")
    with (place.here / "file").open("r+b", buffering=0) as file:
        for number in range(10, 30):
            with (place.there / "file").open("r+b") as other:
                other.write(b"%d" % number)
            fcntl.lockf(file, fcntl.LOCK_SH)
            assert os.pread(file.fileno(), 2, 0) == b"%d" % number
            fcntl.lockf(file, fcntl.LOCK_UN)


def test_locks_beyond_the_delegation_limit_still_exclude_other_machines(place: SharedDirectory) -> None:
    (place.here / "file").touch()
    with (place.here / "file").open("r+b") as file, (place.there / "file").open("r+b") as other:
        for start in range(0, 240, 2):
            fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, start)
        for start in (0, 100, 238):
            fcntl.lockf(other, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, start + 1)
            with pytest.raises(BlockingIOError):
                fcntl.lockf(other, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, start)


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", range(6))
def test_random_locks_on_two_machines_match_a_local_disk(place: SharedDirectory, tmp_path: Path, seed: int) -> None:
    """Locking starts on one machine, whose delegation the other machine later recalls."""
    rng, kinds = random.Random(seed), (fcntl.F_RDLCK, fcntl.F_WRLCK, fcntl.F_UNLCK)

    def is_granted(file: int, kind: int, start: int, length: int, *, only_ask: bool) -> bool:
        if only_ask:
            found = fcntl.fcntl(file, fcntl.F_OFD_GETLK, struct.pack("hhqqi4x", kind, os.SEEK_SET, start, length, 0))
            return struct.unpack_from("h", found)[0] == fcntl.F_UNLCK
        try:
            set_ofd_lock(file, kind, start, length)
        except BlockingIOError:
            return False
        return True

    folders = (place.here, place.here, place.there, place.there)
    pairs = [[os.open(one / "file", os.O_RDWR | os.O_CREAT) for one in (folder, tmp_path)] for folder in folders]
    try:
        for step in range(120):
            pair, kind = rng.choice(pairs[:2] if step < 60 else pairs), rng.choice(kinds)
            request = kind, rng.randrange(20), rng.randrange(8)
            only_ask = kind != fcntl.F_UNLCK and rng.random() < 0.3
            mounted, local = (is_granted(file, *request, only_ask=only_ask) for file in pair)
            assert mounted == local, (step, request, only_ask)
    finally:
        for pair in pairs:
            for file in pair:
                os.close(file)


@pytest.mark.deep
def test_sqlite_transaction_causes_four_file_changes(place: SharedDirectory) -> None:
    with closing(sqlite3.connect(place.here / "db", isolation_level=None)) as db:
        db.execute("CREATE TABLE line (text TEXT)")
        since = place.fs.list_page(place.path).revision
        db.executemany("INSERT INTO line VALUES (?)", [("x",)] * 20)
    last, events = place.fs.write(f"{place.path}/last", b"").revision, []
    with closing(place.fs.watch(place.path, since=since)) as watch:
        while (event := next(watch)).revision < last:
            events += [event] * (event.changes[0].type == "file")
    assert 80 <= len(events) < 100, "a journal that is open when the mount saves what waits takes one more"


def test_deferred_journal_is_saved_on_close_on_o_excl_or_after_a_delay(place: SharedDirectory) -> None:
    with (place.here / "db").open("wb") as db:
        fcntl.lockf(db, fcntl.LOCK_EX)
        (place.here / "db-journal").write_bytes(b"closed")
        assert (place.there / "db-journal").read_bytes() == b"closed"
        (place.here / "db-journal").unlink()
        with (place.here / "db-journal").open("xb"):
            assert place.fs.exists(f"{place.path}/db-journal")
        (place.here / "db-journal").unlink()
        with (place.here / "db-journal").open("wb"):
            wait_until("the journal", lambda: place.fs.exists(f"{place.path}/db-journal"))


@pytest.mark.parametrize("renamer", ["here", "there", "store"])
@pytest.mark.parametrize(("old", "new", "path"), [("a/file", "a/moved", "a/moved"), ("a", "b", "b/file")])
def test_lock_follows_its_file_through_a_rename(
    place: SharedDirectory, renamer: str, old: str, new: str, path: str
) -> None:
    (place.here / "a").mkdir()
    with (place.here / "a/file").open("wb") as mine:
        fcntl.flock(mine, fcntl.LOCK_EX)
        if renamer == "store":
            place.fs.rename(f"{place.path}/{old}", f"{place.path}/{new}")
        else:
            (getattr(place, renamer) / old).rename(getattr(place, renamer) / new)
        with (place.there / path).open("rb") as other:
            with pytest.raises(BlockingIOError):
                fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
            fcntl.flock(mine, fcntl.LOCK_UN)
            fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)


@pytest.mark.parametrize("is_deleted_first", [False, True])
def test_a_new_file_at_the_path_of_a_locked_one_has_its_own_locks(
    late_place: SharedDirectory, is_deleted_first: bool
) -> None:
    here, there = late_place.here / "file", late_place.there / "file"
    with here.open("wb") as old:
        fcntl.flock(old, fcntl.LOCK_EX)
        with there.open("rb") as old_there:
            if is_deleted_first:
                there.unlink()
            there.with_name("new").touch()
            there.with_name("new").rename(there)
            with there.open("rb") as new:
                fcntl.flock(new, fcntl.LOCK_EX | fcntl.LOCK_NB)
                with pytest.raises(BlockingIOError):
                    fcntl.flock(old_there, fcntl.LOCK_EX | fcntl.LOCK_NB)
