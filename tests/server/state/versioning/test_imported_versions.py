"""The commands that import versions, and what pruning, snapshots, rules and standbys do with their results."""

import pytest

from raftfs.server.state import ObjectLock
from raftfs.server.state.commands import (
    AmendVersion,
    Author,
    Code,
    CommitFile,
    ConfigureObjectLock,
    Expire,
    Forget,
    HistoryPolicy,
    ImportDeleteMarker,
    ImportDirectory,
    Imported,
    ImportRemoval,
    MakeDirectory,
    Remove,
    Rename,
    SetHistoryPolicy,
    SetLifecycle,
    SetMetadata,
    SetSettings,
    SnapshotCreate,
    TagVersion,
    Transaction,
    Undelete,
)
from raftfs.server.state.lifecycle.table import lifecycle_version
from raftfs.server.state.lifecycle_records import LifecycleRule
from raftfs.server.state.object_lock_records import Retention
from raftfs.server.state.queries.version_export import VersionExportRequest
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.exports import export_histories
from raftfs.server.state.reads.history import find_version_by_id, list_events
from raftfs.server.state.standby_markers import StandbyMarker, StandbyMarkerChange
from tests.fault_injection.simulation.checks.tables import check_tables
from tests.server.state.versioning.support import DAY_MS, must, prune, read_version, versioned_bucket

KEY = "/b/a"
AUTHOR = Author("token", "app")
HOLD = ObjectLock(legal_hold=True)


def old_version(position, data=b"old"):
    return CommitFile(KEY, len(data), data, imported=Imported(1, 2, position, ended_ms=3))


def with_id(version_id, operation):
    return Transaction([], [operation], authors=[AUTHOR], version_ids=[version_id])


def export(driver, limit=1):
    """Return the IDs that the export has for the key, newest first."""
    ids = []
    cursor = None
    while True:
        page = driver.reader.run_query(
            export_histories, VersionExportRequest("/", all_files=True, cursor=cursor, limit=limit)
        )
        ids += [(one.marker or one.file.stat).version_id for one in page.versions]
        if (cursor := page.next) is None:
            return ids


@pytest.fixture
def imported(driver):
    """Import a version and a marker beneath a current file. Return the revision before that."""
    versioned_bucket(driver)
    must(driver, Transaction([], [MakeDirectory("/other")], revision_floor=100))
    must(driver, with_id("current", CommitFile(KEY, 3, b"new")))
    before = driver.machine.revision
    must(driver, with_id("old", old_version(10)))
    must(driver, with_id("marker", ImportDeleteMarker(KEY, 11, 3)))
    return before


def test_import_changes_neither_the_tree_nor_its_past(driver, imported):
    must(driver, SnapshotCreate("s"))
    assert driver.read(KEY) == driver.read(KEY, imported) == driver.read(KEY, driver.machine.revision) == b"new"
    assert driver.reader.run_query(stat_path, KEY, 10) is None, "a position is no revision of the file"
    assert {change.path for event in driver.reader.run_query(list_events, imported) for change in event.changes} == {
        "/"
    }
    assert driver.reader.run_query(list_events, imported)[-1].revision == driver.machine.revision


def test_imported_entries_and_their_authors_survive_pruning_and_a_restart(driver, imported):
    must(driver, CommitFile("/other/file", 0, b""))
    prune(driver)
    driver.reopen()
    assert export(driver) == ["current", "marker", "old", ""]
    assert [read_version(driver, KEY, each) for each in ("marker", "old")] == ["marker", b"old"]
    page = driver.reader.run_query(export_histories, VersionExportRequest(KEY))
    assert list(page.authors.values()) == [AUTHOR] * 3

    must(driver, Undelete(KEY, driver.reader.run_query(find_version_by_id, KEY, "old").at, "/other/restored"))
    assert driver.read("/other/restored") == b"old"
    check_tables(driver.reader)


def test_position_and_id_must_be_free(driver, imported):
    for position in (10, 11, imported, driver.machine.revision):
        driver.assert_rejected(with_id("new", old_version(position)), Code.PRECONDITION_FAILED)
        driver.assert_rejected(with_id("new", ImportDeleteMarker(KEY, position, 1)), Code.PRECONDITION_FAILED)
    driver.assert_rejected(with_id("new", old_version(driver.machine.revision + 1)), Code.INVALID)
    for version_id in ("current", "marker", "old"):
        driver.assert_rejected(with_id(version_id, old_version(5)), Code.ALREADY_EXISTS)
        driver.assert_rejected(with_id(version_id, ImportDeleteMarker(KEY, 5, 1)), Code.ALREADY_EXISTS)
    driver.assert_rejected(AmendVersion(KEY, imported, position=5), Code.PRECONDITION_FAILED)
    marker = driver.reader.run_query(find_version_by_id, KEY, "marker").revision
    driver.assert_rejected(AmendVersion(KEY, marker, position=10), Code.PRECONDITION_FAILED)
    driver.assert_rejected(AmendVersion(KEY, marker, position=12), Code.INVALID)
    assert export(driver) == ["current", "marker", "old"]


def test_deleted_version_is_no_longer_readable(driver, imported):
    at = driver.reader.run_query(find_version_by_id, KEY, "old").at
    must(driver, Forget(KEY, [], version_ids=["old"]))
    prune(driver)
    assert export(driver) == ["current", "marker"]
    assert driver.read(KEY, at) == b"new", "the file that the path had at that revision"
    check_tables(driver.reader)


@pytest.mark.parametrize("is_current", [False, True])
def test_imported_decimal_id_takes_precedence_over_an_alias(driver, imported, is_current):
    own = driver.put(KEY, b"own").stat
    decimal = str(own.revision)
    assert read_version(driver, KEY, decimal) == b"own"
    must(driver, with_id(decimal, CommitFile(KEY, 4, b"copy") if is_current else old_version(5, b"copy")))
    assert read_version(driver, KEY, decimal) == b"copy"
    must(driver, Forget(KEY, [], version_ids=[decimal]))
    assert export(driver) == [own.version_id, "current", "marker", "old"]


def test_tagging_a_locked_version_beneath_a_newer_null_version_keeps_both_ids(driver):
    must(driver, MakeDirectory("/b"))
    must(driver, ConfigureObjectLock("/b"))
    must(driver, SetHistoryPolicy("/b", None))
    old = str(must(driver, with_id("null", CommitFile(KEY, 3, b"old", lock=HOLD))).revision)
    must(driver, with_id("null", CommitFile("/b/moved", 3, b"new")))
    must(driver, Rename("/b/moved", KEY, replace=True))
    must(driver, Remove(KEY))
    for version_id in ("null", old):
        must(driver, TagVersion(KEY, version_id, "k=v"))
    assert [read_version(driver, KEY, each) for each in ("null", old)] == [b"new", b"old"]
    check_tables(driver.reader)


def test_imported_version_that_becomes_current_does_not_hide_an_older_locked_one(driver):
    must(driver, MakeDirectory("/b"))
    must(driver, ConfigureObjectLock("/b"))
    must(driver, SetHistoryPolicy("/b", None))
    must(driver, with_id("oldest", CommitFile(KEY, 6, b"oldest", lock=HOLD)))
    must(driver, Transaction([], [], revision_floor=100))
    must(driver, with_id("current", CommitFile(KEY, 3, b"new")))
    must(driver, with_id("between", CommitFile(KEY, 3, b"old", lock=HOLD, imported=Imported(1, 2, 50, 3))))
    must(driver, TagVersion(KEY, "between", "k=v"))
    must(driver, Forget(KEY, [], version_ids=["current"]))
    assert driver.reader.run_query(find_version_by_id, KEY, "between").stat.metadata == {"s3:tags": "k=v"}
    must(driver, SetSettings({"history_age_s": 0}))
    prune(driver)
    assert export(driver) == ["between", "oldest"]
    assert [read_version(driver, KEY, each) for each in ("between", "oldest")] == [b"old", b"oldest"]


def test_locked_version_at_the_path_of_the_locked_directory_prevents_its_deletion(driver):
    versioned_bucket(driver)
    must(driver, Transaction([], [MakeDirectory(KEY)], revision_floor=100))
    must(driver, ConfigureObjectLock(KEY))
    must(driver, with_id("held", CommitFile(KEY, 3, b"old", lock=HOLD, imported=Imported(1, 2, 50, 3))))
    driver.assert_rejected(Remove(KEY, recursive=True), Code.OBJECT_LOCKED)
    driver.assert_rejected(Forget(KEY, [], version_ids=["held"]), Code.OBJECT_LOCKED)
    assert read_version(driver, KEY, "held") == b"old"
    check_tables(driver.reader)


def test_rules_count_from_the_original_times(driver, imported):
    driver.now_ms = 10 * DAY_MS
    recent = Imported(1, 2, position=12, ended_ms=driver.now_ms)
    must(driver, with_id("recent", CommitFile(KEY, 1, b"r", imported=recent)))
    must(driver, SetLifecycle("/b", [LifecycleRule("r", noncurrent_s=86_400)]))
    must(driver, Expire("/b", driver.reader.run_query(lifecycle_version, "/b"), [], [KEY]))
    assert export(driver) == ["current", "recent"]


def test_standby_accepts_imports_only_from_its_replicator(driver, imported):
    marker = StandbyMarker("source", ["/b"], 1)
    must(driver, Transaction([], [], StandbyMarkerChange(0, marker)))
    revision = driver.reader.run_query(find_version_by_id, KEY, "old").stat.revision
    operations = [
        old_version(5),
        ImportDeleteMarker(KEY, 6, 1),
        AmendVersion(KEY, revision, ended_ms=4),
        ImportDirectory("/b/d", 1, 1),
        ImportRemoval(KEY),
    ]
    for operation in operations:
        driver.assert_rejected(Transaction([], [operation]), Code.READ_ONLY)
    must(driver, Transaction([], operations, StandbyMarkerChange(1, marker)))


def test_position_stays_with_its_new_owner_when_the_moved_version_expires(driver):
    versioned_bucket(driver)
    driver.now_ms += 2 * DAY_MS
    moved = driver.put(KEY, b"moved")
    must(driver, SnapshotCreate("snapshot"))
    driver.put(KEY, b"current")
    must(driver, AmendVersion(KEY, moved.revision, position=moved.revision - 1, ended_ms=1))
    imported = Imported(1, 2, moved.revision, ended_ms=driver.now_ms)
    must(driver, with_id("new", CommitFile(KEY, 3, b"new", imported=imported)))
    must(driver, SetHistoryPolicy("/b", HistoryPolicy(age_s=86_400)))
    prune(driver, 1000)
    exported = driver.reader.run_query(export_histories, VersionExportRequest("/b")).versions
    assert [one.file.stat.version_id for one in exported if one.position == moved.revision] == ["new"]
    assert read_version(driver, KEY, moved.stat.version_id) is None


def test_moved_version_that_expires_is_not_exported_above_a_reinstated_one(driver):
    versioned_bucket(driver)
    must(driver, SetSettings({"history_versions": 10}))
    driver.now_ms += 2 * DAY_MS
    first, moved, last = (driver.put(KEY, data) for data in (b"first", b"moved", b"last"))
    must(driver, AmendVersion(KEY, moved.revision, position=first.revision - 1, ended_ms=1))
    must(driver, Forget(KEY, [last.revision]))
    must(driver, SetHistoryPolicy("/b", HistoryPolicy(age_s=86_400)))
    prune(driver, 1000)
    exported = driver.reader.run_query(export_histories, VersionExportRequest("/b", all_files=True)).versions
    assert [one.position for one in exported] == [first.revision]


def test_id_of_a_moved_locked_version_names_it_with_its_last_tags(driver):
    versioned_bucket(driver)
    must(driver, ConfigureObjectLock("/b"))
    written = must(driver, CommitFile(KEY, 5, b"moved", lock=ObjectLock(None, legal_hold=True))).stat
    tagged = must(driver, SetMetadata(KEY, {"s3:tags": "a=b"}))
    driver.put(KEY, b"current")
    must(driver, AmendVersion(KEY, tagged.revision, position=written.revision - 1))
    found = driver.reader.run_query(find_version_by_id, KEY, written.version_id)
    assert found.stat.metadata == {"s3:tags": "a=b"}


def test_expired_version_leaves_no_row_of_its_ended_lock(driver, imported):
    def count_locked_rows(db):
        return db.execute("SELECT count(*) FROM locked_version").fetchone()[0]

    must(driver, ConfigureObjectLock("/b"))
    lock = ObjectLock(Retention("compliance", driver.now_ms + 1000))
    must(driver, with_id("locked", CommitFile(KEY, 1, b"l", lock=lock, imported=Imported(1, 2, 12, ended_ms=3))))
    must(driver, SetLifecycle("/b", [LifecycleRule("r", noncurrent_s=1)]))
    assert driver.reader.run_query(count_locked_rows) == 1
    driver.now_ms += 10_000
    must(driver, Expire("/b", driver.reader.run_query(lifecycle_version, "/b"), [], [KEY]))
    assert export(driver) == ["current"]
    assert driver.reader.run_query(count_locked_rows) == 0
    check_tables(driver.reader)
