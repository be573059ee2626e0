"""Every kind of deletion succeeds in a bucket that is far above its quota, however many versions it has."""

import itertools

import pytest

from raftfs.server.state.commands import Code, CommitFile, Envelope, Forget, MakeDirectory, Remove, SetQuota, encode
from raftfs.server.state.version_tables.history_policies import list_history_policies_in
from tests.server.state.driver import Driver
from tests.server.state.versioning.support import must, prune, read_version, versioned_bucket

BATCH = 250


def write_all(driver, paths):
    """Write one byte to each path, and return the ID of the first version."""
    paths = iter(paths)
    first_id = None
    while batch := list(itertools.islice(paths, BATCH)):
        results = driver.apply_entry(*(encode(Envelope(CommitFile(path, 1, b"x"), driver.now_ms)) for path in batch))
        assert all(result.code < Code.NOT_FOUND for result in results)
        first_id = first_id or results[0].stat.version_id
    return first_id


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("versions", [1_000, pytest.param(1_000_000, marks=pytest.mark.deep)])
def test_deletions_succeed(tmp_path, versions):
    with Driver(tmp_path / "state.db") as driver:
        versioned_bucket(driver)
        must(driver, MakeDirectory("/b/d"))
        keys = [f"/b/d/{number}" for number in range(versions // 10)]
        oldest_in_tree = write_all(driver, keys * 5)
        oldest_of_key = write_all(driver, itertools.repeat("/b/busy", versions // 2))
        must(driver, SetQuota("/b", 1, 1))
        driver.assert_rejected(CommitFile("/b/new", 1, b"x"), Code.QUOTA_EXCEEDED)

        newest = driver.stat("/b/busy").version_id
        must(driver, Forget("/b/busy", [], version_ids=[oldest_of_key, newest]))
        assert read_version(driver, "/b/busy", oldest_of_key) is None
        assert read_version(driver, "/b/busy", newest) is None
        must(driver, Remove("/b/busy"))
        must(driver, Remove("/b/d", recursive=True))
        assert read_version(driver, keys[0], oldest_in_tree) == b"x"

        must(driver, Remove("/b", recursive=True))
        prune(driver)
        assert driver.reader.run_query(list_history_policies_in, "/") == []
        assert read_version(driver, keys[0], oldest_in_tree) is None
