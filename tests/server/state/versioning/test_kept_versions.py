"""Under a history policy, versions stay until the policy, a rule or a request deletes them."""

from functools import partial

import pytest

from raftfs.server.state.commands import (
    Append,
    Author,
    Code,
    CommitFile,
    ConfigureObjectLock,
    Envelope,
    Expire,
    Forget,
    HistoryPolicy,
    MakeDirectory,
    Remove,
    Rename,
    SetHistoryPolicy,
    SetLegalHold,
    SetLifecycle,
    SetQuota,
    SetSettings,
    TagVersion,
    Transaction,
    Undelete,
    encode,
)
from raftfs.server.state.files.quotas import load_quota
from raftfs.server.state.lifecycle.scan import scan_stored_rules
from raftfs.server.state.lifecycle.table import lifecycle_version
from raftfs.server.state.lifecycle_records import LifecycleRule
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.history import (
    find_version_by_id,
    list_events,
    list_key_history,
    list_path_history,
    read_kept_usage,
)
from raftfs.server.state.tables.authorship import load_authors
from raftfs.server.state.version_tables.history_policies import find_history_policy, list_history_policies_in
from tests.fault_injection.simulation.checks.tables import check_tables
from tests.server.state.driver import Driver, open_test_machine
from tests.server.state.versioning.support import (
    DAY_MS,
    listed_ids,
    must,
    prune,
    read_version,
    versioned_bucket,
    versioning,
)


@pytest.fixture
def driver(tmp_path):
    """Small limits make a few files take several steps, and a few versions a long history."""
    rules = {"keeping_rows_per_command": 4, "keeping_rows_per_prune": 4, "undelete_rows_max": 12, "prune_rows_max": 5}
    with Driver(tmp_path / "state.db", partial(open_test_machine, **rules)) as driver:
        versioned_bucket(driver)
        yield driver
        check_tables(driver.reader)


def write_versions(driver, path, count):
    """Return {version ID: bytes}, oldest first."""
    contents = [b"%02d" % number for number in range(count)]
    return {driver.put(path, data, parents=True).stat.version_id: data for data in contents}


def read_all(driver, path, ids):
    return {each: read_version(driver, path, each) for each in ids}


def run_rules(driver, wait_ms):
    """Do the passes that a leader would, an hour at a time so that the wait is no clock step."""
    for _ in range(wait_ms // 3_600_000):
        driver.now_ms += 3_600_000
        driver.do(MakeDirectory("/", exist_ok=True))
    version = driver.reader.run_query(lifecycle_version, "/b")
    for _ in range(100):
        page = driver.reader.run_query(scan_stored_rules, "/b", "", driver.now_ms)
        if not (page.files or page.histories):
            return
        must(driver, Expire("/b", version, page.files, page.histories))
    raise AssertionError("the rules do not finish")


def test_versions_and_markers_outlast_the_history(driver):
    written = write_versions(driver, "/b/d/a", 30)
    written[must(driver, Remove("/b/d/a")).marker_id] = "marker"
    must(driver, Remove("/b/d"))
    prune(driver, 1000 * DAY_MS)
    assert read_all(driver, "/b/d/a", written) == written
    assert listed_ids(driver, "/b/d/a") == list(reversed(written))
    assert len(driver.reader.run_query(list_key_history, "/b", limit=100).entries) == 30
    must(driver, Undelete("/b/d/a", parents=True))
    assert driver.read("/b/d/a") == b"29"


@pytest.mark.parametrize("command", [Remove("/b/d", recursive=True), Rename("/b/d", "/elsewhere")], ids=repr)
def test_pruning_waits_until_the_files_of_a_large_directory_are_kept(driver, command):
    written = {f"/b/d/{number}/a": write_versions(driver, f"/b/d/{number}/a", 1) for number in range(20)}
    marker = must(driver, command).marker_id
    assert driver.reader.run_query(read_kept_usage, "/b")[0] < 20
    must(driver, SetSettings({"history_age_s": 0}))
    prune(driver)
    assert driver.reader.run_query(read_kept_usage, "/b") == (20, 40)
    for path, versions in written.items():
        assert read_all(driver, path, [*versions, marker]) == versions | {marker: "marker"}


def test_new_policy_keeps_the_existing_history_and_a_lower_one_frees_it(driver):
    for number in range(10):
        driver.put("/docs/a", b"%d" % number, parents=True)

    def history():
        return [
            driver.read("/docs/a", one.at)
            for one in driver.reader.run_query(list_path_history, "/docs/a", limit=99).entries
        ]

    must(driver, SetHistoryPolicy("/docs", HistoryPolicy()))
    prune(driver)
    assert history() == [b"%d" % number for number in reversed(range(10))]
    must(driver, SetHistoryPolicy("/docs", HistoryPolicy(age_s=10 * 86_400, versions=2)))
    prune(driver)
    assert history() == [b"9", b"8", b"7"]
    driver.put("/docs/a", b"new")
    assert history() == [b"new", b"9", b"8"]
    prune(driver, 7 * DAY_MS)
    assert history() == [b"new", b"9"]
    must(driver, SetHistoryPolicy("/docs", None))
    prune(driver)
    assert history() == [b"new"]


def test_nearest_policy_applies(driver):
    must(driver, MakeDirectory("/b/cache"))
    must(driver, SetHistoryPolicy("/b/cache", HistoryPolicy(versions=0)))
    for path in ("/b/cache/a", "/b/cached"):
        write_versions(driver, path, 3)
    assert (driver.reader.run_query(read_kept_usage, "/b/cache"), driver.reader.run_query(read_kept_usage, "/b")) == (
        (0, 0),
        (2, 4),
    )


def test_suspended_versioning_replaces_only_the_null_version(driver):
    written = write_versions(driver, "/b/a", 2)
    must(driver, versioning("Suspended"))
    write_versions(driver, "/b/a", 3)
    must(driver, Remove("/b/a"))
    driver.put("/b/a", b"last")
    must(driver, versioning("Enabled"))
    newest = driver.put("/b/a").stat.version_id
    prune(driver)
    assert listed_ids(driver, "/b/a") == [newest, "null", *reversed(written)]
    assert read_version(driver, "/b/a", "null") == b"last"


def test_old_file_that_is_moved_in_destroys_no_null_version(driver):
    driver.put("/c/a", b"first", parents=True)
    driver.put("/old", b"moved")
    versioned_bucket(driver, "/c")
    must(driver, Rename("/old", "/c/a", replace=True))
    prune(driver)
    assert [*read_all(driver, "/c/a", listed_ids(driver, "/c/a")).values()] == [b"moved", b"first"]


def test_deleted_bucket_frees_its_versions_unless_it_is_restored(driver):
    written = write_versions(driver, "/b/a", 10)
    prune(driver)
    must(driver, Remove("/b", recursive=True))
    prune(driver, DAY_MS // 2)
    must(driver, Undelete("/b"))
    prune(driver)
    assert read_all(driver, "/b/a", written) == written
    must(driver, Remove("/b", recursive=True))
    prune(driver)
    assert (driver.reader.run_query(read_kept_usage, "/"), driver.reader.run_query(list_history_policies_in, "/")) == (
        (0, 0),
        [],
    )
    assert driver.reader._db.execute("SELECT * FROM content").fetchall() == []


def test_renamed_bucket_loses_no_version(driver):
    written = write_versions(driver, "/b/a", 5)
    must(driver, Rename("/b", "/c"))
    assert driver.reader.run_query(find_history_policy, "/c").policy == HistoryPolicy()
    prune(driver)
    must(driver, Rename("/c", "/b"))
    assert read_all(driver, "/b/a", written) == written
    assert [one.path for one in driver.reader.run_query(list_history_policies_in, "/")] == ["/b"]


def test_quota_counts_kept_versions_and_never_prevents_a_deletion(driver):
    must(driver, SetQuota("/b", bytes=10))
    large = driver.put("/b/a", b"1234567").stat.version_id
    small = driver.put("/b/a", b"12").stat.version_id
    for command in (CommitFile("/b/a", 2, b"34"), Append("/b/a", 1, b"3")):
        assert "Kept versions count too" in driver.assert_rejected(command, Code.QUOTA_EXCEEDED).detail
    must(driver, SetQuota("/b", bytes=1))
    marker = must(driver, Remove("/b/a")).marker_id
    quota = driver.reader.run_query(load_quota, "/b")
    assert (quota.bytes, quota.kept_files, quota.kept_bytes) == (0, 2, 9)
    for version_id in (marker, small, large):
        must(driver, Forget("/b/a", [], version_ids=[version_id]))
    assert driver.put("/b/a", b"1").code is Code.CREATED


@pytest.mark.parametrize("order", [list, reversed], ids=["oldest first", "newest first"])
def test_long_history_is_deleted_version_by_version(driver, order):
    written = write_versions(driver, "/b/a", 30)
    for version_id in order(list(written)):
        done = must(driver, Forget("/b/a", [], version_ids=[version_id]))
        assert [one.version_id for one in done.operations] == [version_id]
        del written[version_id]
        assert listed_ids(driver, "/b/a") == list(reversed(written))
    assert driver.reader.run_query(stat_path, "/b/a") is None


def test_old_version_can_be_tagged_without_changing_other_paths(driver):
    old = driver.put("/b/a", b"1").stat.version_id
    must(driver, Rename("/b/a", "/b/moved"))
    must(driver, TagVersion("/b/a", old, "k=v"))
    driver.assert_rejected(TagVersion("/b/moved", old, "k=v"), Code.PRECONDITION_FAILED)
    prune(driver)
    assert driver.reader.run_query(find_version_by_id, "/b/a", old).stat.metadata == {"s3:tags": "k=v"}
    assert driver.stat("/b/moved").metadata == {}


def test_rules_delete_kept_versions_that_the_history_has_lost(driver):
    written = write_versions(driver, "/b/d/a", 30)
    write_versions(driver, "/b/d/gone", 2)
    must(driver, Remove("/b/d/gone"))
    rules = [
        LifecycleRule("a", prefix="d/a", noncurrent_s=3 * 86_400, noncurrent_keep=20),
        LifecycleRule("gone", prefix="d/gone", noncurrent_s=3 * 86_400, expire_delete_markers=True),
    ]
    driver.assert_rejected(SetLifecycle("/", rules), Code.INVALID)
    must(driver, SetLifecycle("/b", rules))
    run_rules(driver, 2 * DAY_MS)
    prune(driver, 0)
    assert driver.reader.run_query(read_kept_usage, "/b")[0] == 31
    run_rules(driver, 2 * DAY_MS)
    assert listed_ids(driver, "/b/d/a") == list(reversed(written))[:21]
    assert listed_ids(driver, "/b/d/gone") == []


def test_deletions_by_a_rule_have_the_author_of_that_rule(driver):
    rules = []
    for name in ("first", "second"):
        driver.put(f"/b/{name}")
        rules.append(LifecycleRule(name, prefix=name, expire_s=1))
        driver.apply_entry(encode(Envelope(SetLifecycle("/b", rules), driver.now_ms, author=Author("root", name))))
    before = driver.machine.revision
    run_rules(driver, 3_600_000)
    (event,) = driver.reader.run_query(list_events, before)
    assert [(one.path, one.author.name) for one in event.changes] == [("/b/first", "first"), ("/b/second", "second")]
    authors = driver.reader.run_query(load_authors, [before + 1, before + 2])
    assert {revision - before: author.name for revision, author in authors.items()} == {1: "first", 2: "second"}


def test_deleted_id_is_absent_from_a_long_history_only_if_every_version_is_kept(driver):
    oldest, second, *_ = write_versions(driver, "/b/busy", 30)
    must(driver, Forget("/b/busy", [], version_ids=[oldest]))
    assert read_version(driver, "/b/busy", oldest) is None
    assert must(driver, Forget("/b/busy", [], version_ids=[oldest])).operations == []

    must(driver, SetHistoryPolicy("/b", None))
    write_versions(driver, "/b/other", 30)
    driver.assert_rejected(Forget("/b/other", [], version_ids=[second]), Code.INVALID)


@pytest.mark.parametrize("undeletions", [1, 2, 3])
def test_undeleted_version_outlasts_its_lock(driver, undeletions):
    must(driver, ConfigureObjectLock("/b", None))
    written = driver.put("/b/f", b"locked").stat
    must(driver, SetLegalHold("/b/f", None, True))
    for _ in range(undeletions):
        must(driver, Forget("/b/f", [], version_ids=[must(driver, Remove("/b/f")).marker_id]))
    must(driver, Remove("/b/f"))
    must(driver, SetLegalHold("/b/f", written.revision, False))
    driver.put("/b/other", b"")
    prune(driver)
    assert read_version(driver, "/b/f", written.version_id) == b"locked"


def test_writes_of_a_transaction_share_the_deletion_of_excess_versions(driver):
    files = [f"/b/z{number}" for number in range(4)]
    for path in ["/b/a", *files]:
        write_versions(driver, path, 12)
    must(driver, SetHistoryPolicy("/b", HistoryPolicy(versions=1)))
    before, _ = driver.reader.run_query(read_kept_usage, "/b")
    must(driver, Transaction([], [CommitFile(path, 1, b"x") for path in files]))
    assert driver.reader.run_query(read_kept_usage, "/b")[0] == before + len(files) - 8
    prune(driver)
    assert driver.reader.run_query(read_kept_usage, "/b")[0] == 5
