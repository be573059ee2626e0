"""The commands for S3 keys: implicit directories, a result for each key, and the same history as their steps."""

from functools import partial
from pathlib import Path

import pytest

from raftfs.common.buckets import BucketConfiguration
from raftfs.server.state import StateMachine
from raftfs.server.state import commands as c
from raftfs.server.state.commands import Code, DeleteKeys, KeyDeletion
from raftfs.server.state.lifecycle_records import LifecycleRule
from raftfs.server.state.object_lock_records import ObjectLock, Retention
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.history import list_events, list_path_history
from raftfs.server.state.standby_markers import StandbyMarker, StandbyMarkerChange
from tests.server.state.driver import Driver, open_test_machine
from tests.server.state.table_dump import dump_rows

VERSIONING = c.ConfigureBucket("/b", ["versioning"], BucketConfiguration(versioning="Enabled"))


def put(path: str, **options) -> c.CommitFile:
    return c.CommitFile(path, 1, b"x", as_key=True, **options)


def fill(driver: Driver, *commands: c.Command) -> None:
    for command in (c.MakeDirectory("/b", exist_ok=True), *commands):
        assert driver.do(command).code < Code.NOT_FOUND


def delete(driver: Driver, *keys: KeyDeletion, **options) -> list[Code]:
    return [one.code for one in driver.do(DeleteKeys(list(keys), **options)).operations]


def standby_for(path: str, *, is_hidden: bool = False) -> c.Transaction:
    return c.Transaction([], [], StandbyMarkerChange(0, StandbyMarker("source", [path], 1), is_hidden))


@pytest.mark.parametrize("path", ["/missing/d/k", "/file/k"])
def test_no_command_creates_a_bucket(driver: Driver, path: str) -> None:
    driver.put("/file")
    driver.assert_rejected(put(path, parents=True), Code.BUCKET_NOT_FOUND)
    driver.assert_rejected(c.PutDirectoryKey(path, {}), Code.BUCKET_NOT_FOUND)
    driver.assert_rejected(put("/top"), Code.INVALID)
    assert delete(driver, KeyDeletion(path), KeyDeletion("/file")) == [Code.BUCKET_NOT_FOUND, Code.INVALID]


def test_deletion_leaves_the_same_rows_as_its_steps(tmp_path: Path) -> None:
    """Watches, mounts, notifications, undo, backups and replicators read only these tables, never the log."""
    tables = []
    for name in ("command", "steps"):
        with Driver(tmp_path / name) as driver:
            fill(driver, VERSIONING, put("/b/d/e/k"), put("/b/v/k"), c.PutDirectoryKey("/b/key", {"a": "b"}))
            version_id = driver.stat("/b/v/k").version_id
            steps = [
                c.Remove("/b/d/e/k"),
                c.Remove("/b/d/e"),
                c.Remove("/b/d"),
                c.Transaction([], [c.CommitFile("/b/m/k", 0, b"", parents=True), c.Remove("/b/m/k")]),
                c.Remove("/b/m"),
                c.Forget("/b/v/k", [], version_ids=[version_id]),
                c.Remove("/b/v"),
                c.Remove("/b/key"),
            ]
            keys = [KeyDeletion("/b/d/e/k"), KeyDeletion("/b/m/k"), KeyDeletion("/b/v/k", version_id=version_id)]
            commands = steps if name == "steps" else [DeleteKeys([*keys, KeyDeletion("/b/key", is_directory=True)])]
            driver.apply_entry(*(c.encode(c.Envelope(one, 5000, author=c.Author("root", "r"))) for one in commands))
            assert driver.list_paths("/") == ["/b"]
        tables.append([(table, row) for table, row in dump_rows(tmp_path / name) if table != "meta"])  # the state hash
    assert tables[0] == tables[1]


@pytest.mark.parametrize(
    "reason",
    [
        c.SetMetadata("/b/d", {"mode": "700"}),
        c.SetPublic("/b/d", True),
        c.MakeDirectory("/b/d/other"),
        c.SetQuota("/b/d", 5),
        c.SetLifecycle("/b/d", [LifecycleRule("r", expire_s=100)]),
        c.SetHistoryPolicy("/b/d", c.HistoryPolicy()),
        c.ConfigureObjectLock("/b/d"),
        c.ShareCreate("link", "/b/d", bytes(32)),
        c.ShareCreate("public", "/b/d"),
        standby_for("/b/d/replicated"),
    ],
    ids=lambda command: type(command).__name__,
)
def test_directory_with_a_purpose_of_its_own_stays(driver: Driver, reason: c.Command) -> None:
    fill(driver, put("/b/d/e/k"), reason)
    assert delete(driver, KeyDeletion("/b/d/e/k")) == [Code.OK]
    assert driver.stat("/b/d")
    assert driver.reader.run_query(stat_path, "/b/d/e") is None


def test_standby_rejects_keys_of_its_source(driver: Driver) -> None:
    fill(driver, put("/b/own"), put("/b/d/k"), standby_for("/b/d"))
    driver.assert_rejected(DeleteKeys([KeyDeletion("/b/own"), KeyDeletion("/b/d/k")]), Code.READ_ONLY)


def test_standby_deletes_nothing_while_it_hides_a_change(driver: Driver) -> None:
    fill(driver, put("/b/own/k"), standby_for("/b/d", is_hidden=True))
    driver.assert_rejected(DeleteKeys([KeyDeletion("/b/own/k")]), Code.CATCHING_UP)


@pytest.mark.parametrize("successor", [c.MakeDirectory("/b/d"), put("/b/d/e")], ids=["missing", "file"])
def test_versions_whose_directory_is_gone_are_deleted_without_changing_the_tree(
    driver: Driver, successor: c.Command
) -> None:
    path = "/b/d/e/k"
    fill(driver, VERSIONING)
    older, newer = (driver.do(put(path)).stat.version_id for _ in range(2))
    (marker,) = driver.do(DeleteKeys([KeyDeletion(path)])).operations
    fill(driver, successor)
    before = driver.observable_state()
    for ids in ([older], [marker.version_id, newer]):
        done = driver.do(DeleteKeys([KeyDeletion(path, version_id=one) for one in ids])).operations
        assert [(one.code, one.version_id) for one in done] == [(Code.OK, one) for one in ids]
        assert driver.observable_state() == before


def test_deleting_a_marker_restores_the_key_with_its_directories(driver: Driver) -> None:
    fill(driver, VERSIONING, put("/b/d/e/k"))
    (marker,) = driver.do(DeleteKeys([KeyDeletion("/b/d/e/k")])).operations
    assert delete(driver, KeyDeletion("/b/d/e/k", version_id=marker.version_id)) == [Code.OK]
    assert driver.read("/b/d/e/k") == b"x"


def test_key_and_directory_key_do_not_delete_each_other(driver: Driver) -> None:
    fill(driver, VERSIONING, put("/b/file"), c.PutDirectoryKey("/b/d", {"a": "b"}))
    before = driver.observable_state()
    keys = [KeyDeletion("/b/d"), KeyDeletion("/b/d", True, "1"), KeyDeletion("/b/file/k")]
    assert delete(driver, *keys, KeyDeletion("/b/file", True, recursive=True)) == [Code.OK] * 4
    assert driver.observable_state() == before


def test_missing_key_gets_a_marker_despite_a_full_quota(driver: Driver) -> None:
    fill(driver, VERSIONING, c.SetQuota("/b", files=0))
    (done,) = driver.do(DeleteKeys([KeyDeletion("/b/d/k")])).operations
    assert [one.version_id for one in driver.reader.run_query(list_path_history, "/b/d/k", limit=9).removals] == [
        done.version_id
    ]
    driver.assert_rejected(put("/b/k"), Code.QUOTA_EXCEEDED)


def test_only_an_administrator_lifts_a_quota(driver: Driver) -> None:
    fill(driver, c.PutDirectoryKey("/b/d", {"a": "b"}, public=True), c.SetQuota("/b/d", 5))
    key = KeyDeletion("/b/d", is_directory=True)
    assert delete(driver, key, key) == [Code.OK, Code.FORBIDDEN]
    assert (driver.stat("/b/d").metadata, driver.stat("/b/d").is_public) == ({}, False)
    assert delete(driver, KeyDeletion("/b/d", True, may_lift_quota=True)) == [Code.OK]
    assert driver.list_paths("/b") == []


def test_conditions_are_decided_for_each_key(driver: Driver) -> None:
    fill(driver, VERSIONING, put("/b/k"), put("/b/l"))
    larger = c.ObjectCondition(size=2)
    expected = [
        (KeyDeletion("/b/k", condition=larger), Code.PRECONDITION_FAILED),
        (KeyDeletion("/b/k", False, driver.stat("/b/k").version_id, larger), Code.PRECONDITION_FAILED),
        (KeyDeletion("/b/k", False, "unknown", larger), Code.NOT_FOUND),
        (KeyDeletion("/b/k", if_unversioned=True), Code.CATCHING_UP),
        (KeyDeletion("/b/missing", condition=larger), Code.OK),
        (KeyDeletion("/b/missing", condition=c.ObjectCondition(etags=["*"])), Code.NOT_FOUND),
        (KeyDeletion("/b/l", condition=c.ObjectCondition(size=1)), Code.OK),
    ]
    assert delete(driver, *(key for key, _ in expected)) == [code for _, code in expected]
    assert driver.list_paths("/b") == ["/b/k"]


def test_locked_version_fails_alone_and_no_other_becomes_current(driver: Driver) -> None:
    fill(driver, c.ConfigureObjectLock("/b"))
    locks = (ObjectLock(Retention("governance", 10**6)), None, None)
    keys = [KeyDeletion("/b/d/k", version_id=driver.do(put("/b/d/k", lock=one)).stat.version_id) for one in locks]
    before = driver.machine.revision
    assert delete(driver, *reversed(keys)) == [Code.OK, Code.OK, Code.OBJECT_LOCKED]
    assert [one.changes[0].version_id for one in driver.reader.run_query(list_events, before)] == [keys[0].version_id]
    assert delete(driver, keys[0], bypass_governance=True) == [Code.OK]
    assert driver.list_paths("/b") == []


def test_command_ends_between_two_keys_when_its_work_is_done(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(open_test_machine, searched_rows_max=30)) as driver:
        paths = [f"/b/{name}/k" for name in "xyz"]
        fill(driver, *map(put, paths))
        assert delete(driver, *map(KeyDeletion, paths)) == [Code.OK] * 2
        assert driver.list_paths("/b") == ["/b/z", "/b/z/k"]


def test_bucket_that_got_a_version_since_it_was_examined_is_not_deleted(driver: Driver) -> None:
    fill(driver, VERSIONING)
    commands = [
        put("/b/d/k"),
        DeleteKeys([KeyDeletion("/b/d/k")]),
        c.Remove("/b", unchanged_since=driver.machine.revision),
    ]
    assert driver.apply_entry(*(c.encode(c.Envelope(one, 5000)) for one in commands))[-1].code is Code.NOT_EMPTY
    driver.assert_rejected(commands[-1], Code.NOT_EMPTY)
    examined = driver.machine.revision
    driver.do(c.Rename("/b", "/c"))
    driver.assert_rejected(c.Remove("/c", unchanged_since=examined), Code.NOT_EMPTY)
    assert driver.do(c.Remove("/c", unchanged_since=driver.machine.revision)).code is Code.OK


@pytest.mark.parametrize("version", [8, 9])
@pytest.mark.parametrize("command", [c.PutDirectoryKey("/b/d", {}), DeleteKeys([KeyDeletion("/b/d", True)])])
def test_directory_keeps_its_mode_from_format_9_on(tmp_path: Path, version: int, command: c.Command) -> None:
    with Driver(tmp_path / "state", partial(StateMachine, version=version)) as driver:
        fill(driver, put("/b/d/k"), c.SetMetadata("/b/d", {"mode": "040700"}), command)
        assert ("mode" in driver.stat("/b/d").metadata) == (version == 9)
