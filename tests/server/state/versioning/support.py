"""Helpers for the tests of buckets and kept versions."""

from raftfs.common.buckets import BucketConfiguration, decode_configuration
from raftfs.server.state import Removal
from raftfs.server.state.commands import Code, ConfigureBucket, MakeDirectory, Prune, SetSettings
from raftfs.server.state.reads.history import fill_version_ids, find_version_by_id, list_path_history
from raftfs.server.state.reads.housekeeping import needs_pruning
from tests.server.state.driver import Driver

DAY_MS = 86_400_000


def versioning(status, path="/b"):
    return ConfigureBucket(path, ["versioning"], BucketConfiguration(versioning=status))


def must(driver: Driver, command):
    result = driver.do(command)
    assert result.code < Code.NOT_FOUND, result
    return result


def versioned_bucket(driver: Driver, path="/b"):
    """Create a bucket with versioning, in a cluster whose history has one old version for one day."""
    must(driver, SetSettings({"history_age_s": 86_400, "history_versions": 1}))
    must(driver, MakeDirectory(path, exist_ok=True))
    must(driver, versioning("Enabled", path))


def configuration(driver: Driver, path="/b"):
    return decode_configuration(driver.stat(path).metadata)


def prune(driver: Driver, wait_ms=2 * DAY_MS):
    """Let time pass, and prune until nothing is due. Return the number of steps."""
    driver.now_ms += wait_ms
    for steps in range(10_000):
        if not driver.reader.run_query(needs_pruning, driver.now_ms + 1):
            return steps
        assert driver.do(Prune()).pruned > 0
    raise AssertionError("pruning does not end")


def read_version(driver: Driver, path, version_id):
    """Return the bytes of a version, "marker", or None if there is no such version."""
    found = driver.reader.run_query(find_version_by_id, path, version_id)
    if found is None:
        return None
    return "marker" if isinstance(found, Removal) else driver.read(path, found.at)


def listed_ids(driver: Driver, path):
    """Return the IDs of the versions and markers in a path's history, newest first, read in small pages."""
    items, before = [], None
    while True:
        page = driver.reader.run_query(list_path_history, path, limit=2, before=before)
        driver.reader.run_query(fill_version_ids, page.entries, page.removals)
        items += [(one.since, one.stat.version_id) for one in page.entries if not one.stat.is_directory]
        items += [(one.revision, one.version_id) for one in page.removals]
        if (before := page.next) is None:
            return [version_id for _, version_id in sorted(items, reverse=True)]
