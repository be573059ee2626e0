"""Applying entries, restarts, the state hash, database corruption and full disks."""

import os
import random
import shutil
import signal
import sqlite3
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.errors import CorruptData, StorageFull
from raftfs.server.consensus import CommittedEntry
from raftfs.server.state import AppliedLogPosition, Reader, StateMachine
from raftfs.server.state.commands import (
    Code,
    Command,
    CommitFile,
    Copy,
    Envelope,
    Grant,
    MakeDirectory,
    Operation,
    Remove,
    Rename,
    SetMetadata,
    TokenCreate,
    TokenRevoke,
    Transaction,
    UploadBegin,
    UploadChunk,
    encode,
)
from raftfs.server.state.context import CommandContext
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.tables.batch_insert import InsertBuffer
from raftfs.server.state.tables.idempotency import load_stored_result
from raftfs.server.state_applier import StateApplier
from tests.fault_injection.simulation.planted.handler_table import handlers_of
from tests.server.state.driver import CheckedDriver, Driver, chunk
from tests.server.state.table_dump import all_rows
from tests.support.stages import quick_first

REPLAY_SCRIPT = Path(__file__).with_name("replay.py")


def random_entries(seed: int, count: int) -> list[list[bytes]]:
    """Return reproducible entries of random commands, most of which succeed."""
    rng = random.Random(seed)

    def path() -> str:
        return "".join(f"/{rng.choice('abcd')}" for _ in range(rng.randint(1, 3)))

    def command() -> Command:
        data = rng.randbytes(rng.randint(0, 6_000))
        return rng.choice(
            [
                MakeDirectory(path(), parents=True, exist_ok=True),
                CommitFile(path(), len(data), data=data, parents=True, metadata={"k": str(rng.random())}),
                CommitFile(path(), 100, upload=rng.randint(1, 20)),
                Rename(path(), path(), replace=True, parents=True),
                Copy(path(), path(), replace=True, parents=True),
                Remove(path(), recursive=rng.random() < 0.3),
                SetMetadata(path(), {"m": str(rng.random())}),
                UploadBegin(path(), 10_000),
                UploadChunk(rng.randint(1, 20), 0, chunk(rng.randint(1, 9))),
            ]
        )

    def envelope(number: int) -> bytes:
        key = f"key-{rng.randint(1, 50)}" if rng.random() < 0.3 else None
        return encode(Envelope(command(), number + rng.randint(-5, 5) + 10, key, b"f" if key else b""))

    return [[envelope(number) for _ in range(rng.randint(0, 20))] for number in range(count)]


def new_files(seed: int, count: int) -> list[list[bytes]]:
    """Return entries that mostly create files, alone or in transactions. Some overwrite a file or are rejected."""
    rng = random.Random(seed)

    def operation() -> Operation:
        path = rng.choice(["", "/a", "/a/b", "/c"]) + f"/{rng.randint(1, 900)}"
        if rng.random() < 0.02:
            return rng.choice([Remove(path), Rename(path, "/a", replace=True), MakeDirectory(path), Remove("/a")])
        data = rng.randbytes(rng.choice([0, 9, 3_000]))
        options = rng.choice([{}] * 20 + [{"if_absent": True}, {"if_match": 7}, {"metadata": {"k": "v"}}])
        return CommitFile(path, len(data), data=data, parents=rng.random() < 0.9, **options)

    def envelope(number: int) -> bytes:
        several = Transaction([], [operation() for _ in range(rng.randint(1, 50))])
        key = f"key-{rng.randint(1, 500)}" if rng.random() < 0.3 else None
        return encode(Envelope(several if rng.random() < 0.1 else operation(), number, key, b"f" if key else b""))

    return [[envelope(number) for _ in range(rng.choice([1, 3, 60]))] for number in range(count)]


def churn(seed: int, count: int) -> list[list[bytes]]:
    """Return entries that create, overwrite and delete few files, so that commands often depend on buffered ones."""
    rng = random.Random(seed)

    def operation() -> Operation:
        path = rng.choice(["", "/a", "/a/b"]) + f"/{rng.randint(1, 25)}"
        if rng.random() < 0.02:
            return rng.choice([Remove("/a/b"), Remove("/a/b", recursive=True), MakeDirectory(path)])
        if rng.random() < 0.5:
            return CommitFile(path, 1, data=b"x", parents=True, metadata={"k": str(rng.random())})
        return Remove(path, **rng.choice([{}] * 9 + [{"kind": "file"}, {"kind": "directory"}, {"if_match": 7}]))

    def envelope(number: int) -> bytes:
        several = Transaction([], [operation() for _ in range(3)])
        key = f"key-{rng.randint(1, 20_000)}"
        return encode(Envelope(several if rng.random() < 0.03 else operation(), number, key, b"f"))

    return [[envelope(number) for _ in range(rng.choice([1, 3, 60]))] for number in range(count)]


def apply_all(path: Path, entries: Sequence[Sequence[bytes]]) -> bytes:
    with CheckedDriver(path, partial(StateMachine, version=FORMAT_VERSION)) as driver:
        for commands in entries:
            driver.apply_entry(*commands)
        return driver.machine.state_hash


def start_replay(state: Path, entries: Path) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, str(REPLAY_SCRIPT), str(state), str(entries)], stdout=subprocess.PIPE, text=True
    )


def test_new_state_starts_at_index_and_revision_0(driver: Driver) -> None:
    machine = driver.machine
    assert (machine.applied_index, machine.applied_term, machine.revision) == (0, 0, 0)
    assert driver.reader.applied_position() == AppliedLogPosition(0, 0, 0, bytes(32), FORMAT_VERSION)


def test_empty_entry_advances_the_index_but_not_the_revision(driver: Driver) -> None:
    before = driver.machine.state_hash
    assert driver.machine.apply(1, 3, []) == []
    assert (driver.machine.applied_index, driver.machine.applied_term, driver.machine.revision) == (1, 3, 0)
    assert repr(driver.machine).endswith(": entry 1, revision 0>")
    assert driver.machine.state_hash != before
    assert driver.reader.applied_position() == AppliedLogPosition(1, 3, 0, driver.machine.state_hash, FORMAT_VERSION)


def test_applied_entries_are_skipped_and_gaps_are_an_error(driver: Driver) -> None:
    driver.do(MakeDirectory("/a"))
    driver.do(MakeDirectory("/b"))
    before = driver.reader.applied_position()
    for index in (0, 1, 2):
        assert driver.machine.apply(index, 1, [encode(Envelope(MakeDirectory("/c"), 1))]) == []
    with pytest.raises(ValueError):
        driver.machine.apply(4, 1, [])
    assert driver.reader.applied_position() == before


def test_restart_resumes_at_the_applied_position(driver: Driver) -> None:
    driver.put("/f", b"1")
    before = driver.reader.applied_position()
    driver.reopen()
    assert driver.reader.applied_position() == before
    machine = driver.machine
    assert (
        AppliedLogPosition(
            machine.applied_index, machine.applied_term, machine.revision, machine.state_hash, machine.active_format
        )
        == before
    )
    assert machine.apply(1, 1, [encode(Envelope(MakeDirectory("/c"), 1))]) == []
    inode = driver.stat("/f").inode
    driver.put("/g", b"2")
    assert driver.stat("/g").inode > inode


def test_state_time_never_decreases(driver: Driver) -> None:
    driver.do(MakeDirectory("/a"), at_ms=9_000)
    driver.do(MakeDirectory("/b"), at_ms=4_000)
    driver.reopen()
    driver.do(MakeDirectory("/c"), at_ms=5_000)
    assert [driver.stat(path).created_ms for path in ("/a", "/b", "/c")] == [9_000, 9_000, 9_000]


@pytest.mark.parametrize("time_ms", [-1, 2**53 + 1, 2**64 - 1])
def test_out_of_range_timestamp_is_rejected(driver: Driver, time_ms: int) -> None:
    assert driver.do(MakeDirectory("/a"), at_ms=time_ms).code is Code.INVALID
    driver.do(MakeDirectory("/b"), at_ms=5)
    assert driver.stat("/b").created_ms == 5


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc1",
        b"not msgpack",
        msgspec.msgpack.encode([["Unknown", 1], 1]),
        msgspec.msgpack.encode([["MakeDirectory", 7], 1]),
        msgspec.msgpack.encode([["MakeDirectory", "/a"]]),
        msgspec.msgpack.encode(["MakeDirectory", "/a"]),
        msgspec.msgpack.encode([["MakeDirectory", "/\udcff".encode("utf-8", "surrogatepass")], 1]),
        b"\x91" * 100_000,
        encode(Envelope(MakeDirectory("/a"), 1))[:-1],
    ],
)
def test_undecodable_command_is_rejected_and_the_rest_of_the_entry_is_applied(driver: Driver, data: bytes) -> None:
    results = driver.apply_entry(data, encode(Envelope(MakeDirectory("/b"), 1)))
    assert [result.code for result in results] == [Code.INVALID, Code.CREATED]
    assert driver.list_paths("/") == ["/b"]


def test_exception_rolls_back_the_whole_entry(driver: Driver) -> None:
    """A handler raises in the middle of an entry, and neither the database nor the counters keep any trace of it."""
    driver.put("/f", b"1")
    before, rows = driver.reader.applied_position(), driver.observable_state()

    def bug(context: CommandContext, command: object) -> object:
        raise ZeroDivisionError

    good = handlers_of(driver.machine)[Remove]
    handlers_of(driver.machine)[Remove] = bug  # type: ignore[assignment]
    entry = [
        encode(Envelope(command, 10_000, key))
        for command, key in ((CommitFile("/d/x", 1, data=b"x", parents=True), "k"), (Remove("/f"), None))
    ]
    with pytest.raises(ZeroDivisionError):
        driver.apply_entry(*entry)
    assert (driver.reader.applied_position(), driver.observable_state()) == (before, rows)
    assert driver.reader.run_query(load_stored_result, "k") is None
    handlers_of(driver.machine)[Remove] = good
    results = driver.apply_entry(*entry)
    assert [(result.code, result.revision) for result in results] == [(Code.CREATED, 2), (Code.OK, 3)]
    assert {driver.stat(path).inode for path in ("/d", "/d/x")} == {3, 4}, "counters went back too"


def test_handler_that_writes_before_rejecting_raises_runtime_error(driver: Driver) -> None:
    make = handlers_of(driver.machine)[MakeDirectory]

    def wrong(context: CommandContext, command: Remove) -> object:
        make(context, MakeDirectory("/half"))
        return remove(context, command)

    remove = handlers_of(driver.machine)[Remove]
    handlers_of(driver.machine)[Remove] = wrong  # type: ignore[assignment]
    with pytest.raises(RuntimeError, match="rejected command modified"):
        driver.do(Remove("/none"))
    assert driver.reader.run_query(stat_path, "/half") is None


def test_separate_processes_compute_the_same_state(tmp_path: Path) -> None:
    entries = random_entries(seed=1, count=60)
    (tmp_path / "entries").write_bytes(msgspec.msgpack.encode(entries))
    processes = [start_replay(tmp_path / name, tmp_path / "entries") for name in ("one", "two")]
    hashes = [process.communicate()[0].split()[-1] for process in processes]
    assert [process.returncode for process in processes] == [0, 0]
    assert hashes[0] == hashes[1] == apply_all(tmp_path / "three", entries).hex()
    assert all_rows(tmp_path / "one") == all_rows(tmp_path / "two") == all_rows(tmp_path / "three")


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", quick_first(1, range(5)))
@pytest.mark.parametrize("draw", [random_entries, new_files, churn])
def test_batching_of_commands_does_not_change_the_state(
    tmp_path: Path, draw: Callable[[int, int], list[list[bytes]]], seed: int
) -> None:
    """Compare with a machine that has no insert buffer, no prefetching and no fast paths."""
    entries = draw(seed, 60)
    many = [[command for entry in entries[at : at + 20] for command in entry] for at in range(0, len(entries), 20)]
    with closing(StateMachine(tmp_path / "each", version=FORMAT_VERSION)) as machine:
        rows = machine._parts.rows
        rows.prefetcher.expect_paths = lambda files: None  # type: ignore[method-assign]
        machine._parts.tree._can_use_fast_create = lambda command: False  # type: ignore[method-assign]
        machine._parts.tree._try_remove_file_fast = lambda context, command: None  # type: ignore[method-assign]
        machine._parts.idempotency.expect_keys = lambda keys: None  # type: ignore[method-assign]

        def add(table: str, row: Sequence[Any]) -> None:
            InsertBuffer.add(rows, table, row)
            rows.flush()

        rows.add = add  # type: ignore[method-assign]
        for index, commands in enumerate(many, 1):
            machine.apply(index, 1, commands)
        expected = machine.state_hash
    assert apply_all(tmp_path / "waiting", many) == expected
    assert all_rows(tmp_path / "waiting") == all_rows(tmp_path / "each")


def count_statements(driver: Driver, commands: Sequence[Command]) -> int:
    """Apply the commands as one entry, each with an idempotency key, and return the number of SQL statements."""
    statements = list[str]()
    driver.machine._db.set_trace_callback(statements.append)
    results = driver.apply_entry(*(encode(Envelope(each, 1, repr(each)[:200], b"f")) for each in commands))
    assert all(result.code < Code.NOT_FOUND for result in results)
    return len(statements)


def test_files_of_one_entry_are_created_and_deleted_with_shared_statements(driver: Driver) -> None:
    driver.put("/first")
    assert count_statements(driver, [CommitFile(f"/{number}", 0, data=b"") for number in range(30)]) < 30
    assert count_statements(driver, [Remove(f"/{number}") for number in range(30)]) < 30


def test_state_hash_detects_a_difference_in_file_contents(tmp_path: Path) -> None:
    """One byte of one file differs. The results are the same, but all later hashes differ."""
    entries = random_entries(seed=2, count=20)
    hashes = []
    for number, data in enumerate((b"same length", b"same lengtH")):
        changed = [list(entry) for entry in entries]
        changed[3].append(encode(Envelope(CommitFile("/planted", len(data), data=data), 1)))
        hashes.append(apply_all(tmp_path / str(number), changed))
    assert hashes[0] != hashes[1]


def test_state_hash_detects_a_different_result(tmp_path: Path) -> None:
    """Apply the same commands to a machine whose inode counter is off by one."""
    entries = random_entries(seed=3, count=20)
    right = apply_all(tmp_path / "right", entries)
    machine = StateMachine(tmp_path / "wrong", version=FORMAT_VERSION)
    machine._meta.last_inode += 1
    for index, commands in enumerate(entries, 1):
        machine.apply(index, 1, commands)
    assert machine.state_hash != right
    machine.close()


def test_hash_depends_on_index_and_term(tmp_path: Path) -> None:
    hashes = set()
    for number, terms in enumerate([(1, 1), (1, 2), (2, 2), (1,)]):
        machine = StateMachine(tmp_path / str(number), version=FORMAT_VERSION)
        for index, term in enumerate(terms, 1):
            machine.apply(index, term, [])
        hashes.add(machine.state_hash)
        machine.close()
    assert len(hashes) == 4


@pytest.mark.sample(1)
@pytest.mark.parametrize("stop_after", [1, 7, 23])
def test_killed_process_recovers_a_prefix_of_the_log_and_catches_up(tmp_path: Path, stop_after: int) -> None:
    entries = random_entries(seed=stop_after, count=40)
    (tmp_path / "entries").write_bytes(msgspec.msgpack.encode(entries))
    process = start_replay(tmp_path / "killed", tmp_path / "entries")
    assert process.stdout is not None
    with process.stdout:
        for line in process.stdout:
            if line.strip() == str(stop_after):
                process.send_signal(signal.SIGKILL)
                break
    assert process.wait() == -signal.SIGKILL
    machine = StateMachine(tmp_path / "killed", version=FORMAT_VERSION)
    reached = machine.applied_index
    assert stop_after <= reached <= len(entries)
    assert machine.state_hash == apply_all(tmp_path / "prefix", entries[:reached])
    assert machine._db.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
    for index, commands in enumerate(entries, 1):
        machine.apply(index, 1, commands)
    machine.close()
    apply_all(tmp_path / "whole", entries)
    assert all_rows(tmp_path / "killed") == all_rows(tmp_path / "whole")


def test_checkpoint_moves_the_whole_wal_into_the_database_file(driver: Driver, tmp_path: Path) -> None:
    driver.put("/f", b"1" * 5_000)
    driver.machine.wal.checkpoint()
    assert driver.path.with_name("state.db-wal").stat().st_size == 0
    copy = tmp_path / "copy.db"
    copy.write_bytes(driver.path.read_bytes())
    shutil.copytree(tmp_path / "state.db-packs", tmp_path / "copy.db-packs")
    with Driver(copy) as other:
        assert other.read("/f") == b"1" * 5_000


def test_checkpoint_does_not_disturb_an_open_read_transaction(driver: Driver) -> None:
    driver.put("/f", b"1")
    with driver.reader.transaction():
        assert driver.read("/f") == b"1"
        driver.put("/f", b"2")
        driver.machine.wal.checkpoint()
        assert driver.read("/f") == b"1"
    assert driver.read("/f") == b"2"


def test_reader_opens_without_a_writer(driver: Driver) -> None:
    driver.put("/f", b"1")
    driver.close()
    reader = Reader(driver.path)
    assert reader.run_query(stat_path, "/f") is not None
    reader.close()
    driver.reopen()


def test_reader_cannot_write(driver: Driver) -> None:
    with pytest.raises(sqlite3.OperationalError, match="readonly"):
        driver.reader._db.execute("DELETE FROM dirent")


def test_reader_fails_if_the_database_is_missing(tmp_path: Path) -> None:
    with pytest.raises(sqlite3.OperationalError):
        Reader(tmp_path / "none.db")


def test_database_path_may_contain_uri_special_characters(tmp_path: Path) -> None:
    directory = tmp_path / "a b?c#d%41\u00e9"
    directory.mkdir()
    with Driver(directory / "state.db") as driver:
        driver.put("/f", b"1")
    assert (directory / "state.db").exists()


def test_database_of_another_application_is_rejected(tmp_path: Path) -> None:
    db = sqlite3.connect(tmp_path / "other.db")
    db.execute("CREATE TABLE t (x)")
    db.commit()
    db.close()
    for opened in (StateMachine, Reader):
        with pytest.raises(CorruptData, match=r"other\.db is not"):
            opened(tmp_path / "other.db")


@pytest.mark.parametrize("damage", ["text", "header", "cut", "no meta", "schema"])
def test_corrupt_database_is_rejected_with_its_file_name(driver: Driver, damage: str) -> None:
    driver.put("/f", b"1" * 9_000)
    if damage == "no meta":
        driver.machine._db.execute("DELETE FROM meta")
    driver.close()
    data = driver.path.read_bytes()
    if damage == "text":
        driver.path.write_bytes(b"hello, this is not a database " * 200)
    elif damage == "header":
        driver.path.write_bytes(bytes(100) + data[100:])
    elif damage == "cut":
        driver.path.write_bytes(data[: len(data) // 2])
    elif damage == "schema":  # SQLite quotes the invalid bytes in its error message
        driver.path.write_bytes(data.replace(b"CREATE TABLE chunk", b"CREATE \xa9ABLE chunk"))
    for opened in (StateMachine, Reader):
        with pytest.raises(CorruptData, match=r"state\.db"):
            opened(driver.path)


def test_corruption_after_opening_is_reported_with_the_file_name(driver: Driver) -> None:
    driver.put("/f", b"1")
    (page,) = driver.machine._db.execute("SELECT rootpage FROM sqlite_master WHERE name = 'dirent'").fetchone()
    driver.close()
    machine, reader = StateMachine(driver.path), Reader(driver.path)
    with driver.path.open("r+b") as file:
        file.seek((page - 1) * 4096)
        file.write(b"\xff" * 4096)
    with pytest.raises(CorruptData, match=r"state\.db"):
        reader.run_query(stat_path, "/f")
    with pytest.raises(CorruptData, match=r"state\.db"):
        machine.apply(2, 1, [encode(Envelope(MakeDirectory("/a"), 1))])
    assert machine.applied_index == 1
    reader.close()
    machine.close()


def test_full_disk_raises_storage_full_and_the_entry_can_be_retried(driver: Driver) -> None:
    driver.put("/f", b"1")
    before = driver.reader.applied_position()
    db = driver.machine._db
    (pages,) = db.execute("PRAGMA page_count").fetchone()
    db.execute(f"PRAGMA max_page_count = {pages}")
    big = [encode(Envelope(CommitFile(f"/big{number}", 200, data=bytes(200)), 1)) for number in range(100)]
    with pytest.raises(StorageFull, match=r"state\.db"):
        driver.apply_entry(encode(Envelope(MakeDirectory("/d"), 1)), *big)
    assert driver.reader.applied_position() == before
    assert driver.list_paths("/") == ["/f"]
    db.execute("PRAGMA max_page_count = 1000000")
    assert driver.apply_entry(*big)[0].code is Code.CREATED


@pytest.mark.parametrize("generate", [random_entries, new_files])
def test_grouping_of_entries_into_transactions_changes_nothing(
    tmp_path: Path, generate: Callable[[int, int], list[list[bytes]]]
) -> None:
    entries = [CommittedEntry(index, 1 + index // 7, commands) for index, commands in enumerate(generate(1, 40), 1)]
    outcomes, commits = [], []
    for size in (1, 10):
        statements: list[str] = []
        with closing(StateMachine(tmp_path / f"{size}.db", version=FORMAT_VERSION)) as machine:
            machine._db.set_trace_callback(statements.append)
            groups = (entries[at : at + size] for at in range(0, len(entries), size))
            results = [result for group in groups for result in StateApplier(machine).apply(group)]
            outcomes.append((results, machine.recent_state_hashes, all_rows(tmp_path / f"{size}.db")))
        commits.append(statements.count("COMMIT"))
    assert outcomes[0] == outcomes[1]
    assert commits[1] < commits[0] / 4


def test_full_disk_keeps_the_entries_before_the_one_that_does_not_fit(driver: Driver) -> None:
    """The failed transaction has seen the token revoked, which must not affect the retry of the earlier entry."""
    driver.put("/f", b"1")
    driver.do(TokenCreate("ci", [Grant("writer", "/")], bytes(32)))
    db, first = driver.machine._db, driver.machine.applied_index + 1
    db.execute(f"PRAGMA max_page_count = {db.execute('PRAGMA page_count').fetchone()[0]}")
    big = [encode(Envelope(CommitFile(f"/big{number}", 200, data=bytes(200)), 1)) for number in range(100)]
    revoked = [encode(Envelope(TokenRevoke("ci"), 1)), encode(Envelope(Remove("/f"), 1, token=1))]
    fitting = [encode(Envelope(MakeDirectory("/d"), 1, token=1))]
    entries = [CommittedEntry(first, 1, fitting), CommittedEntry(first + 1, 1, revoked + big)]
    assert [results[0].code for results in StateApplier(driver.machine).apply(entries)] == [Code.CREATED]
    assert driver.machine.applied_index == first
    assert driver.list_paths("/") == ["/d", "/f"]


OPEN_ON_FULL_DISK_SCRIPT = """
import resource, sys
from pathlib import Path
from raftfs.errors import StorageFull
from raftfs.server.state import StateMachine
resource.setrlimit(resource.RLIMIT_FSIZE, (4096, resource.RLIM_INFINITY))
try:
    StateMachine(Path(sys.argv[1]))
except StorageFull as error:
    print(error)
"""


def test_opening_the_database_on_a_full_disk_raises_storage_full(tmp_path: Path) -> None:
    """SQLite reports a lack of space for the WAL index as an I/O error. A file size limit has the same effect."""
    StateMachine(tmp_path / "state.db").close()
    command = [sys.executable, "-c", OPEN_ON_FULL_DISK_SCRIPT, str(tmp_path / "state.db")]
    output = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True).stdout
    assert output == f"no space left for {tmp_path / 'state.db'}\n"


def test_relative_database_path_survives_a_change_of_working_directory(tmp_path: Path) -> None:
    before = Path.cwd()
    os.chdir(tmp_path)
    try:
        machine = StateMachine(Path("state.db"))
    finally:
        os.chdir(before)
    machine.apply(1, 1, [])
    machine.wal.checkpoint()
    machine.close()
    assert (tmp_path / "state.db").exists()
