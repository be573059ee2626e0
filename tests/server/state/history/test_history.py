"""History, undelete, snapshots and retention, one rule at a time."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.errors import Pruned
from raftfs.server.state import PastVersion
from raftfs.server.state.commands import (
    Code,
    Command,
    CommitFile,
    Copy,
    MakeDirectory,
    Prune,
    Remove,
    Rename,
    SetMetadata,
    SetSettings,
    SnapshotCreate,
    SnapshotDelete,
    Transaction,
    Undelete,
    UploadBegin,
    UploadChunk,
)
from raftfs.server.state.files.snapshots import load_snapshots
from raftfs.server.state.reads.chunks import chunks_by_digest, is_chunk_referenced
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.history import list_path_history, read_deleted_entries, read_recent_deletions
from raftfs.server.state.reads.housekeeping import needs_pruning, read_cluster_settings
from raftfs.server.state.storage.schema import STATE_SPARE_BYTES
from tests.fault_injection.simulation.checks.tables import check_tables
from tests.server.state.driver import Driver, chunk
from tests.server.state.history.pruning import DAY_MS, prune_all


def history_of(driver: Driver, path: str) -> list[tuple[int, int, int | None, bool]]:
    """Return (size, since, until, removed) of each version."""
    page = driver.reader.run_query(list_path_history, path, limit=100)
    assert page.next is None
    return [(entry.stat.size, entry.since, entry.until, entry.removed) for entry in page.entries]


def test_history_lists_versions_and_removals_newest_first(driver: Driver) -> None:
    driver.put("/f", b"1")
    driver.put("/f", b"22")
    driver.do(Remove("/f"))
    driver.put("/other", b"")
    driver.put("/f", b"333")
    assert history_of(driver, "/f") == [(3, 5, None, False), (2, 2, 3, True), (1, 1, 2, False)]
    newest, removed, _ = driver.reader.run_query(list_path_history, "/f", limit=9).entries
    assert newest.ended_ms is None
    assert removed.ended_ms == driver.stat("/other").modified_ms - 1
    assert (newest.at, removed.at, driver.read("/f", removed.at)) == (5, 2, b"22")


def test_history_follows_the_path_through_directories_that_were_replaced(driver: Driver) -> None:
    driver.put("/a/f", b"1", parents=True)  # 1
    driver.put("/b/f", b"22", parents=True)  # 2
    driver.do(Rename("/b", "/a", replace=True))  # 3
    driver.do(Rename("/a", "/c"))  # 4
    driver.put("/a/f", b"333", parents=True)  # 5
    driver.do(Remove("/a", recursive=True))  # 6
    assert history_of(driver, "/a/f") == [(3, 5, 6, True), (2, 3, 4, True), (1, 1, 3, False)]
    assert history_of(driver, "/b/f") == [(2, 2, 3, True)]
    assert history_of(driver, "/c/f") == [(2, 4, None, False)]
    assert history_of(driver, "/nothing/f") == []


def test_removed_entries_of_a_directory_are_listed(driver: Driver) -> None:
    for name in ("again", "file", "folder/below", "moved", "replaced", "there"):
        driver.put(f"/d/{name}", name.encode(), parents=True)
    driver.put("/d/file", b"newer")
    driver.do(Rename("/d/moved", "/d/there", replace=True))
    for name in ("again", "file", "folder", "replaced"):
        driver.do(Remove(f"/d/{name}", recursive=True))
    driver.put("/d/replaced", b"by another")
    page = driver.reader.run_query(read_deleted_entries, "/d", limit=9)
    assert [(one.stat.path, one.stat.size, one.removed) for one in page.entries] == [
        ("/d/again", 5, True),
        ("/d/file", 5, True),
        ("/d/folder", 0, True),
    ]
    assert page.after is None
    first = driver.reader.run_query(read_deleted_entries, "/d", limit=2)
    assert first.after is not None
    assert (
        first.entries + driver.reader.run_query(read_deleted_entries, "/d", limit=2, after=first.after).entries
        == page.entries
    )
    for one in page.entries:
        driver.do(Undelete(one.stat.path, one.at))
    assert driver.read("/d/file") == b"newer"
    assert driver.reader.run_query(read_deleted_entries, "/d", limit=9).entries == []


def test_removals_are_listed_recursively(driver: Driver) -> None:
    for path in ("/d/again", "/d/e/file", "/d/e/folder/below", "/d/undone", "/other/file", "/dd"):
        driver.put(path, path.encode(), parents=True)
    for path in ("/d/again", "/d/e/file", "/other/file", "/dd", "/d/undone", "/d/e/folder", "/d/e"):
        driver.do(Remove(path, recursive=True))
    driver.do(Undelete("/d/undone"))
    driver.put("/d/again", b"newer")
    driver.put("/d/e/file", b"newer", parents=True)
    driver.do(Transaction([], [Remove("/d/e/file"), MakeDirectory("/d/empty"), Remove("/d/again")]))
    page = driver.reader.run_query(read_recent_deletions, "/d", limit=9)
    found = [(one.stat.path, one.stat.size, one.removed) for one in page.entries]
    assert found == [
        ("/d/again", 5, True),
        ("/d/e/file", 5, True),
        ("/d/e", 0, True),
        ("/d/e/folder", 0, True),
        ("/d/e/file", 9, True),
        ("/d/again", 8, True),
    ]
    assert page.next is None
    first = driver.reader.run_query(read_recent_deletions, "/d", limit=3)
    assert first.next is not None
    assert (
        first.entries + driver.reader.run_query(read_recent_deletions, "/d", limit=3, before=first.next).entries
        == page.entries
    )
    assert {one.stat.path for one in driver.reader.run_query(read_recent_deletions, "/", limit=9).entries} >= {
        "/dd",
        "/other/file",
        "/d/e",
    }
    for one in page.entries:
        assert driver.do(Undelete(one.stat.path, one.at, replace=True, parents=True)).code in (
            Code.CREATED,
            Code.REPLACED,
        )
    assert driver.read("/d/e/folder/below") == b"/d/e/folder/below"


def trash_of(driver: Driver, path: str = "/") -> list[tuple[str, int]]:
    return [(one.stat.path, one.at) for one in driver.reader.run_query(read_recent_deletions, path, limit=9).entries]


@pytest.mark.parametrize(
    "command",
    [
        Rename("/new", "/old", replace=True),
        Copy("/new", "/old", replace=True),
        Undelete("/new", 3, "/old", replace=True),
        Transaction([], [Remove("/new", recursive=True), Undelete("/new", target="/old", replace=True)]),
    ],
    ids=["rename", "copy", "restore of a revision", "restore from the trash"],
)
def test_replaced_directory_is_in_the_trash(driver: Driver, command: Command) -> None:
    for path in ("/old/both/wedding", "/new/both/today", "/new/only/today"):
        driver.put(path, path.encode(), parents=True)
    assert driver.do(command).code < Code.NOT_FOUND
    assert trash_of(driver) == trash_of(driver, "/old") == [("/old", 3)]
    assert trash_of(driver, "/old/both") == [("/old/both", 3)]
    assert trash_of(driver, "/old/only") == []
    driver.do(Undelete("/old", 3, "/back"))
    assert driver.read("/back/both/wedding") == b"/old/both/wedding"


def test_deleted_file_stays_in_the_trash_until_it_is_back(driver: Driver) -> None:
    driver.put("/f", b"first")
    driver.put("/other")
    driver.do(Remove("/f"))
    driver.put("/f", b"second")
    assert trash_of(driver) == [("/f", 2)]
    driver.do(Undelete("/f", 1, replace=True))  # a copy, as by a rollback
    assert driver.read("/f") == b"first"
    assert trash_of(driver) == []


def test_removals_are_pruned_with_the_history(driver: Driver) -> None:
    driver.do(SetSettings({"history_age_s": 3600}))
    driver.put("/old")
    driver.do(Remove("/old"))
    driver.do(MakeDirectory("/later"), at_ms=driver.now_ms + 7_200_000)
    driver.do(Remove("/later"), at_ms=driver.now_ms + 7_200_000)
    assert [one.stat.path for one in driver.reader.run_query(read_recent_deletions, "/", limit=9).entries] == [
        "/later",
        "/old",
    ]
    driver.do(Prune(), at_ms=driver.now_ms + 7_200_000)
    assert [one.stat.path for one in driver.reader.run_query(read_recent_deletions, "/", limit=9).entries] == ["/later"]


def test_history_is_paginated(driver: Driver) -> None:
    for number in range(7):
        driver.put("/f", b"x" * number)
        if number % 3 == 2:
            driver.do(Remove("/f"))
    whole = driver.reader.run_query(list_path_history, "/f", limit=100).entries
    found: list[PastVersion] = []
    before: int | None = None
    while True:
        page = driver.reader.run_query(list_path_history, "/f", limit=2, before=before)
        found += page.entries
        before = page.next
        if before is None:
            break
    assert found == whole
    assert len(whole) == 7


def test_undeleted_file_is_unchanged(driver: Driver) -> None:
    driver.put("/f", b"1", metadata={"k": "v"})
    before = driver.stat("/f")
    driver.do(Remove("/f"))
    result = driver.do(Undelete("/f"))
    assert (result.code, result.stat, result.revision) == (Code.CREATED, before, 3)
    assert driver.stat("/f") == before
    assert driver.read("/f") == b"1"
    assert driver.reader.run_query(stat_path, "/f", 2) is None


def test_undelete_of_a_directory_writes_a_constant_number_of_rows(driver: Driver) -> None:
    for number in range(50):
        driver.put(f"/d/sub/{number}", b"x", parents=True)
    before = driver.all_entries("/d")
    driver.do(Remove("/d", recursive=True))
    written = driver.machine._db.total_changes
    driver.do(Undelete("/d"))
    assert driver.machine._db.total_changes - written < 10
    assert driver.all_entries("/d") == before


def test_directory_can_be_undeleted_elsewhere_repeatedly_and_in_part(driver: Driver) -> None:
    driver.put("/d/f", b"1", parents=True)
    driver.put("/d/g", b"2")
    driver.do(Remove("/d", recursive=True))
    assert driver.do(Undelete("/d/g", target="/alone/g", parents=True)).code is Code.CREATED
    assert driver.do(Undelete("/d", target="/first")).code is Code.CREATED
    assert driver.do(Undelete("/d", target="/second")).code is Code.CREATED
    driver.put("/first/f", b"changed")
    assert driver.list_paths("/") == [
        "/alone",
        "/alone/g",
        "/first",
        "/first/f",
        "/first/g",
        "/second",
        "/second/f",
        "/second/g",
    ]
    assert driver.read("/second/f") == b"1"


def test_older_version_can_be_restored_over_the_current_one(driver: Driver) -> None:
    driver.put("/f", b"old")
    driver.put("/f", b"new")
    driver.assert_rejected(Undelete("/f", revision=1), Code.ALREADY_EXISTS)
    result = driver.do(Undelete("/f", revision=1, replace=True))
    assert (result.code, result.revision, driver.read("/f")) == (Code.REPLACED, 3, b"old")
    assert history_of(driver, "/f") == [(3, 3, None, False), (3, 2, 3, False), (3, 1, 2, False)]


def test_invalid_undeletes_are_rejected(driver: Driver) -> None:
    driver.put("/f", b"")
    driver.put("/d/x", b"", parents=True)
    driver.assert_rejected(Undelete("/f"), Code.NOT_FOUND)  # it was never removed
    driver.assert_rejected(Undelete("/g"), Code.NOT_FOUND)
    driver.assert_rejected(Undelete("/g", revision=1), Code.NOT_FOUND)
    driver.assert_rejected(Undelete("/f", revision=99), Code.INVALID)
    driver.assert_rejected(Undelete("/"), Code.INVALID)
    driver.assert_rejected(Undelete("/f/"), Code.INVALID)
    driver.assert_rejected(Undelete("/f", revision=2, target="/no/f"), Code.NOT_FOUND)
    driver.assert_rejected(Undelete("/f", revision=2, target="/d", replace=True), Code.IS_A_DIRECTORY)
    driver.assert_rejected(Undelete("/d", revision=2, target="/f", replace=True), Code.NOT_A_DIRECTORY)


def test_history_is_pruned_after_the_retention_period(driver: Driver) -> None:
    driver.put("/f", b"1")
    driver.put("/f", b"2")
    assert prune_all(driver, 29 * DAY_MS) == 1  # the scan by count
    assert driver.read("/f", 1) == b"1"
    assert prune_all(driver, DAY_MS) == 1
    with pytest.raises(Pruned, match="revision 1 was pruned; the history is complete from revision 2 on"):
        driver.reader.run_query(stat_path, "/f", 1)
    driver.assert_rejected(Undelete("/f", revision=1, replace=True), Code.PRUNED)
    driver.assert_rejected(SnapshotCreate("s", 1), Code.PRUNED)
    assert history_of(driver, "/f") == [(1, 2, None, False)]
    assert prune_all(driver, 99 * DAY_MS) == 0


def test_versions_beyond_the_limit_are_pruned(driver: Driver) -> None:
    driver.do(SetSettings({"history_versions": 3}))
    for number in range(10):
        driver.put("/f", str(number).encode())
        driver.put("/g", b"")
        driver.do(Remove("/g"))
    assert prune_all(driver) == 0  # a client may still be reading
    prune_all(driver, limits.HISTORY_READ_S * 1000)
    assert [entry[1] for entry in history_of(driver, "/f")] == [28, 25, 22, 19]
    assert [entry[1] for entry in history_of(driver, "/g")] == [29, 26, 23]
    assert driver.reader.run_query(lambda db: db.execute("SELECT whole FROM pruning").fetchone()) == (21,)
    for path in ("/f", "/g"):  # it is no longer known whether the path existed
        with pytest.raises(Pruned):
            driver.reader.run_query(stat_path, path, 17)
    with pytest.raises(Pruned):
        driver.all_entries("/", revision=17)
    driver.assert_rejected(Undelete("/g", revision=17), Code.PRUNED)


def test_frequent_metadata_changes_do_not_prune_old_contents(driver: Driver) -> None:
    driver.do(SetSettings({"history_versions": 2}))
    for data in (b"1", b"22", b"333", b"4444"):
        driver.put("/f", data)
        for number in range(5):
            driver.do(SetMetadata("/f", {"k": str(number)}))
    prune_all(driver, limits.HISTORY_READ_S * 1000)
    found = [
        (one.stat.size, one.stat.metadata["k"])
        for one in driver.reader.run_query(list_path_history, "/f", limit=100).entries
    ]
    assert found == [(4, "4"), (4, "3"), (4, "2"), (3, "4"), (3, "3"), (2, "4"), (2, "3")]


def test_undelete_does_not_skip_a_pruned_directory(driver: Driver) -> None:
    driver.put("/d/f", b"older", parents=True)
    driver.do(Remove("/d", recursive=True))
    driver.put("/e/f", b"last", parents=True)
    driver.do(Rename("/e", "/d"))
    driver.do(Rename("/d", "/e"))  # this removes /d/f too
    driver.do(SetSettings({"history_versions": 1}))
    driver.put("/d", b"")
    driver.do(Remove("/d"))
    prune_all(driver, limits.HISTORY_READ_S * 1000)
    driver.assert_rejected(Undelete("/d/f", parents=True), Code.PRUNED)
    driver.do(Undelete("/d/f", revision=1, parents=True))
    assert driver.read("/d/f") == b"older"


def test_snapshot_protects_its_rows_until_it_is_deleted(driver: Driver) -> None:
    driver.put("/d/f", b"1", parents=True)
    result = driver.do(SnapshotCreate("before"))
    assert (result.code, result.revision) == (Code.CREATED, 1)
    driver.put("/d/f", b"2")
    driver.put("/d/g", b"3")
    driver.do(Remove("/d", recursive=True))
    prune_all(driver, 31 * DAY_MS)
    assert [entry.at for entry in driver.reader.run_query(list_path_history, "/d/f", limit=9).entries] == [1]
    assert driver.list_paths("/", revision=1) == ["/d", "/d/f"]
    assert driver.read("/d/f", 1) == b"1"
    assert driver.do(Undelete("/d", revision=1)).code is Code.CREATED
    driver.assert_rejected(
        Undelete("/d", target="/e"), Code.PRUNED
    )  # its last state had more entries than the snapshot
    assert driver.do(SnapshotDelete("before")).code is Code.OK
    prune_all(driver, 31 * DAY_MS)
    with pytest.raises(Pruned):
        driver.list_paths("/", revision=1)
    assert driver.read("/d/f") == b"1"


def test_snapshots_are_extended_and_expire(driver: Driver) -> None:
    driver.put("/f", b"1")
    created = driver.do(SnapshotCreate("s", expires_ms=1_000))
    driver.put("/f", b"2")
    driver.assert_rejected(SnapshotCreate("s"), Code.ALREADY_EXISTS)
    extended = driver.do(SnapshotCreate("s", revision=1, expires_ms=100 * DAY_MS))
    assert created.snapshot is not None
    assert extended.snapshot is not None
    assert (extended.code, extended.snapshot.created_ms) == (Code.OK, created.snapshot.created_ms)
    prune_all(driver, 99 * DAY_MS)
    assert driver.reader.run_query(load_snapshots) == [extended.snapshot]
    assert driver.read("/f", 1) == b"1"
    prune_all(driver, 2 * DAY_MS)
    assert driver.reader.run_query(load_snapshots) == []
    driver.assert_rejected(SnapshotDelete("s"), Code.SNAPSHOT_NOT_FOUND)
    for name in ("", "a/b", "..", "x" * 256):
        driver.assert_rejected(SnapshotCreate(name), Code.INVALID)


def test_settings_can_be_changed_validated_and_reset(driver: Driver) -> None:
    defaults = driver.reader.run_query(read_cluster_settings)
    assert defaults.items() >= {"history_age_s": 30 * 24 * 3600, "history_versions": 20, "snapshot_every_s": 0}.items()
    driver.do(SetSettings({"history_age_s": 5}))
    assert driver.reader.run_query(read_cluster_settings) == {**defaults, "history_age_s": 5}
    driver.assert_rejected(SetSettings({"history_versions": 1, "colour": 3}), Code.INVALID)
    driver.assert_rejected(SetSettings({"history_versions": -1}), Code.INVALID)
    assert driver.reader.run_query(read_cluster_settings) == {**defaults, "history_age_s": 5}
    driver.do(SetSettings({"history_age_s": None}))
    assert driver.reader.run_query(read_cluster_settings) == defaults


def test_chunks_are_released_with_the_last_version_that_references_them(driver: Driver) -> None:
    upload = driver.do(UploadBegin("/f", DAY_MS)).upload
    assert upload is not None
    for number in range(1, 4):
        driver.do(UploadChunk(upload.id, (number - 1) * 100, chunk(number)))
    driver.do(CommitFile("/f", 300, upload=upload.id))
    driver.do(SetMetadata("/f", {"k": "v"}))
    driver.do(Copy("/f", "/copy"))
    driver.do(Remove("/f"))
    prune_all(driver, 31 * DAY_MS)
    assert driver.read("/copy") == [chunk(1), chunk(2), chunk(3)]
    driver.do(Remove("/copy"))
    prune_all(driver, DAY_MS)
    assert driver.reader.run_query(is_chunk_referenced, chunk(1).digest)
    prune_all(driver, 30 * DAY_MS)
    assert driver.reader.run_query(chunks_by_digest, b"", 9) == []


def test_removing_a_tree_is_cheap_and_each_prune_step_is_bounded(driver: Driver) -> None:
    for number in range(2_000):
        driver.put(f"/d/{number % 7}/{number}", b"some bytes", parents=True)
    driver.do(MakeDirectory("/" + "/".join("deep" for _ in range(300)), parents=True))
    written = driver.machine._db.total_changes
    for path in ("/d", "/deep"):
        driver.do(Remove(path, recursive=True))
    assert driver.machine._db.total_changes - written < 20
    driver.now_ms += 31 * DAY_MS
    steps = 0
    while driver.reader.run_query(needs_pruning, driver.now_ms):
        written = driver.machine._db.total_changes
        driver.do(Prune())
        assert driver.machine._db.total_changes - written < 10 * limits.PRUNE_ROWS_MAX
        steps += 1
    assert steps >= 2_300 // limits.PRUNE_ROWS_MAX
    with closing(sqlite3.connect(driver.path)) as db:
        assert db.execute("SELECT count(*) FROM version").fetchone() == (1,)


def disk_bytes(database: Path) -> int:
    packs = database.with_name(f"{database.name}-packs").glob("*")
    return sum(path.stat().st_size for path in (database, *packs))


def test_pruning_returns_space_to_the_disk(driver: Driver) -> None:
    size = limits.INLINE_BYTES_MAX
    count = 3 * STATE_SPARE_BYTES // size
    for number in range(count):
        driver.put(f"/d/{number}", bytes(size), parents=True)
    driver.do(Remove("/d", recursive=True))
    driver.machine.wal.checkpoint()
    assert disk_bytes(driver.path) > count * size
    prune_all(driver, 31 * DAY_MS)
    driver.reclaim()
    assert disk_bytes(driver.path) < 1.1 * STATE_SPARE_BYTES
    driver.reopen()  # compares each page with its checksum
    assert driver.list_paths("/") == []


@pytest.mark.parametrize("held", [0, 1], ids=["first version", "last version"])
def test_version_limit_spares_a_deleted_file_in_a_snapshot(driver: Driver, held: int) -> None:
    driver.do(SetSettings({"history_versions": 1}))
    revisions = []
    for number in range(4):
        for version in range(2):
            driver.put("/f", bytes([number, version]))
            revisions.append(driver.stat("/f").revision)
        driver.do(Remove("/f"))
    driver.do(SnapshotCreate("held", revision=revisions[held]))
    prune_all(driver, DAY_MS)
    assert driver.read("/f", revisions[held]) == bytes([0, held])
    with pytest.raises(Pruned):
        driver.read("/f", revisions[2])
    check_tables(driver.reader)
    (contents,) = driver.reader.run_query(lambda db: db.execute("SELECT count(*) FROM content").fetchone())
    assert contents == 4, "only the file in the snapshot and the newest one still use space"


def test_version_limit_spares_what_a_snapshot_has_under_an_earlier_name(driver: Driver) -> None:
    driver.do(SetSettings({"history_versions": 1}))
    driver.put("/earlier", b"held")
    revision = driver.do(SnapshotCreate("held")).revision
    driver.do(Rename("/earlier", "/f"))
    for _ in range(3):
        driver.put("/f", b"later")
        driver.do(Remove("/f"))
    prune_all(driver, DAY_MS)
    assert driver.read("/earlier", revision) == b"held"


def test_snapshot_does_not_protect_the_version_that_its_revision_replaced(driver: Driver) -> None:
    replaced = driver.put("/f", b"old").revision
    driver.put("/f", b"new")
    driver.do(SnapshotCreate("held"))
    driver.do(SetSettings({"history_versions": 0}))
    prune_all(driver, DAY_MS)
    with pytest.raises(Pruned):
        driver.read("/f", replaced)


@pytest.mark.parametrize("settings", [{"history_versions": 0}, {"history_age_s": limits.HISTORY_READ_S}])
def test_version_is_pruned_exactly_when_it_is_due(driver: Driver, settings: dict[str, int | None]) -> None:
    """Beyond the version limit, it is due once no read can still need it."""
    driver.do(SetSettings(settings))
    replaced = driver.put("/f", b"old").revision
    driver.put("/f", b"new")
    due_ms = driver.now_ms + limits.HISTORY_READ_S * 1000
    driver.do(Prune(), at_ms=due_ms - 1)
    assert driver.read("/f", replaced) == b"old"
    driver.do(Prune(), at_ms=due_ms)
    with pytest.raises(Pruned):
        driver.read("/f", replaced)
