"""The rules of object lock, one at a time."""

from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from raftfs import limits
from raftfs.errors import InvalidRequest, Pruned
from raftfs.server import state
from raftfs.server.state import DefaultRetention, ObjectLock, Retention
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.commands import (
    Append,
    Code,
    CommitChunk,
    CommitFile,
    ConfigureObjectLock,
    Copy,
    Forget,
    Grant,
    MakeDirectory,
    PatchFile,
    Prune,
    Remove,
    Rename,
    SetClock,
    SetLegalHold,
    SetMetadata,
    SetRetention,
    SetSettings,
    TokenCreate,
    Transaction,
    TruncateContent,
    Undelete,
    UploadBegin,
    UploadPlan,
    omit_unused_fields,
)
from raftfs.server.state.erasure.remnants import find_next_erasure_batch, find_unreachable_content_tails
from raftfs.server.state.queries.chunk_usage import find_chunk_uses
from raftfs.server.state.reads.access import read_tokens
from raftfs.server.state.reads.entries import read_object_lock, stat_path
from raftfs.server.state.reads.history import read_deleted_entries, read_locked_versions, read_recent_deletions
from raftfs.server.state.standby_markers import EntryTimestamps, StandbyMarker, StandbyMarkerChange
from raftfs.server.state.version_tables.locked_versions import load_object_lock_configurations
from tests.fault_injection.simulation.checks.tables import check_tables
from tests.server.state.driver import chunk
from tests.server.state.lifecycle_passes import run_pass, set_rule, wait
from tests.server.state.object_lock.locked_store import DAY_MS, HOUR_MS, LockedStore

HOLD = ObjectLock(legal_hold=True)


@pytest.fixture
def store(tmp_path: Path) -> Iterator[LockedStore]:
    with LockedStore(tmp_path / "state.db", copy_entries_max=40, prune_rows_max=20) as store:
        yield store
        check_tables(store.reader)


def create_token(store: LockedStore, role: str, prefix: str = "/b") -> int:
    name = f"t{len(store.reader.run_query(read_tokens))}"
    store.must(TokenCreate(name, [Grant(role, prefix)]))
    token = store.reader.run_query(find_token, name=name)
    assert token is not None
    return token.id


def lock_of(store: LockedStore, path: str, revision: int | None = None) -> ObjectLock | None:
    return store.reader.run_query(read_object_lock, store.stat(path, revision))


def governance(store: LockedStore, days: int = 1) -> ObjectLock:
    return ObjectLock(Retention("governance", store.now_ms + days * DAY_MS))


def test_pruned_versions_stay_listed_readable_and_restorable(store: LockedStore) -> None:
    first, second = (store.put("/b/d/f", data, parents=True).revision for data in (b"1", b"2"))
    store.put("/b/g", b"g")
    removed = store.must(Remove("/b/d", recursive=True)).revision
    store.must(Remove("/b/g"))
    store.prune()
    store.reopen()
    assert store.count_rows("version_past") == store.count_rows("dirent_past") == 0
    assert store.history("/b/d/f") == [("marker", removed), ("version", second), ("version", first)]
    assert store.key_versions() == [("/b/d/f", second), ("/b/d/f", first), ("/b/g", second + 1)]
    assert [one.stat.path for one in store.reader.run_query(read_deleted_entries, "/b", limit=9).entries] == ["/b/g"]
    assert [one.stat.path for one in store.reader.run_query(read_recent_deletions, "/", limit=9).entries] == [
        "/b/g",
        "/b/d/f",
    ]
    assert store.read("/b/d/f", first) == b"1"
    with pytest.raises(Pruned):
        store.reader.run_query(stat_path, "/b/d/f", removed)
    store.must(Undelete("/b/g"))
    store.must(Undelete("/b/d/f", first, "/restored"))
    store.must(Forget("/b/d/f", [removed]))
    assert [store.read(path) for path in ("/b/g", "/restored", "/b/d/f")] == [b"g", b"1", b"2"]
    assert store.history("/b/d/f") == [("version", second), ("version", first)]
    store.assert_rejected(Forget("/b/d/f", [second], bypass_governance=True), Code.OBJECT_LOCKED)


def test_ended_locks_release_their_space_in_bounded_steps(store: LockedStore) -> None:
    for number in range(50):
        store.must(CommitChunk(CommitFile("/b/f", 100), chunk(number)))
    store.must(Remove("/b/f"))
    store.wait(DAY_MS - 1000)
    assert store.count_rows("chunk") == 50
    assert [(use.kind, use.path) for use in store.reader.run_query(find_chunk_uses, {chunk(3).digest})] == [
        ("version", "/b/f")
    ]
    store.now_ms += 2000
    assert store.must(Prune()).pruned == 20
    store.prune()
    assert store.count_rows("chunk") == store.count_rows("locked_version") == 0


def test_only_an_administrator_bypasses_governance_or_removes_a_hold(store: LockedStore) -> None:
    writer, admin = create_token(store, "writer"), create_token(store, "admin")
    outsiders = (writer, create_token(store, "admin", "/b/f"))
    revision = store.put("/b/f", b"1", lock=governance(store)).revision
    store.must(SetLegalHold("/b/f", None, True), writer)
    store.must(Remove("/b/f"))
    store.prune()
    forget, release = Forget("/b/f", [revision], bypass_governance=True), SetLegalHold("/b/f", revision, False)
    store.assert_rejected(forget, Code.OBJECT_LOCKED)
    assert {store.do(release, token=token).code for token in outsiders} == {Code.FORBIDDEN}
    store.must(release, admin)
    store.assert_rejected(Forget("/b/f", [revision]), Code.OBJECT_LOCKED)
    assert {store.do(forget, token=token).code for token in outsiders} == {Code.OBJECT_LOCKED}
    assert [one.revision for one in store.must(forget, admin).operations] == [revision]
    assert store.history("/b/f") == []
    assert [one.revision for one in store.reader.run_query(find_next_erasure_batch)] == [revision]


@pytest.mark.parametrize("mode", ["governance", "compliance"])
def test_retention_can_only_be_extended(store: LockedStore, mode: state.object_lock_records.RetentionMode) -> None:
    until_ms = store.now_ms + 2 * DAY_MS
    store.put("/b/f", b"1", lock=ObjectLock(Retention(mode, until_ms - 1)))
    store.must(SetRetention("/b/f", None, Retention(mode, until_ms)))
    other = Retention("compliance" if mode == "governance" else "governance", until_ms)
    for weaker in (Retention(mode, until_ms - 1), None, other):
        store.must(SetRetention("/b/f", None, Retention(mode, until_ms)))
        store.assert_rejected(SetRetention("/b/f", None, weaker), Code.OBJECT_LOCKED)
        is_bypassed = store.do(SetRetention("/b/f", None, weaker, bypass_governance=True)).code is Code.OK
        assert is_bypassed == (mode == "governance")
        expected = weaker if is_bypassed else Retention(mode, until_ms)
        assert lock_of(store, "/b/f") == (expected and ObjectLock(expected))


def test_noncurrent_version_can_be_locked_later(store: LockedStore) -> None:
    store.must(ConfigureObjectLock("/b"))
    first, second = (store.put("/b/f", data).revision for data in (b"1", b"2"))
    store.must(SetLegalHold("/b/f", first, True))
    marker = store.must(Remove("/b/f")).revision
    store.wait(2 * DAY_MS)
    assert store.history("/b/f") == [("marker", marker), ("version", first)]
    assert [one.stat.revision for one in store.reader.run_query(read_deleted_entries, "/b", limit=9).entries] == [first]
    store.assert_rejected(SetLegalHold("/b/f", second, True), Code.NOT_FOUND)


def test_lock_that_cannot_be_applied_rejects_the_write(store: LockedStore) -> None:
    store.put("/b/f", b"1")
    for command in (
        CommitFile("/f", 0, b"", lock=HOLD),
        Append("/f", 0, b"", lock=HOLD),
        Copy("/b/f", "/f", lock=HOLD),
        CommitChunk(CommitFile("/f", 100, lock=HOLD), chunk(1)),
        PatchFile(CommitFile("/f", 1, lock=HOLD), []),
        UploadBegin("/f", 1000, "name", UploadPlan(1, "a/b", lock=HOLD)),
    ):
        assert state.min_format_for_command(command) == 5
        store.assert_rejected(command, Code.OBJECT_LOCK_NOT_ENABLED)
    store.assert_rejected(Append("/b/f", 0, b"", lock=HOLD), Code.INVALID)
    store.must(SetSettings({"retention_days_max": 5}))
    for days in (-1, 6):
        store.assert_rejected(CommitFile("/b/g", 0, b"", lock=governance(store, days)), Code.INVALID)
        store.assert_rejected(ConfigureObjectLock("/b", DefaultRetention("governance", days)), Code.INVALID)


def test_attribute_changes_keep_two_rows_and_other_metadata_is_fixed(store: LockedStore) -> None:
    written = store.put("/b/f", b"1", metadata={"key": "secret"}).revision
    for number in range(5):
        latest = store.must(SetMetadata("/b/f", {"s3:tags": str(number), "note": str(number)})).revision
    for change in (SetMetadata("/b/f", {"key": None}), SetMetadata("/b/f", {"s3:type": "a/b"})):
        store.assert_rejected(change, Code.OBJECT_LOCKED)
    store.assert_rejected(SetMetadata("/b/f", content_type="a/b"), Code.OBJECT_LOCKED)
    marker = store.must(Remove("/b/f")).revision
    store.prune()
    assert store.history("/b/f") == [("marker", marker), ("version", latest), ("version", written)]
    assert store.stat("/b/f", written).metadata == {"key": "secret"}


def test_version_stays_locked_at_the_path_from_which_it_was_renamed(store: LockedStore) -> None:
    revision = store.put("/b/f", b"1").revision
    store.must(Rename("/b/f", "/f"))
    assert "remains locked" in store.must(Forget("/f", [revision])).detail
    store.prune()
    assert store.read("/b/f", revision) == b"1"


def test_transaction_locks_only_what_remains_visible(store: LockedStore) -> None:
    store.must(Transaction([], [CommitFile("/b/marker", 0, b""), Remove("/b/marker")]))
    write = CommitFile("/b/tmp", 1, b"1", metadata={"key": "1"}, lock=HOLD)
    store.must(Transaction([], [write, SetMetadata("/b/tmp", {"key": "2"}), Rename("/b/tmp", "/b/f")]))
    ((found,), _) = store.reader.run_query(read_locked_versions, "/", limit=9)
    assert (found.stat.path, found.lock.legal_hold) == ("/b/f", True)
    enable = [MakeDirectory("/c"), ConfigureObjectLock("/c"), CommitFile("/c/f", 0, b"", lock=HOLD)]
    store.assert_rejected(Transaction([], [*enable, Remove("/missing")]), Code.NOT_FOUND)  # type: ignore[list-item]
    assert not store.machine.is_under_object_lock("/c/f")
    assert store.count_rows("locked_version") == 1


def test_locked_directory_stays_until_it_has_no_locked_versions(store: LockedStore) -> None:
    store.must(MakeDirectory("/top/locked", parents=True))
    store.must(ConfigureObjectLock("/top/locked"))
    before = store.put("/top/locked/f", lock=governance(store)).revision
    store.must(Remove("/top/locked/f"))
    store.must(MakeDirectory("/other"))
    for path in ("/top", "/top/locked"):
        for command in (
            Remove(path, recursive=True),
            Rename(path, "/moved"),
            Rename("/other", path, replace=True),
            Copy("/other", path, replace=True),
            Undelete(path, before, replace=True),
        ):
            store.assert_rejected(command, Code.OBJECT_LOCKED)
    store.assert_rejected(ConfigureObjectLock("/top"), Code.INVALID)
    store.must(SetRetention("/top/locked/f", before, None, bypass_governance=True))
    assert store.do(Remove("/top/locked"), token=create_token(store, "writer", "/")).code is Code.FORBIDDEN
    store.must(Remove("/top", recursive=True))
    assert [one.path for one in store.reader.run_query(load_object_lock_configurations)] == ["/b"]


def test_work_on_subtrees_is_bounded(store: LockedStore) -> None:
    for number in range(11):
        for directory in ("/out", "/gone", "/b/d"):
            store.put(f"{directory}/{number}", parents=True)
    store.must(Remove("/gone", recursive=True))
    for command in (
        Rename("/out", "/b/e"),
        Rename("/b/d", "/b/e"),
        Remove("/b/d", recursive=True),
        Undelete("/gone", target="/b/e"),
        Copy("/out", "/b/e"),
    ):
        assert "one by one" in store.assert_rejected(command, Code.INVALID).detail
    store.must(Rename("/out", "/elsewhere"))


def test_versioning_of_a_locked_bucket_stays_enabled(store: LockedStore) -> None:
    versioning = {"s3:versioning": "Enabled", "s3:versioned": "1"}
    assert store.stat("/b").metadata == versioning
    suspend = SetMetadata("/b", {"s3:versioning": "Suspended", "color": "red"})
    store.must(SetMetadata("/b", {"s3:versioned": "999"}))
    assert store.stat("/b").metadata == versioning
    marker = StandbyMarkerChange(0, StandbyMarker("source", ["/b"]), timestamps=[EntryTimestamps(1, 5, 7)])
    store.must(Transaction([], [suspend, CommitFile("/b/f", 0, b"")], marker))
    assert store.stat("/b").metadata == versioning | {"color": "red"}
    assert [one.stat for one in store.reader.run_query(read_locked_versions, "/b", limit=9)[0]] == [store.stat("/b/f")]


def test_lifecycle_rule_deletes_neither_locked_versions_nor_the_locked_directory(store: LockedStore) -> None:
    store.must(MakeDirectory("/logs/locked", parents=True))
    store.must(ConfigureObjectLock("/logs/locked"))
    store.must(SetSettings({"history_age_s": None}))
    set_rule(store, "/logs", expire_s=1, noncurrent_s=1)
    for lock in (None, HOLD):
        revision = store.put("/logs/locked/f", b"1", lock=lock).revision
        for _ in range(2):  # the first pass deletes the file, the second its version
            wait(store, 2 * DAY_MS / 1000)
            run_pass(store)
        assert store.list_paths("/logs") == ["/logs/locked"]
        assert (("version", revision) in store.history("/logs/locked/f")) == (lock is not None)


def test_erasure_leaves_the_bytes_of_a_locked_version(store: LockedStore) -> None:
    store.put("/f", b"1")
    store.must(Append("/f", 1, b"2"))
    locked = store.must(Copy("/f", "/b/f")).revision
    store.must(Remove("/b/f"))
    store.must(Forget("/f", [store.must(Append("/f", 1, b"3")).revision, locked - 1]))
    store.prune()
    batch = store.reader.run_query(find_next_erasure_batch)
    assert store.reader.run_query(find_unreachable_content_tails, batch) == {batch[0].content: 2}
    store.assert_rejected(TruncateContent(batch[0].content, 1), Code.OBJECT_LOCKED)
    store.must(TruncateContent(batch[0].content, 2))
    assert store.read("/b/f", locked) == b"12"


@pytest.mark.parametrize("is_reported", [True, False])
def test_clock_step_and_its_correction_leave_the_end_unchanged(store: LockedStore, is_reported: bool) -> None:
    store.put("/b/before")
    step_ms, error_ms = 3650 * DAY_MS, 0 if is_reported else HOUR_MS
    if is_reported:
        store.step_clock(step_ms)
    else:
        store.now_ms += step_ms
    store.prune()
    store.reopen()
    store.put("/b/during")
    store.now_ms -= step_ms
    store.must(SetClock(store.now_ms))
    store.step_clock(30 * DAY_MS)
    store.wait(DAY_MS - error_ms - 1000)
    assert store.count_rows("locked_version") == 2
    store.wait(error_ms + 2000)
    assert store.count_rows("locked_version") == 0


def test_date_requested_while_the_clock_was_ahead_is_honored(store: LockedStore) -> None:
    lock = governance(store, 2)
    store.step_clock(DAY_MS)
    store.put("/b/f", lock=lock)
    store.now_ms -= DAY_MS
    store.must(SetClock(store.now_ms))
    store.wait(2 * DAY_MS - 1000)
    assert lock_of(store, "/b/f") == lock


def test_listing_of_locked_versions_is_paged(store: LockedStore) -> None:
    written = [(path, store.put(path, parents=True).revision) for path in ("/b/d-", "/b/d/f", "/b/d/f", "/b/d0")]
    for top, expected in (("/", written), ("/b/d", written[1:3]), ("/b/d/f", written[1:3])):
        page, cursor = store.reader.run_query(read_locked_versions, top, limit=1)
        while cursor is not None:
            more, cursor = store.reader.run_query(read_locked_versions, top, limit=1, cursor=cursor)
            page += more
        assert [(one.stat.path, one.stat.revision) for one in page] == expected
    with pytest.raises(InvalidRequest):
        store.reader.run_query(read_locked_versions, "/b/d", limit=1, cursor="0/b/a")


def test_other_directories_need_no_query_for_object_lock(store: LockedStore) -> None:
    store.put("/b/f")
    statements: list[str] = []
    store.machine._db.set_trace_callback(statements.append)
    for command in (CommitFile("/bb/f", 0, b"", parents=True), CommitFile("/bb/g", 0, b""), Remove("/bb/g")):
        store.must(command)
    assert statements
    assert not [one for one in statements if "locked_version" in one or "lock_configuration" in one]


def test_write_without_a_lock_has_the_fingerprint_of_format_4() -> None:
    write = ["CommitFile", "/f", 0, None, None, "application/octet-stream", {}, None, False, False, []]
    encoded = msgspec.msgpack.encode(omit_unused_fields(Transaction([], [CommitFile("/f", 0)])))
    assert msgspec.msgpack.decode(encoded) == ["Transaction", [], [write], None]


def test_lock_requested_in_a_transaction_follows_the_move_of_its_directory(store: LockedStore) -> None:
    writes = [CommitFile("/b/tmp/held", 1, b"1", parents=True, lock=HOLD), CommitFile("/b/tmp/plain", 1, b"2")]
    store.assert_rejected(Transaction([], [*writes, Rename("/b/tmp", "/out")]), Code.OBJECT_LOCK_NOT_ENABLED)
    store.must(Transaction([], [*writes, Rename("/b/tmp", "/b/d")]))
    found = store.reader.run_query(read_locked_versions, "/", limit=9)[0]
    assert [(one.stat.path, one.lock.legal_hold) for one in found] == [("/b/d/held", True), ("/b/d/plain", False)]


def test_no_version_is_locked_at_a_path_that_no_command_can_name(tmp_path: Path) -> None:
    deep = "/".join(["x" * 200] * (limits.PATH_BYTES_MAX // 201))
    longer = "/b/" + "y" * 250
    with LockedStore(tmp_path / "state.db") as store:
        revision = store.must(CommitFile(f"/b/d/{deep}", 1, b"1", parents=True)).revision
        store.assert_rejected(Rename("/b/d", longer), Code.INVALID)
        store.assert_rejected(Undelete("/b/d", revision, longer), Code.INVALID)
        store.must(Undelete("/b/d", revision, "/b/e"))


def test_cost_of_a_rename_does_not_grow_with_the_number_of_earlier_names(store: LockedStore) -> None:
    store.put("/b/0")
    steps = [0] * 100

    def count_step() -> None:
        steps[number] += 1

    for number in range(len(steps)):
        store.machine._db.set_progress_handler(count_step, 10)
        store.must(Rename(f"/b/{number}", f"/b/{number + 1}"))
        store.do(SetLegalHold(f"/b/{number + 1}", None, legal_hold=True))
    assert steps[-1] < 1.2 * steps[5]
