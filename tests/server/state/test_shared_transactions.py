"""Entries of plain writes share their buffers and, on a leader, a deferred commit. Neither may change the state."""

import random
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftfs.common.buckets import BucketConfiguration
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.errors import StorageFull
from raftfs.server.consensus import CommittedEntry
from raftfs.server.state import Reader, StateMachine
from raftfs.server.state import commands as c
from raftfs.server.state.commands import Code
from raftfs.server.state.storage.pack_writer import PackSizeLimits
from raftfs.server.state_applier import StateApplier
from tests.fault_injection.overrides import override
from tests.fault_injection.simulation.checks.tables import check_tables
from tests.server.state.driver import Driver, formats_with_rules
from tests.server.state.table_dump import all_rows
from tests.support.seeds import choose_seed

DIRECTORIES = ("/plain", "/plain/new", "/versioned", "/limited", "/locked", "/quota")
SHORT_RETENTION = {"events_min": 3, "events_max": 6, "idempotency_keys_min": 3, "idempotency_keys_max": 6}


def setup_commands() -> list[c.Command]:
    enabled = BucketConfiguration(versioning="Enabled")
    return [
        *(c.MakeDirectory(path) for path in DIRECTORIES if path != "/plain/new"),
        c.ConfigureBucket("/versioned", ["versioning"], enabled),
        c.SetHistoryPolicy("/limited", c.HistoryPolicy(versions=2)),
        c.ConfigureObjectLock("/locked"),
    ]


def mostly_plain_entries(seed: int, count: int) -> list[CommittedEntry]:
    """Return entries whose few paths, keys and authors collide, in directories with different features."""
    rng = random.Random(seed)

    def command() -> c.Command:
        directory = rng.choice(DIRECTORIES)
        path = f"{directory}/{rng.randrange(4)}"
        if rng.random() < 0.04:
            others = [c.Remove("/plain/new", recursive=True), c.Prune(), c.SetQuota("/quota", rng.choice([None, 2]))]
            return rng.choice([*others, c.Rename(path, "/plain/0", replace=True), c.Remove(directory, "file")])
        if rng.random() < 0.1:
            made = rng.choice([path, directory, f"{path}/below", "/plain/new"])
            return c.MakeDirectory(made, parents=rng.random() < 0.5, exist_ok=rng.random() < 0.5)
        if rng.random() < 0.4:
            key = c.KeyDeletion(rng.choice([path, path, f"{path}/below"]))
            return rng.choice([c.Remove(path, "file"), c.DeleteKeys([key])])
        if rng.random() < 0.3:
            file = c.CommitFile(path, 70_000, parents=True, if_absent=rng.random() < 0.1)
            return c.CommitChunk(file, c.ChunkRef(bytes([rng.randrange(9)]) * 32, file.size))
        data = rng.randbytes(rng.choice([0, 9, 600]))
        if rng.random() < 0.1:
            return c.CommitFile(f"{path}/below", len(data), data=data, as_key=True)
        return c.CommitFile(path, len(data), data=data, parents=True, if_absent=rng.random() < 0.1)

    def envelope(number: int) -> bytes:
        key = rng.choice([None, f"key-{rng.randrange(20)}"])
        author = rng.choice([None, None, c.Author("root", "root")])
        return c.encode(c.Envelope(command(), number * 3_600_000, key, b"f" if key else b"", author=author))

    batches = [[c.encode(c.Envelope(one, 1)) for one in setup_commands()]]
    batches += [[envelope(number) for _ in range(rng.choice([1, 1, 1, 3]))] for number in range(count)]
    return [CommittedEntry(index, 1 + index // 50, commands) for index, commands in enumerate(batches, 1)]


def one_by_one(applier: StateApplier, entries: list[CommittedEntry]) -> Iterator[list]:
    for entry in entries:
        yield from applier.apply([entry])


def as_follower(applier: StateApplier, entries: list[CommittedEntry]) -> Iterator[list]:
    for at in range(0, len(entries), 13):
        yield from applier.apply(entries[at : at + 13])


def as_leader(applier: StateApplier, entries: list[CommittedEntry]) -> Iterator[list]:
    deferred = 0
    for entry in entries:
        results = applier.try_apply_deferred(entry.index, entry.term, entry.commands)
        deferred += results is not None
        yield applier.apply([entry])[0] if results is None else results
    applier.commit_deferred()
    assert deferred > len(entries) / 2


def outcome(path: Path, apply: Callable, entries: list[CommittedEntry], rules: dict, plant=lambda _machine: None):
    formats = formats_with_rules(**rules)
    with closing(StateMachine(path, version=FORMAT_VERSION, formats=formats, packs=PackSizeLimits(256))) as machine:
        plant(machine)
        results = []
        with closing(Reader(path)) as reader:
            for entry_results in apply(StateApplier(machine), entries):
                results.append(entry_results)
                check_tables(reader)
        assert all(result.code < Code.NOT_FOUND for result in results[0])
        return results, machine.recent_state_hashes, all_rows(path)


@pytest.mark.sample(1)
@pytest.mark.parametrize("rules", [{}, SHORT_RETENTION], ids=["default", "short retention"])
@pytest.mark.parametrize("apply", [as_follower, as_leader])
def test_sharing_a_transaction_changes_no_result_and_no_row(tmp_path: Path, apply: Callable, rules: dict) -> None:
    entries = mostly_plain_entries(choose_seed(), 400)
    assert outcome(tmp_path / "a.db", apply, entries, rules) == outcome(tmp_path / "b.db", one_by_one, entries, rules)


def put_entry(index: int, path: str, size: int = 600) -> CommittedEntry:
    return CommittedEntry(index, 1, [c.encode(c.Envelope(c.CommitFile(path, size, data=bytes(size)), 1))])


def prune_without_buffered_rows(machine: StateMachine) -> None:
    override(machine._applier, _may_prune_buffered_rows=lambda *_: False)


def test_comparison_finds_pruning_that_misses_buffered_rows(tmp_path: Path) -> None:
    entries = [put_entry(index, f"/{index}") for index in range(1, 14)]
    planted = outcome(tmp_path / "a.db", as_follower, entries, SHORT_RETENTION, prune_without_buffered_rows)
    assert planted != outcome(tmp_path / "b.db", one_by_one, entries, SHORT_RETENTION)


def defer(applier: StateApplier, entry: CommittedEntry) -> list | None:
    return applier.try_apply_deferred(entry.index, entry.term, entry.commands)


def file_contents(directory: Path) -> dict[Path, bytes]:
    """Return the files that a crash would leave. Opening the database itself would drop SQLite's locks on it."""
    return {path: path.read_bytes() for path in directory.rglob("*") if path.name.endswith(("-wal", "-sums", ".pack"))}


def test_deferred_entries_reach_no_file_and_no_reader_before_their_commit(driver: Driver) -> None:
    driver.put("/first", bytes(600))
    applier = StateApplier(driver.machine)
    before = file_contents(driver.path.parent)
    for index in (2, 3):
        assert defer(applier, put_entry(index, f"/{index}"))[0].code is Code.CREATED
    chunk = c.CommitChunk(c.CommitFile("/4", 70_000), c.ChunkRef(bytes(32), 70_000))
    assert defer(applier, CommittedEntry(4, 1, [c.encode(c.Envelope(chunk, 1))]))[0].code is Code.CREATED
    assert file_contents(driver.path.parent) == before
    assert (applier.applied_index, driver.list_paths("/")) == (1, ["/first"])

    applier.commit_deferred()
    assert (applier.applied_index, driver.read("/3")) == (4, bytes(600))


def test_directory_is_deferred_unless_it_is_a_bucket(driver: Driver) -> None:
    driver.do(c.MakeDirectory("/bucket"))
    applier = StateApplier(driver.machine)
    tokens_version = driver.machine.tokens_version
    assert defer(applier, CommittedEntry(2, 1, [c.encode(c.Envelope(c.MakeDirectory("/other"), 1))])) is None
    (result,) = defer(applier, CommittedEntry(2, 1, [c.encode(c.Envelope(c.MakeDirectory("/bucket/d"), 1))]))
    assert (result.code, driver.list_paths("/bucket")) == (Code.CREATED, [])

    applier.commit_deferred()
    assert driver.list_paths("/bucket") == ["/bucket/d"]
    assert driver.machine.tokens_version == tokens_version


def test_entries_that_need_the_disk_or_are_no_plain_writes_are_not_deferred(driver: Driver) -> None:
    driver.do(c.MakeDirectory("/d"))
    applier = StateApplier(driver.machine)
    assert defer(applier, put_entry(2, "/opens-a-pack")) is None
    assert defer(applier, put_entry(3, "/skips-an-entry", size=0)) is None
    assert defer(applier, CommittedEntry(2, 1, [c.encode(c.Envelope(c.Remove("/d"), 1))])) is None
    assert applier.pending_commit is None


@pytest.mark.parametrize("call", ["checkpoint", "run_maintenance"])
def test_work_between_entries_begins_with_the_commit(driver: Driver, call: str) -> None:
    driver.put("/first", bytes(600))
    applier = StateApplier(driver.machine)
    assert defer(applier, put_entry(2, "/2"))
    getattr(applier, call)()
    assert driver.list_paths("/") == ["/2", "/first"]
    assert defer(applier, put_entry(3, "/3", size=0))
    assert applier.run_on_state_machine(lambda _machine: driver.list_paths("/")) == ["/2", "/3", "/first"]


def test_entries_of_a_failed_commit_are_applied_again_with_the_same_results(driver: Driver) -> None:
    driver.put("/first", bytes(600))
    applier = StateApplier(driver.machine)
    db = driver.machine._db
    db.execute(f"PRAGMA max_page_count = {db.execute('PRAGMA page_count').fetchone()[0]}")
    entries = [put_entry(index, f"/{index:0200}") for index in range(2, 100)]
    delivered = [defer(applier, entry) for entry in entries]
    pending = applier.pending_commit

    applier.commit_deferred()
    assert pending.is_set()
    assert (applier.applied_index, driver.list_paths("/")) == (1, ["/first"])
    assert defer(applier, put_entry(100, "/later")) is None
    with pytest.raises(StorageFull):
        applier.apply([CommittedEntry(2, 1, [command for entry in entries for command in entry.commands])])

    db.execute("PRAGMA max_page_count = 1000000")
    assert applier.apply(entries) == delivered
    assert driver.read(f"/{99:0200}") == bytes(600)


def test_other_error_of_a_deferred_commit_is_raised_by_the_next_apply(driver: Driver) -> None:
    driver.put("/first", bytes(600))
    applier = StateApplier(driver.machine)
    entry = put_entry(2, "/2")
    assert defer(applier, entry)
    driver.machine._packs._close_output_file()
    pack = driver.machine._packs.path(1)
    pack.rename(pack.with_name("aside"))
    pack.mkdir()

    applier.commit_deferred()
    assert defer(applier, entry) is None
    with pytest.raises(IsADirectoryError):
        applier.apply([entry])
