"""A new bucket does not inherit the versions of a deleted one with the same name."""

import pytest

from raftfs.server.state.commands import HistoryPolicy, MakeDirectory, Remove, Rename, SetHistoryPolicy, Undelete
from raftfs.server.state.queries.version_export import VersionExportRequest
from raftfs.server.state.reads.exports import export_histories
from raftfs.server.state.reads.history import read_kept_usage
from raftfs.server.state.version_tables.history_policies import list_history_policies_in
from tests.server.state.versioning.listed_ids import KEY, driver, shown_ids
from tests.server.state.versioning.support import DAY_MS, must, prune, read_version, versioned_bucket, versioning

__all__ = ["driver"]  # a fixture


def recreate(driver, status="Enabled"):
    """Return the IDs of the first bucket's versions, newest first, and the last revision at which it existed."""
    versioned_bucket(driver)
    ids = [driver.put(KEY, data).stat.version_id for data in (b"1", b"2", b"3")]
    prune(driver)
    revision = driver.reader.revision()
    must(driver, Remove("/b", "directory", recursive=True))
    must(driver, MakeDirectory("/b"))
    must(driver, versioning(status))
    return ids[::-1], revision


@pytest.mark.parametrize("status", ["Enabled", "Suspended"])
def test_old_versions_are_hidden_and_expire(driver, status):
    old_ids, _ = recreate(driver, status)
    assert shown_ids(driver) == []
    assert [read_version(driver, KEY, one) for one in old_ids] == [None] * 3
    must(driver, versioning("Enabled"))
    new_ids = [driver.put(KEY, data).stat.version_id for data in (b"4", b"5")]
    prune(driver)
    assert shown_ids(driver) == new_ids[::-1]
    assert driver.reader.run_query(read_kept_usage, "/b") == (1, 1)


def test_policy_of_the_root_keeps_the_versions_of_a_new_directory(driver):
    must(driver, SetHistoryPolicy("/", HistoryPolicy()))
    must(driver, MakeDirectory("/b"))
    must(driver, SetHistoryPolicy("/b", HistoryPolicy(age_s=60)))
    must(driver, Remove("/b", "directory"))
    driver.now_ms += 1
    must(driver, MakeDirectory("/b"))
    for data in (b"1", b"22"):
        driver.put(KEY, data)
    prune(driver, 61_000)
    assert driver.reader.run_query(read_kept_usage, "/b") == (1, 1)


@pytest.mark.parametrize("target", ["/b", "/elsewhere"])
def test_old_bucket_can_be_restored_with_its_versions(driver, target):
    old_ids, revision = recreate(driver)
    prune(driver, DAY_MS // 2)
    must(driver, Undelete("/b", target=target, revision=revision, replace=True))
    if target != "/b":
        must(driver, Rename(target, "/b", replace=True))
    prune(driver, 40 * DAY_MS)
    assert [read_version(driver, KEY, one) for one in old_ids] == [b"3", b"2", b"1"]


def test_deleting_the_new_bucket_leaves_the_old_one_restorable(driver):
    versioned_bucket(driver)
    ids = [driver.put(KEY, data).stat.version_id for data in (b"1", b"2", b"3")]
    prune(driver)
    revision = driver.reader.revision()
    must(driver, Remove("/b", "directory", recursive=True))
    ended = driver.reader.run_query(list_history_policies_in, "/b")
    for _ in range(25):  # more than the history keeps of a file
        must(driver, MakeDirectory("/b"))
        must(driver, Remove("/b", "directory"))
    prune(driver, DAY_MS // 2)
    assert driver.reader.run_query(list_history_policies_in, "/b") == ended
    must(driver, Undelete("/b", revision=revision))
    prune(driver, 40 * DAY_MS)
    must(driver, versioning("Enabled"))  # a restore in place takes the settings of the last bucket
    assert [read_version(driver, KEY, one) for one in ids] == [b"1", b"2", b"3"]


def test_export_that_began_before_the_deletion_has_all_versions(driver):
    old_ids, revision = recreate(driver)
    exported = driver.reader.run_query(export_histories, VersionExportRequest("/b"), revision=revision).versions
    assert [one.file.stat.version_id for one in exported] == old_ids


@pytest.mark.parametrize("top", ["/", "/b"])
def test_export_has_the_listed_versions_that_no_policy_keeps(driver, top):
    versioned_bucket(driver)
    driver.put("/b/written-once", b"1")
    revision = driver.reader.revision()
    must(driver, Remove("/b", "directory", recursive=True))
    prune(driver, 1000)
    versioned_bucket(driver)
    written = driver.put(KEY, b"2").stat.version_id
    must(driver, Remove("/b", "directory", recursive=True))
    must(driver, Undelete("/b", revision=revision))
    assert driver.reader.run_query(read_kept_usage, "/b") == (0, 0)
    assert shown_ids(driver)[1:] == [written]  # beneath the deletion of its bucket
    exported = driver.reader.run_query(export_histories, VersionExportRequest(top, until=KEY)).versions
    assert [one.file.stat.version_id for one in exported if one.file] == [written]
