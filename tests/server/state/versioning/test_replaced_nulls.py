"""A deleted or replaced object stays so, even if its entry in the history outlasts the entry that ended it."""

import pytest

from raftfs.server.state.commands import Forget, HistoryPolicy, Remove, Rename, SetHistoryPolicy, SnapshotCreate
from raftfs.server.state.reads.entries import stat_path
from tests.server.state.versioning.listed_ids import KEY, driver, shown_ids
from tests.server.state.versioning.support import DAY_MS, must, prune, read_version, versioned_bucket, versioning

__all__ = ["driver"]  # a fixture


def write_and_snapshot(driver):
    written = driver.put(KEY, b"old", parents=True)
    must(driver, SnapshotCreate("snapshot"))
    return written


def test_file_that_was_deleted_before_versioning_stays_deleted(driver):
    old = write_and_snapshot(driver)
    must(driver, Remove(KEY))
    versioned_bucket(driver)
    prune(driver)
    assert shown_ids(driver) == []
    assert read_version(driver, KEY, "null") is None

    new = driver.put(KEY, b"new").stat.version_id
    assert shown_ids(driver) == [new]
    must(driver, Forget(KEY, [], version_ids=[new]))
    assert driver.reader.run_query(stat_path, KEY) is None
    assert driver.read(KEY, old.revision) == b"old", "the snapshot still has it"


@pytest.mark.parametrize("is_overwritten", [False, True])
def test_forgetting_a_new_file_does_not_restore_one_whose_deletion_was_pruned(driver, is_overwritten):
    write_and_snapshot(driver)
    if is_overwritten:
        driver.put(KEY, b"pruned")
    must(driver, Remove(KEY))
    prune(driver, 40 * DAY_MS)
    must(driver, Forget(KEY, [driver.put(KEY, b"new").revision]))
    assert driver.reader.run_query(stat_path, KEY) is None


@pytest.mark.parametrize("written", [KEY, "/b/temporary"])
def test_forgetting_restores_a_replaced_version_from_a_snapshot(driver, written):
    write_and_snapshot(driver)
    driver.put(written, b"new")
    if written != KEY:
        must(driver, Rename(written, KEY, replace=True))
    prune(driver, 40 * DAY_MS)
    must(driver, Forget(KEY, [driver.stat(KEY).revision]))
    assert driver.read(KEY) == b"old"


def test_null_version_that_only_a_snapshot_holds_is_listed_if_nothing_can_have_replaced_it(driver):
    write_and_snapshot(driver)
    versioned_bucket(driver)
    must(driver, SetHistoryPolicy("/b", None))
    new = driver.put(KEY, b"new").stat.version_id
    prune(driver)
    assert shown_ids(driver) == [new, "null"]


def test_replaced_null_marker_stays_hidden_when_its_successor_is_forgotten(driver):
    versioned_bucket(driver)
    first = driver.put(KEY, b"first").stat.version_id
    must(driver, versioning("Suspended"))
    must(driver, Remove(KEY))
    assert shown_ids(driver) == ["null", first]
    must(driver, Forget(KEY, [driver.put(KEY, b"successor").revision]))
    assert shown_ids(driver) == [first]
    assert read_version(driver, KEY, "null") is None
    assert driver.reader.run_query(stat_path, KEY) is None


def test_replaced_null_version_is_neither_listed_nor_adopted_nor_reinstated(driver):
    versioned_bucket(driver)
    must(driver, versioning("Suspended"))
    write_and_snapshot(driver)
    successor = driver.put(KEY, b"successor")
    must(driver, versioning("Enabled"))
    new = driver.put(KEY, b"new").stat.version_id
    must(driver, Forget(KEY, [successor.revision]))
    assert shown_ids(driver) == [new]

    prune(driver)
    must(driver, SetHistoryPolicy("/b", HistoryPolicy(versions=5)))
    assert shown_ids(driver) == [new]
    must(driver, Forget(KEY, [], version_ids=[new]))
    assert driver.reader.run_query(stat_path, KEY) is None
