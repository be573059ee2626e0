"""Forgetting versions and removals: the resulting history, what is restored, and when the data is deleted."""

from functools import partial
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.errors import Pruned
from raftfs.server.state import StateMachine, min_format_for_command
from raftfs.server.state.commands import (
    Code,
    Command,
    CommitFile,
    Copy,
    Envelope,
    Forget,
    MakeDirectory,
    Remove,
    Rename,
    SetQuota,
    SetSettings,
    SnapshotCreate,
    SnapshotDelete,
    SwitchFormat,
    Transaction,
    Undelete,
    UploadBegin,
    UploadChunk,
    encode,
)
from raftfs.server.state.erasure.remnants import find_next_erasure_batch
from raftfs.server.state.files.quotas import load_quota
from raftfs.server.state.reads.chunks import is_chunk_referenced
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.history import list_key_history, list_path_history
from raftfs.server.state.standby_markers import StandbyMarker, StandbyMarkerChange
from raftfs.server.state.version_tables.forgotten import has_forgotten_entries
from tests.fault_injection.simulation.checks.tables import check_tables
from tests.server.state.driver import Driver, chunk, open_test_machine
from tests.server.state.history.pruning import DAY_MS, prune_all
from tests.server.state.versioning.support import versioned_bucket

READ_MS = limits.HISTORY_READ_S * 1000


def listed_history(driver: Driver, path: str) -> list[int]:
    """Return the revisions of a path's versions and, negated, of its removals, newest first."""
    directory, _, name = path.rpartition("/")
    page = driver.reader.run_query(list_key_history, directory or "/", limit=1_000, prefix=name)
    found = [(one.since, one.stat.revision) for one in page.entries if one.stat.path == path]
    found += [(one.revision, -one.revision) for one in page.removals if one.path == path]
    return [revision for _, revision in sorted(found, reverse=True)]


def write_versions(driver: Driver, path: str = "/f", count: int = 3) -> list[int]:
    """Write versions with the contents 1, 2, ..., and return their revisions."""
    return [driver.put(path, b"%d" % number, parents=True).revision for number in range(1, count + 1)]


def forget(driver: Driver, path: str, *revisions: int) -> Code:
    return driver.do(Forget(path, list(revisions))).code


def test_forgetting_an_old_version_keeps_the_current_one(driver: Driver) -> None:
    first, second, third = write_versions(driver)
    result = driver.do(Forget("/f", [second, 99]))
    assert (result.code, result.revision, [done.revision for done in result.operations]) == (Code.OK, third, [second])
    assert listed_history(driver, "/f") == [third, first]
    assert driver.do(Forget("/f", [second])).operations == [], "it is gone already"
    prune_all(driver, READ_MS)
    with pytest.raises(Pruned):
        driver.reader.run_query(stat_path, "/f", second)
    assert (driver.read("/f"), driver.read("/f", first)) == (b"3", b"1")


def test_forgetting_the_current_version_restores_the_previous_one(driver: Driver) -> None:
    first, second, third = write_versions(driver)
    before = driver.stat("/f", second)
    assert forget(driver, "/f", third) is Code.REPLACED
    after = driver.stat("/f")
    assert (after.revision, after.modified_ms, driver.read("/f")) == (second, before.modified_ms, b"2")
    assert listed_history(driver, "/f") == [second, first]
    newest = driver.reader.run_query(list_path_history, "/f", limit=1).entries[0]
    assert (newest.until, driver.stat("/f", newest.at)) == (None, after)
    fourth = driver.put("/f", b"4").revision
    assert listed_history(driver, "/f") == [fourth, second, first]
    assert forget(driver, "/f", fourth, second) is Code.REPLACED
    assert (listed_history(driver, "/f"), driver.read("/f")) == ([first], b"1")


def test_forgetting_a_removal_restores_the_file(driver: Driver) -> None:
    (first,) = write_versions(driver, count=1)
    removed = driver.do(Remove("/f")).revision
    assert listed_history(driver, "/f") == [-removed, first]
    assert forget(driver, "/f", removed) is Code.CREATED
    assert (listed_history(driver, "/f"), driver.stat("/f").revision) == ([first], first)


def test_intermediate_and_consecutive_removals_are_separate_history_entries(driver: Driver) -> None:
    """A file that one command creates and removes still leaves a removal, as each S3 DELETE leaves a delete marker."""
    first = driver.put("/f", b"1").revision
    ends = [driver.do(Remove("/f")).revision]
    ends.append(driver.do(Transaction([], [CommitFile("/f", 0, data=b""), Remove("/f")])).revision)
    assert listed_history(driver, "/f") == [-ends[1], -ends[0], first]
    last = driver.put("/f", b"2").revision
    assert forget(driver, "/f", ends[0]) is Code.OK
    assert listed_history(driver, "/f") == [last, -ends[1], first]
    assert forget(driver, "/f", last) is Code.OK
    assert (listed_history(driver, "/f"), driver.reader.run_query(stat_path, "/f")) == ([-ends[1], first], None)
    assert driver.do(Undelete("/f", revision=first)).code is Code.CREATED


def test_forgetting_the_versions_before_a_removal_keeps_the_removal(driver: Driver) -> None:
    first, second = write_versions(driver, count=2)
    removed = driver.do(Remove("/f")).revision
    assert forget(driver, "/f", second) is Code.OK
    assert forget(driver, "/f", first) is Code.OK
    assert listed_history(driver, "/f") == [-removed]
    prune_all(driver, READ_MS)
    assert listed_history(driver, "/f") == [-removed]
    assert forget(driver, "/f", removed) is Code.OK
    assert listed_history(driver, "/f") == []


@pytest.mark.parametrize("at_once", [True, False])
def test_forgetting_the_whole_history_leaves_nothing(driver: Driver, at_once: bool) -> None:
    upload = driver.do(UploadBegin("/d/f", DAY_MS)).upload
    assert upload is not None
    driver.do(UploadChunk(upload.id, 0, chunk(1)))
    driver.do(CommitFile("/d/f", 100, upload=upload.id, parents=True))
    driver.do(Remove("/d/f"))
    write_versions(driver, "/d/f")
    everything = [abs(one) for one in listed_history(driver, "/d/f")]
    for revisions in [everything] if at_once else [[revision] for revision in everything]:
        driver.do(Forget("/d/f", revisions))
    assert (listed_history(driver, "/d/f"), driver.list_paths("/")) == ([], ["/d"])
    assert driver.reader.run_query(is_chunk_referenced, chunk(1).digest), "somebody may be reading"
    prune_all(driver, READ_MS)
    assert not driver.reader.run_query(is_chunk_referenced, chunk(1).digest)
    check_tables(driver.reader)
    driver.assert_rejected(Undelete("/d/f"), Code.PRUNED)


def test_forgotten_version_stays_readable_until_its_snapshot_is_deleted(driver: Driver) -> None:
    (first,) = write_versions(driver, count=1)
    driver.do(SnapshotCreate("nightly"))
    second = driver.put("/f", b"2").revision
    assert "revision 1 of /f remains readable in snapshot 'nightly' until" in driver.do(Forget("/f", [first])).detail
    assert listed_history(driver, "/f") == [second]
    prune_all(driver, READ_MS)
    assert driver.read("/f", first) == b"1"
    driver.do(SnapshotDelete("nightly"))
    prune_all(driver, READ_MS)
    with pytest.raises(Pruned):
        driver.reader.run_query(stat_path, "/f", first)
    check_tables(driver.reader)


def test_forgotten_versions_do_not_count_towards_the_version_limit(driver: Driver) -> None:
    first, second = write_versions(driver, count=2)
    for _ in range(limits.HISTORY_VERSIONS_DEFAULT + 5):
        assert forget(driver, "/f", driver.put("/f", b"wrong").revision) is Code.REPLACED
    prune_all(driver, READ_MS)
    assert listed_history(driver, "/f") == [second, first]


def test_forgetting_at_the_old_path_keeps_a_moved_or_copied_file(driver: Driver) -> None:
    first = driver.put("/a/f", b"1", parents=True).revision
    driver.do(Copy("/a", "/copy"))
    moved = driver.do(Rename("/a", "/b")).revision
    assert forget(driver, "/a/f", first) is Code.OK
    assert listed_history(driver, "/a/f") == [-moved]
    prune_all(driver, READ_MS)
    assert (driver.read("/b/f"), driver.read("/copy/f")) == (b"1", b"1")


def test_undeleted_directory_excludes_forgotten_files(driver: Driver) -> None:
    for name in ("keep", "secret"):
        driver.put(f"/d/e/{name}", b"12345", parents=True)
    secret = driver.stat("/d/e/secret").revision
    driver.do(Remove("/d", recursive=True))
    assert forget(driver, "/d/e/secret", secret) is Code.OK
    prune_all(driver, READ_MS)
    driver.do(Undelete("/d"))
    assert driver.list_paths("/") == ["/d", "/d/e", "/d/e/keep"]
    quota = driver.reader.run_query(load_quota, "/d")
    assert quota is not None
    assert (quota.files, quota.bytes) == (1, 5)
    check_tables(driver.reader)


def test_invalid_forget_commands_are_rejected(driver: Driver) -> None:
    driver.put("/d/f", b"12345", parents=True)
    last = driver.put("/d/f", b"1").revision
    driver.do(SetQuota("/d", bytes=3))
    driver.assert_rejected(Forget("/", [1]), Code.IS_A_DIRECTORY)
    driver.assert_rejected(Forget("/d//f", [last]), Code.INVALID)
    driver.assert_rejected(Forget("/d/f", [last], gaps=[(0, 2**63)]), Code.INVALID)
    driver.assert_rejected(Forget("/d/f", []), Code.INVALID)
    driver.assert_rejected(Forget("/d/f", [last] * 1_001), Code.INVALID)
    driver.assert_rejected(Forget("/d/f", [last], if_match=last - 1), Code.PRECONDITION_FAILED)
    driver.assert_rejected(Forget("/d/f", [last]), Code.QUOTA_EXCEEDED)
    assert forget(driver, "/d/f", -1, 0, 2**62) is Code.OK, "there is no such revision"


def test_if_absent_spares_a_file_that_was_restored_with_its_revision(driver: Driver) -> None:
    written = driver.put("/f", b"only copy").revision
    removed = driver.do(Remove("/f")).revision
    driver.do(Forget("/f", [removed]))
    assert driver.stat("/f").revision == written
    driver.assert_rejected(Forget("/f", [written], if_absent=True), Code.PRECONDITION_FAILED)
    assert driver.read("/f") == b"only copy"

    driver.do(Remove("/f"))
    assert [one.revision for one in driver.do(Forget("/f", [written], if_absent=True)).operations] == [written]


def test_forgetting_a_removal_does_not_replace_a_conflicting_entry(driver: Driver) -> None:
    """A removed file is not restored if its path is now a directory, or an ancestor is now a file."""
    for old, new in (("/a", "/a/b"), ("/c/d", "/c")):
        driver.put(old, b"1", parents=True)
        removed = driver.do(Remove(old)).revision
        driver.do(Remove("/c")) if new == "/c" else None
        driver.put(new, b"2", parents=True)
        assert forget(driver, old, removed) is Code.OK
        assert driver.read(new) == b"2"


def test_a_directory_has_no_versions_to_forget(driver: Driver) -> None:
    created = driver.do(MakeDirectory("/d")).revision
    driver.assert_rejected(Forget("/d", [created], if_match=created + 1), Code.PRECONDITION_FAILED)
    assert driver.do(Forget("/d", [created])).operations == []
    assert driver.list_paths("/") == ["/d"]


def test_forget_requires_format_3(tmp_path: Path) -> None:
    def open_with_format_2(path: Path) -> StateMachine:
        return StateMachine(path, version=2)

    def apply(command: Command) -> Code:
        return driver.apply_entry(encode(Envelope(command, 1, format=min_format_for_command(command))))[0].code

    with Driver(tmp_path / "state.db", open_with_format_2) as driver:
        first, second = write_versions(driver, count=2)
        assert apply(Forget("/f", [second])) is Code.INVALID
        assert listed_history(driver, "/f") == [second, first]
        assert apply(SwitchFormat(2, 3)) is Code.OK
        assert apply(Forget("/f", [second])) is Code.REPLACED
        assert driver.read("/f") == b"1"


def test_version_that_pruning_has_passed_is_deleted_at_once_unless_a_snapshot_has_it(checked_driver: Driver) -> None:
    driver = checked_driver
    first, second, _ = write_versions(driver)
    driver.do(SnapshotCreate("nightly", first))
    prune_all(driver, READ_MS)
    assert forget(driver, "/f", first, second) is Code.OK
    assert [one.revision for one in driver.reader.run_query(find_next_erasure_batch)] == [second]
    assert driver.read("/f", first) == b"1"
    with pytest.raises(Pruned):
        driver.reader.run_query(stat_path, "/f", second)
    driver.assert_rejected(SnapshotCreate("incomplete", second), Code.PRUNED)


def test_forgotten_version_in_a_snapshot_does_not_push_out_an_older_one(driver: Driver) -> None:
    driver.do(SetSettings({"history_versions": 2}))
    first, second, third, fourth, fifth = write_versions(driver, count=5)
    driver.do(SnapshotCreate("nightly", third))
    forget(driver, "/f", third)
    prune_all(driver, READ_MS)
    assert listed_history(driver, "/f") == [fifth, fourth, second]
    with pytest.raises(Pruned):
        driver.reader.run_query(stat_path, "/f", first)


def test_forgetting_a_removal_restores_missing_parents(driver: Driver) -> None:
    write_versions(driver, "/d/f", count=1)
    removed = driver.do(Remove("/d/f")).revision
    driver.do(Remove("/d"))
    assert forget(driver, "/d/f", removed) is Code.CREATED
    assert driver.read("/d/f") == b"1"


def test_replicator_cannot_forget_the_current_version_on_a_standby(driver: Driver) -> None:
    *_, current = write_versions(driver, "/d/f")
    driver.do(Transaction([], [], marker=StandbyMarkerChange(0, StandbyMarker("source", ["/d"]))))
    driver.assert_rejected(Forget("/d/f", [current], as_replicator=True), Code.READ_ONLY)


def test_version_beyond_the_search_is_never_silently_left_in_the_history(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(open_test_machine, undelete_rows_max=4)) as driver:
        versioned_bucket(driver)
        oldest = {path: driver.put(path, b"secret").revision for path in ("/f", "/b/f")}
        for path in [*oldest] * 6:
            driver.do(Remove(path))
            driver.put(path, b"later")
        driver.assert_rejected(Forget("/f", [oldest["/f"]]), Code.INVALID)
        assert forget(driver, "/b/f", oldest["/b/f"]) is Code.OK
        assert oldest["/b/f"] not in listed_history(driver, "/b/f")


def bury_under_forgotten_files(driver: Driver) -> int:
    """Write /f, and replace it with many files, of which only the last is not forgotten. Return its revision."""
    driver.put("/f", b"wanted")
    unwanted = driver.put("/f", b"wrong").revision
    for _ in range(12):
        removed = driver.do(Remove("/f")).revision
        newer = driver.put("/f", b"wrong").revision
        assert forget(driver, "/f", unwanted, removed) is Code.OK
        unwanted = newer
    return unwanted


def test_long_search_for_the_previous_version_succeeds_or_changes_nothing(tmp_path: Path) -> None:
    with Driver(tmp_path / "found.db", partial(open_test_machine, undelete_rows_max=8)) as driver:
        assert forget(driver, "/f", bury_under_forgotten_files(driver)) is Code.REPLACED
        assert driver.read("/f") == b"wanted"
    with Driver(tmp_path / "too-long.db", partial(open_test_machine, searched_rows_max=8)) as driver:
        driver.assert_rejected(Forget("/f", [bury_under_forgotten_files(driver)]), Code.INVALID)


def test_version_that_is_forgotten_at_its_old_path_stays_in_the_history_of_the_new_one(driver: Driver) -> None:
    (first,) = write_versions(driver, count=1)
    moved = driver.do(Rename("/f", "/g")).revision
    driver.put("/g", b"2")
    assert forget(driver, "/f", first) is Code.OK
    prune_all(driver, READ_MS)
    assert driver.read("/g", moved) == b"1"


def test_revision_of_another_file_hides_nothing(driver: Driver) -> None:
    write_versions(driver)
    assert forget(driver, "/f", driver.put("/other").revision) is Code.OK
    assert not driver.reader.run_query(has_forgotten_entries, "/f")


@pytest.mark.parametrize("count", [0, 1001])
def test_number_of_revisions_is_bounded(driver: Driver, count: int) -> None:
    write_versions(driver)
    driver.assert_rejected(Forget("/f", [*range(1, count + 1)]), Code.INVALID)


def test_reinstated_version_keeps_its_position_in_the_history(driver: Driver) -> None:
    first, second, third = write_versions(driver)
    forget(driver, "/f", third)
    assert [one.since for one in driver.reader.run_query(list_path_history, "/f", limit=10).entries] == [second, first]
