"""Corruption at any offset of the database, its WAL, its checksums or its packs while the node is stopped.

Opening the corrupt state must either fail with an error that names the file, or yield exactly the state after some
entry, from which the Raft log can catch up.
"""

import hashlib
import os
import random
import shutil
import sqlite3
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.errors import CorruptData
from raftfs.server.state import Reader, StateMachine
from raftfs.server.state.commands import CommitFile, Envelope, MakeDirectory, Remove, encode
from raftfs.server.state.reads.contents import verify_packed_contents
from raftfs.server.state.storage import page_checksums, schema
from raftfs.server.state.storage.pack_writer import PackSizeLimits
from raftfs.server.state.storage.repacking import DiskPressure
from tests.server.state.table_dump import dump_rows
from tests.support.stages import quick_first

PACKS = ("state.db-packs/1.pack", "state.db-packs/2.pack", "state.db-packs/3.pack")
FILES = ("state.db", "state.db-wal", "state.db-shm", "state.db-sums", *PACKS)
ENTRIES = 40
Corruption = Callable[[Path, int], None]


def flip_bit(path: Path, at: int) -> None:
    data = bytearray(path.read_bytes())
    data[at] ^= 1 << at % 8
    path.write_bytes(data)


def zero_sector(path: Path, at: int) -> None:
    data = bytearray(path.read_bytes())
    start = at - at % 512
    data[start : start + 512] = bytes(min(512, len(data) - start))
    path.write_bytes(data)


def truncate(path: Path, at: int) -> None:
    with path.open("r+b") as file:
        file.truncate(at)


def delete(path: Path, at: int) -> None:
    path.unlink()


CORRUPTIONS: dict[str, Corruption] = {"flip": flip_bit, "zero": zero_sector, "cut": truncate, "delete": delete}


def random_envelope(index: int) -> bytes:
    path, rng = f"/f{index % 20}", random.Random(index)
    command: object
    if index % 7 == 3:
        command = MakeDirectory(f"/d{index}", exist_ok=True)
    elif index % 11 == 5:
        command = Remove(path)
    else:
        data = rng.randbytes(rng.choice((0, 10, 300, 5000, 30_000)))
        command = CommitFile(path, len(data), data=data)
    return encode(Envelope(command, index, key=f"key {index}", fingerprint=b"x"))  # type: ignore[arg-type]


def hash_rows(path: Path) -> str:
    found = hashlib.sha256()
    for row in dump_rows(path):
        found.update(repr(row).encode())
    return found.hexdigest()


def open_machine(path: Path) -> StateMachine:
    return StateMachine(path, version=FORMAT_VERSION, packs=PackSizeLimits(pack_bytes_max=100_000))


class StoppedState:
    """The files of a state, copied after a close or a simulated crash. ``history``: the hash of its rows by index."""

    def __init__(self, directory: Path, *, kind: str) -> None:
        self.directory = directory / "dead"
        self.history: dict[int, str] = {}
        live = directory / "live"
        live.mkdir()
        machine = open_machine(live / "state.db")
        with closing(Reader(live / "state.db")) as reader:
            self.history[0] = hash_rows(live / "state.db")
            for index in range(1, ENTRIES + 1):
                machine.apply(index, 1, [random_envelope(index)])
                self.history[index] = hash_rows(live / "state.db")
                self._checkpoint(machine, reader, index, kind)
            if kind != "closed":
                shutil.copytree(live, self.directory)
        machine.close()
        if kind == "closed":
            shutil.copytree(live, self.directory)

    @staticmethod
    def _checkpoint(machine: StateMachine, reader: Reader, index: int, kind: str) -> None:
        if index == 20:
            machine.wal.checkpoint()
        elif index == 30 and kind == "copied":
            # The whole WAL is copied, but a reader prevents emptying it, so new frames follow the copied ones.
            with reader.transaction():
                reader.applied_position()
                schema.checkpoint_wal(machine._db, machine._path, wait=False)
        elif index == 30 and kind == "partly copied":
            with reader.transaction():
                reader.applied_position()
                machine.apply(31, 1, [random_envelope(31)])
                assert not schema.checkpoint_wal(machine._db, machine._path, wait=False)

    def offsets_to_corrupt(self, name: str, step: int) -> Iterator[int]:
        size = (self.directory / name).stat().st_size
        yield from (at for at in (0, 16, 20, 24, 31, 32, 36, 48, 56, 100, 516, 532, 4096, 4100) if at < size)
        yield from range(step, size, step)


@pytest.fixture(scope="module")
def memory() -> Iterator[Path]:
    """A directory in RAM if possible, because the tests copy, open and sync thousands of files."""
    parent = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
    with tempfile.TemporaryDirectory(dir=parent) as directory:
        yield Path(directory)


@pytest.fixture(scope="module", params=quick_first(1, ["killed", "closed", "copied", "partly copied"]))
def made(request: pytest.FixtureRequest, memory: Path) -> StoppedState:
    directory = memory / request.param
    directory.mkdir()
    return StoppedState(directory, kind=request.param)


def open_and_classify(
    state: StoppedState, directory: Path, opener: Callable[[Path], StateMachine] = open_machine
) -> str:
    """Open a corrupt state. Return "refused", "found by a read", or "index N" if it is intact up to entry N. Raise
    AssertionError if its rows match no entry."""
    try:
        machine = opener(directory / "state.db")
    except CorruptData as error:
        if "state.db" not in error.detail:
            raise
        return "refused"
    try:
        found = machine.applied_index
        assert hash_rows(directory / "state.db") == state.history[found], f"wrong rows at index {found}"
        for index in range(found + 1, ENTRIES + 1):
            machine.apply(index, 1, [random_envelope(index)])
        machine.wal.checkpoint()
        assert hash_rows(directory / "state.db") == state.history[ENTRIES]
    except CorruptData as error:
        if "state.db-packs" not in error.detail:
            raise
        with closing(Reader(directory / "state.db")) as reader:
            assert reader.run_query(verify_packed_contents, 0)[2], "the scrub does not find it"
        return "found by a read"
    finally:
        machine.close()
    again = StateMachine(directory / "state.db")
    assert again.applied_index == ENTRIES
    again.close()
    return f"index {found}"


def try_all_corruptions(
    state: StoppedState, directory: Path, names: Sequence[str], step: int, opener: Callable[[Path], StateMachine]
) -> int:
    counts: dict[str, int] = {}
    for name in names:
        if not (state.directory / name).exists():
            continue
        for kind, corrupt in CORRUPTIONS.items():
            for at in [0] if kind == "delete" else state.offsets_to_corrupt(name, step):
                shutil.rmtree(directory, ignore_errors=True)
                shutil.copytree(state.directory, directory)
                corrupt(directory / name, at)
                try:
                    what = open_and_classify(state, directory, opener)
                except (AssertionError, CorruptData, sqlite3.Error) as error:
                    raise AssertionError(f"{kind} {name} at {at}: {error}") from error
                counts[f"{kind} {name}: {what}"] = counts.get(f"{kind} {name}: {what}", 0) + 1
    print("\n".join(f"{number:5} {what}" for what, number in sorted(counts.items())))
    return sum(counts.values())


def test_intact_state_opens_at_the_last_entry(made: StoppedState, memory: Path) -> None:
    shutil.rmtree(memory / "copy", ignore_errors=True)
    shutil.copytree(made.directory, memory / "copy")
    assert open_and_classify(made, memory / "copy") == f"index {ENTRIES}"


@pytest.mark.parametrize("step", quick_first(1, [397_013, 97_003]))
def test_corruption_is_detected_or_harmless(made: StoppedState, memory: Path, step: int) -> None:
    assert try_all_corruptions(made, memory / "copy", FILES, step, open_machine) > 100


class UnverifiedMachine(StateMachine):
    """A state machine that opens its database without verifying the page checksums."""

    def __init__(self, path: Path) -> None:
        hidden = path.rename(path.with_suffix(".hidden"))
        page_checksums.PageChecksums(path).create()  # as if nothing had been checkpointed yet
        hidden.rename(path)
        super().__init__(path, verify_reads=False)


def test_corrupt_rows_are_served_without_page_checksums(memory: Path) -> None:
    """Validates the test harness: SQLite alone serves corrupt data, and ``open_and_classify`` notices."""
    (memory / "unchecked").mkdir()
    state = StoppedState(memory / "unchecked", kind="closed")
    with pytest.raises(AssertionError, match=r"(flip|zero) state\.db at"):
        try_all_corruptions(state, memory / "copy", ("state.db",), 30_011, UnverifiedMachine)


def test_pages_are_verified_while_the_database_is_in_use(tmp_path: Path) -> None:
    """This includes the time after a checkpoint that a reader cut short, when pages are newer than their checksums."""

    def verify() -> int:
        return next(first for first in range(1, 10**6, 7) if machine.integrity.verify_pages(first, 7) < 7)

    path = tmp_path / "state.db"
    with closing(open_machine(path)) as machine, closing(Reader(path)) as reader:
        for index in range(1, ENTRIES + 1):
            if index % 10 == 5:
                with reader.transaction():
                    reader.applied_position()
                    machine.apply(index, 1, [random_envelope(index)])
                    machine.wal.checkpoint()
                    verify()
            else:
                machine.apply(index, 1, [random_envelope(index)])
            if index % 10 == 0:
                machine.wal.checkpoint()
            assert verify() > 1 or index < 10
        page = path.stat().st_size // page_checksums.PAGE_BYTES // 2
        flip_bit(path, page * page_checksums.PAGE_BYTES + 100)
        with pytest.raises(
            CorruptData, match=f"page {page + 1}, at offset {page * page_checksums.PAGE_BYTES}, is corrupt"
        ):
            verify()


@pytest.mark.parametrize("shorter", [False, True])
def test_checksums_lost_in_a_crash_are_rewritten(tmp_path: Path, shorter: bool) -> None:
    """The crash preserved the new header but not the checksums; with ``shorter``, not the file's length either."""
    live, dead = tmp_path / "live", tmp_path / "dead"
    live.mkdir()
    machine = StateMachine(live / "state.db", version=FORMAT_VERSION, packs=PackSizeLimits(content_bytes_min=100_000))
    machine.apply(1, 1, [random_envelope(1)])
    machine.wal.checkpoint()
    before = (live / "state.db-sums").read_bytes()
    with closing(Reader(live / "state.db")) as reader:
        machine.apply(2, 1, [encode(Envelope(CommitFile("/large", 30_000, data=bytes(30_000)), 2))])
        with reader.transaction():
            reader.applied_position()  # an open read transaction prevents emptying the WAL
            machine.wal.checkpoint()
            shutil.copytree(live, dead)
    machine.close()
    after = (dead / "state.db-sums").read_bytes()
    assert after[page_checksums._CHECKSUMS_OFFSET :] != before[page_checksums._CHECKSUMS_OFFSET :]
    assert len(before) < len(after)
    old = before if shorter else before.ljust(len(after), b"\0")
    (dead / "state.db-sums").write_bytes(
        after[: page_checksums._CHECKSUMS_OFFSET] + old[page_checksums._CHECKSUMS_OFFSET :]
    )
    for index in (3, 4):
        machine = open_machine(dead / "state.db")
        machine.apply(index, 1, [random_envelope(index)])
        machine.wal.checkpoint()
        machine.close()


def test_crash_after_a_checkpoint_shrank_the_database_is_not_corruption(tmp_path: Path) -> None:
    """The checksum file still describes the larger database."""
    live = tmp_path / "live"
    dead = tmp_path / "dead"
    live.mkdir()
    with closing(StateMachine(live / "state.db", version=FORMAT_VERSION)) as machine:
        machine.apply(1, 1, [random_envelope(1)])
        for statement in ("INSERT INTO content VALUES (999, zeroblob(100000))", "DELETE FROM content WHERE id = 999"):
            with machine.node_local_transaction() as (db, _):
                db.execute(statement)
            assert machine.wal.try_empty()
        old_checksums = (live / "state.db-sums").read_bytes()
        old_size = (live / "state.db").stat().st_size
        machine.space.reclaim(2**40, DiskPressure.LOW)
        with closing(Reader(live / "state.db")) as reader, reader.transaction():
            reader.applied_position()  # an open read transaction prevents emptying the WAL
            assert not machine.wal.try_empty()
            shutil.copytree(live, dead)
    assert (dead / "state.db").stat().st_size < old_size
    (dead / "state.db-sums").write_bytes(old_checksums)
    for index in (2, 3):
        with closing(StateMachine(dead / "state.db")) as machine:
            assert machine.applied_index == index - 1
            assert machine.integrity.verify_pages(1, 10_000) > 0
            machine.apply(index, 1, [random_envelope(index)])


@pytest.fixture
def large(tmp_path: Path) -> Iterator[Path]:
    """A database that is larger than what a start verifies, and has a table definition near its end."""
    path = tmp_path / "state.db"
    size = (limits.STATE_STARTUP_PAGES + 2000) * page_checksums.PAGE_BYTES
    with closing(StateMachine(path, version=FORMAT_VERSION)) as machine, machine.node_local_transaction() as (db, _):
        db.execute("INSERT INTO content VALUES (1, zeroblob(?))", (size,))
        db.execute(f"CREATE TABLE late (value TEXT DEFAULT '{'x' * 8000}marker')")
        db.execute("INSERT INTO content VALUES (2, zeroblob(50000))")
    yield path
    path.unlink()


def test_start_leaves_most_pages_of_a_large_database_to_their_readers(large: Path) -> None:
    page = limits.STATE_STARTUP_PAGES + 1000
    flip_bit(large, (page - 1) * page_checksums.PAGE_BYTES + 100)
    with pytest.raises(CorruptData, match=f"page {page},"):
        StateMachine(large, verify_reads=False)
    with closing(StateMachine(large)) as machine:
        assert not machine.integrity.corruption.done()
        with pytest.raises(CorruptData, match=f"page {page},"), machine.node_local_transaction() as (db, _):
            db.execute("SELECT data FROM content").fetchall()
        assert machine.integrity.corruption.done()


def test_start_verifies_the_whole_schema_of_a_large_database(large: Path) -> None:
    flip_bit(large, large.read_bytes().rindex(b"marker"))
    with pytest.raises(CorruptData, match=r"state\.db: page"):
        StateMachine(large)


def test_start_notices_truncated_checksums_of_a_large_database(large: Path) -> None:
    sums = large.with_name("state.db-sums")
    os.truncate(sums, sums.stat().st_size - 400)
    with pytest.raises(CorruptData, match=r"state\.db-sums"):
        StateMachine(large)


@pytest.mark.deep
def test_database_larger_than_1_gib_opens(tmp_path: Path) -> None:
    """SQLite skips the page at that offset, so it never gets a checksum."""
    path = tmp_path / "state.db"
    with closing(StateMachine(path, version=FORMAT_VERSION)) as machine:
        for content in range(1, 18):
            with machine.node_local_transaction() as (db, _):
                db.execute("INSERT INTO content VALUES (?, zeroblob(?))", (content, 2**26))
            assert machine.wal.try_empty()
    with closing(StateMachine(path)) as machine:
        assert machine.integrity.verify_pages(page_checksums.LOCK_PAGE - 1, 3) == 3
    path.unlink()
