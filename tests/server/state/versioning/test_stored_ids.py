"""A stored version ID lasts exactly as long as its version or marker."""

import pytest

from raftfs.server.state.commands import (
    ConfigureObjectLock,
    Forget,
    HistoryPolicy,
    MakeDirectory,
    Remove,
    Rename,
    SetHistoryPolicy,
)
from raftfs.server.state.object_lock_records import DefaultRetention
from tests.server.state.driver import Driver
from tests.server.state.versioning.support import listed_ids, must, prune, read_version, versioned_bucket


@pytest.fixture
def driver(tmp_path):
    with Driver(tmp_path / "state.db") as driver:
        versioned_bucket(driver)
        yield driver


def test_version_that_ends_with_the_rename_of_its_bucket_keeps_its_id(driver):
    must(driver, SetHistoryPolicy("/", HistoryPolicy()))
    version_id = driver.put("/b/f", b"old").stat.version_id
    must(driver, Rename("/b", "/c"))
    driver.put("/c/f", b"new")
    must(driver, Rename("/c", "/b"))
    prune(driver)
    assert read_version(driver, "/b/f", version_id) == b"old"


def test_rename_over_a_directory_before_versioning_leaves_no_delete_markers(driver):
    for directory in ("/plain/source", "/plain/target"):
        must(driver, MakeDirectory(directory, parents=True))
    driver.put("/plain/source/moved", b"moved")
    driver.put("/plain/target/replaced", b"replaced")
    assert must(driver, Rename("/plain/source", "/plain/target", replace=True)).marker_id == ""
    versioned_bucket(driver, "/plain")
    for path in ("/plain/source/moved", "/plain/target/replaced"):
        assert listed_ids(driver, path) == ["", "null"]  # a deletion without an ID is no delete marker


def test_rename_over_a_directory_of_a_versioned_bucket_leaves_delete_markers(driver):
    for directory in ("/plain/source", "/b/target"):
        must(driver, MakeDirectory(directory, parents=True))
    version_id = driver.put("/b/target/replaced", b"replaced").stat.version_id
    marker_id = must(driver, Rename("/plain/source", "/b/target", replace=True)).marker_id
    assert len(marker_id) == 32
    assert listed_ids(driver, "/b/target/replaced") == [marker_id, version_id]


def test_id_of_a_pruned_marker_is_deleted_with_the_locked_version_below_it(driver):
    must(driver, ConfigureObjectLock("/b", DefaultRetention("governance", days=100)))
    version_id = driver.put("/b/f", b"locked").stat.version_id
    marker_id = must(driver, Remove("/b/f")).marker_id
    prune(driver)
    must(driver, Forget("/b/f", [], bypass_governance=True, version_ids=[version_id]))
    assert read_version(driver, "/b/f", marker_id) == "marker"
    assert driver.reader.run_query(lambda db: db.execute("SELECT * FROM marker_id").fetchall()) == []
