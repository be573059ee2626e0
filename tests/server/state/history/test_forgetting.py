"""Forgetting versions and removals: the resulting history, what is restored, and when the data is deleted."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftfs import limits
from raftfs.errors import Pruned
from raftfs.server.state import (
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
    SnapshotCreate,
    SnapshotDelete,
    StateMachine,
    SwitchVersion,
    Transaction,
    Undelete,
    UploadBegin,
    UploadChunk,
    encode,
    required_version,
)
from tests.server.state.driver import Driver, chunk
from tests.server.state.history.test_history import DAY_MS, prune_all
from tests.server.state.reference_model.retention import check_references

READ_MS = limits.HISTORY_READ_S * 1000


def told(driver: Driver, path: str) -> list[int]:
    """Return the revisions of a path's versions and, negated, of its removals, newest first."""
    folder, _, name = path.rpartition("/")
    page = driver.reader.key_history(folder or "/", limit=1_000, prefix=name)
    found = [(one.since, one.stat.revision) for one in page.entries if one.stat.path == path]
    found += [(one.revision, -one.revision) for one in page.removals if one.path == path]
    return [revision for _, revision in sorted(found, reverse=True)]


def versions(driver: Driver, path: str = "/f", count: int = 3) -> list[int]:
    """Write versions with the contents 1, 2, ..., and return their revisions."""
    return [driver.put(path, b"%d" % number, parents=True).revision for number in range(1, count + 1)]


def forget(driver: Driver, path: str, *revisions: int) -> Code:
    return driver.do(Forget(path, list(revisions))).code


def test_an_old_version_goes_and_leaves_what_is_there(driver: Driver) -> None:
    first, second, third = versions(driver)
    result = driver.do(Forget("/f", [second, 99]))
    assert (result.code, result.revision, [done.revision for done in result.done]) == (Code.OK, third, [second])
    assert told(driver, "/f") == [third, first]
    assert driver.do(Forget("/f", [second])).done == [], "it is gone already"
    prune_all(driver, READ_MS)
    with pytest.raises(Pruned):
        driver.reader.stat("/f", second)
    assert (driver.read("/f"), driver.read("/f", first)) == (b"3", b"1")


def test_the_version_before_the_present_one_comes_back_as_it_was(driver: Driver) -> None:
    first, second, third = versions(driver)
    before = driver.stat("/f", second)
    assert forget(driver, "/f", third) is Code.REPLACED
    after = driver.stat("/f")
    assert (after.revision, after.modified_ms, driver.read("/f")) == (second, before.modified_ms, b"2")
    assert told(driver, "/f") == [second, first]
    newest = driver.reader.history("/f", limit=1).entries[0]
    assert (newest.until, driver.stat("/f", newest.at)) == (None, after)
    fourth = driver.put("/f", b"4").revision
    assert told(driver, "/f") == [fourth, second, first]
    assert forget(driver, "/f", fourth, second) is Code.REPLACED
    assert (told(driver, "/f"), driver.read("/f")) == ([first], b"1")


def test_without_a_removal_what_was_removed_is_back(driver: Driver) -> None:
    (first,) = versions(driver, count=1)
    removed = driver.do(Remove("/f")).revision
    assert told(driver, "/f") == [-removed, first]
    assert forget(driver, "/f", removed) is Code.CREATED
    assert (told(driver, "/f"), driver.stat("/f").revision) == ([first], first)


def test_removals_in_the_middle_and_several_in_a_row(driver: Driver) -> None:
    """A file that one command creates and removes still leaves a removal, as each S3 DELETE leaves a delete marker."""
    first = driver.put("/f", b"1").revision
    ends = [driver.do(Remove("/f")).revision]
    ends.append(driver.do(Transaction([], [CommitFile("/f", 0, data=b""), Remove("/f")])).revision)
    assert told(driver, "/f") == [-ends[1], -ends[0], first]
    last = driver.put("/f", b"2").revision
    assert forget(driver, "/f", ends[0]) is Code.OK
    assert told(driver, "/f") == [last, -ends[1], first]
    assert forget(driver, "/f", last) is Code.OK
    assert (told(driver, "/f"), driver.reader.stat("/f")) == ([-ends[1], first], None)
    assert driver.do(Undelete("/f", revision=first)).code is Code.CREATED


def test_an_old_version_below_a_removal_leaves_that(driver: Driver) -> None:
    first, second = versions(driver, count=2)
    removed = driver.do(Remove("/f")).revision
    assert forget(driver, "/f", second) is Code.OK
    assert forget(driver, "/f", first) is Code.OK
    assert told(driver, "/f") == [-removed]
    prune_all(driver, READ_MS)
    assert told(driver, "/f") == [-removed]
    assert forget(driver, "/f", removed) is Code.OK
    assert told(driver, "/f") == []


@pytest.mark.parametrize("at_once", [True, False])
def test_nothing_is_left_of_what_is_forgotten_wholly(driver: Driver, at_once: bool) -> None:
    upload = driver.do(UploadBegin("/d/f", DAY_MS)).upload
    assert upload is not None
    driver.do(UploadChunk(upload.id, 0, chunk(1)))
    driver.do(CommitFile("/d/f", 100, upload=upload.id, parents=True))
    driver.do(Remove("/d/f"))
    versions(driver, "/d/f")
    everything = [abs(one) for one in told(driver, "/d/f")]
    for revisions in [everything] if at_once else [[revision] for revision in everything]:
        driver.do(Forget("/d/f", revisions))
    assert (told(driver, "/d/f"), driver.names("/")) == ([], ["/d"])
    assert driver.reader.is_referenced(chunk(1).digest), "somebody may be reading"
    prune_all(driver, READ_MS)
    assert not driver.reader.is_referenced(chunk(1).digest)
    check_references(driver.reader)
    driver.refused(Undelete("/d/f"), Code.PRUNED)


def test_what_a_snapshot_shows_goes_with_it(driver: Driver) -> None:
    (first,) = versions(driver, count=1)
    driver.do(SnapshotCreate("nightly"))
    second = driver.put("/f", b"2").revision
    assert "revision 1 of /f remains readable in snapshot 'nightly' until" in driver.do(Forget("/f", [first])).detail
    assert told(driver, "/f") == [second]
    prune_all(driver, READ_MS)
    assert driver.read("/f", first) == b"1"
    driver.do(SnapshotDelete("nightly"))
    prune_all(driver, READ_MS)
    with pytest.raises(Pruned):
        driver.reader.stat("/f", first)
    check_references(driver.reader)


def test_older_versions_outlast_many_that_are_forgotten(driver: Driver) -> None:
    first, second = versions(driver, count=2)
    for _ in range(limits.HISTORY_VERSIONS_DEFAULT + 5):
        assert forget(driver, "/f", driver.put("/f", b"wrong").revision) is Code.REPLACED
    prune_all(driver, READ_MS)
    assert told(driver, "/f") == [second, first]


def test_a_file_that_went_elsewhere_stays(driver: Driver) -> None:
    first = driver.put("/a/f", b"1", parents=True).revision
    driver.do(Copy("/a", "/copy"))
    moved = driver.do(Rename("/a", "/b")).revision
    assert forget(driver, "/a/f", first) is Code.OK
    assert told(driver, "/a/f") == [-moved]
    prune_all(driver, READ_MS)
    assert (driver.read("/b/f"), driver.read("/copy/f")) == (b"1", b"1")


def test_a_removed_directory_comes_back_without_what_was_forgotten(driver: Driver) -> None:
    for name in ("keep", "secret"):
        driver.put(f"/d/e/{name}", b"12345", parents=True)
    secret = driver.stat("/d/e/secret").revision
    driver.do(Remove("/d", recursive=True))
    assert forget(driver, "/d/e/secret", secret) is Code.OK
    prune_all(driver, READ_MS)
    driver.do(Undelete("/d"))
    assert driver.names("/") == ["/d", "/d/e", "/d/e/keep"]
    quota = driver.reader.quota("/d")
    assert quota is not None
    assert (quota.files, quota.bytes) == (1, 5)


def test_refusals(driver: Driver) -> None:
    driver.put("/d/f", b"12345", parents=True)
    last = driver.put("/d/f", b"1").revision
    driver.do(SetQuota("/d", bytes=3))
    driver.refused(Forget("/", [1]), Code.IS_A_DIRECTORY)
    driver.refused(Forget("/d/f", []), Code.INVALID)
    driver.refused(Forget("/d/f", [last] * 1_001), Code.INVALID)
    driver.refused(Forget("/d/f", [last], if_match=last - 1), Code.PRECONDITION_FAILED)
    driver.refused(Forget("/d/f", [last]), Code.QUOTA_EXCEEDED)
    assert forget(driver, "/d/f", -1, 0, 2**62) is Code.OK, "there is no such revision"


def test_another_key_in_the_way_is_left_alone(driver: Driver) -> None:
    """A removed file is not restored if its path is now a directory, or an ancestor is now a file."""
    for old, new in (("/a", "/a/b"), ("/c/d", "/c")):
        driver.put(old, b"1", parents=True)
        removed = driver.do(Remove(old)).revision
        driver.do(Remove("/c")) if new == "/c" else None
        driver.put(new, b"2", parents=True)
        assert forget(driver, old, removed) is Code.OK
        assert driver.read(new) == b"2"


def test_a_directory_has_no_versions_to_forget(driver: Driver) -> None:
    made = driver.do(MakeDirectory("/d")).revision
    driver.refused(Forget("/d", [made], if_match=made + 1), Code.PRECONDITION_FAILED)
    assert driver.do(Forget("/d", [made])).done == []
    assert driver.names("/") == ["/d"]


def test_it_needs_format_3(tmp_path: Path) -> None:
    def begin_with_format_2(path: Path) -> StateMachine:
        return StateMachine(path, version=2)

    def asked(command: Command) -> Code:
        return driver.entry(encode(Envelope(command, 1, format=required_version(command))))[0].code

    with Driver(tmp_path / "state.db", begin_with_format_2) as driver:
        first, second = versions(driver, count=2)
        assert asked(Forget("/f", [second])) is Code.INVALID
        assert told(driver, "/f") == [second, first]
        assert asked(SwitchVersion(2, 3)) is Code.OK
        assert asked(Forget("/f", [second])) is Code.REPLACED
        assert driver.read("/f") == b"1"
