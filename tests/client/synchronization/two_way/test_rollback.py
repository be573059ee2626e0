"""After a rollback of the store, ``sync_both`` deletes and overwrites nothing."""

from pathlib import Path

import msgspec
import pytest

from raftfs import Client, Progress, errors, limits
from tests.client.synchronization.two_way.conftest import SyncPair, numbered_files, read, write
from tests.client.synchronization.two_way.store import RestorableStore


def record_path(pair: SyncPair) -> Path:
    (path,) = (path for path in (pair.state / "syncs").iterdir() if not path.suffix)
    return path


def downgrade_record(pair: SyncPair) -> None:
    """Rewrite the sync record in the legacy format, which has two fields and no bookmark."""
    fields = msgspec.msgpack.decode(record_path(pair).read_bytes())
    record_path(pair).write_bytes(msgspec.msgpack.encode({name: fields[name] for name in ("files", "folders")}))


@pytest.mark.sample(1)
@pytest.mark.parametrize(("has_grown", "is_old"), [(False, False), (True, False), (False, True), (True, True)])
def test_writes_lost_in_a_rollback_are_uploaded_again(
    store: RestorableStore, pair: SyncPair, has_grown: bool, is_old: bool
) -> None:
    pair.write_and_sync({"plan": "draft", "other": "same"})
    store.back_up()
    pair.write_and_sync({"plan": "a day of work", "new/contract": "signed"})
    if is_old:
        downgrade_record(pair)
    revision = pair.fs.revision()
    store.roll_back()
    if has_grown:
        store.advance_to_revision(revision + 2)
    planned, done = pair.sync(dry_run=True), pair.sync()
    assert (done.diverged, done.removed_here, done.removed_there, done.trash) == (True, [], [], [])
    assert (planned.diverged, planned.sent, planned.size) == (True, done.sent, done.size)
    expected = {"plan": "a day of work", "new/contract": "signed", "other": "same", done.renamed_there["plan"]: "draft"}
    assert read(pair.here) == pair.read_remote() == expected

    (pair.here / done.renamed_there["plan"]).unlink()
    after = pair.sync()
    assert (after.diverged, after.removed_there) == (False, [done.renamed_there["plan"]])


@pytest.mark.sample(1)
@pytest.mark.parametrize(("is_old", "size"), [(False, 1), (True, 1), (True, limits.CHUNK_BYTES + 1)])
def test_rollback_is_detected_when_a_revision_is_reused_for_other_content(
    store: RestorableStore, pair: SyncPair, is_old: bool, size: int
) -> None:
    pair.write_and_sync({"plan": "draft"})
    store.back_up()
    pair.write_remote("plan", "a" * size)
    pair.sync()
    revision = pair.fs.stat(f"{pair.top}/plan").revision
    if is_old:
        downgrade_record(pair)
    store.roll_back()
    pair.write_remote("plan", "b" * size)
    assert pair.fs.stat(f"{pair.top}/plan").revision == revision
    assert pair.sync().diverged
    assert sorted(text[0] for text in read(pair.here).values()) == ["a", "b"]


def test_interrupted_merge_after_a_rollback_still_deletes_nothing(store: RestorableStore, pair: SyncPair) -> None:
    pair.write_and_sync(numbered_files(3))
    store.back_up()
    pair.write_and_sync({"lost": "only here"})
    store.roll_back()
    pair.write_remote("new", "only there")

    def interrupt(_: Progress) -> None:
        raise InterruptedError

    with pytest.raises(InterruptedError):
        pair.sync(progress=interrupt)
    pair.remove_remote("0")
    done = pair.sync()
    assert (done.diverged, done.removed_here) == (True, [])
    assert read(pair.here) == pair.read_remote() == numbered_files(3) | {"lost": "only here", "new": "only there"}


def test_legacy_record_still_propagates_changes(store: RestorableStore, pair: SyncPair) -> None:
    pair.write_and_sync(numbered_files(6) | {"large": "x" * (limits.CHUNK_BYTES + 1)})
    downgrade_record(pair)
    pair.remove_remote("0")
    pair.write_remote("1", "changed there")
    pair.remove_remote("large")
    (pair.here / "2").unlink()
    write(pair.here, {"3": "changed here"})
    done = pair.sync()
    assert (done.diverged, done.renamed, done.fetched, done.sent) == (False, {}, ["1"], ["3"])
    assert (done.removed_here, done.removed_there) == (["0", "large"], ["2"])


def test_renamed_file_is_not_mistaken_for_a_rollback(store: RestorableStore, pair: SyncPair) -> None:
    pair.write_and_sync({"other": "same"})
    pair.write_and_sync({"draft": "text"})
    (pair.here / "draft").rename(pair.here / "final")
    pair.sync()
    downgrade_record(pair)
    pair.write_remote("final", "changed there")
    done = pair.sync()
    assert (done.diverged, done.renamed, done.fetched) == (False, {}, ["final"])


def test_leader_election_is_not_mistaken_for_a_rollback(store: RestorableStore, pair: SyncPair) -> None:
    pair.write_and_sync(numbered_files(3))
    store.back_up()
    pair.write_and_sync({"0": "the first write of a new timeline", "dir/new": "new"})
    pair.remove_remote("0")
    pair.remove_remote("dir")
    done = pair.sync()
    assert (done.diverged, done.removed_here) == (False, ["0", "dir", "dir/new"])


@pytest.mark.sample(1)
@pytest.mark.parametrize("has_grown", [False, True])
def test_rollback_during_a_run_is_detected_and_loses_no_uploads(
    store: RestorableStore, pair: SyncPair, has_grown: bool
) -> None:
    pair.write_and_sync({"plan": "draft"})
    store.back_up()
    write(pair.here, {"plan": "final", "new": "new"})
    waiting = [True]

    def roll_back_once_sent(now: Progress) -> None:
        if now.done_files == 2 and waiting and waiting.pop():
            revision = pair.fs.revision()
            store.roll_back()
            store.advance_to_revision(revision + 1 if has_grown else 0)

    with Client(store.url, deadline_s=120) as other, pytest.raises(errors.Diverged, match="Run it again"):
        other.sync.both(pair.here, pair.top, progress=roll_back_once_sent)
    assert pair.sync().diverged
    assert sorted(read(pair.here).values()) == sorted(pair.read_remote().values()) == ["draft", "final", "new"]


def test_unmounted_disk_is_still_detected_after_a_rollback(store: RestorableStore, pair: SyncPair) -> None:
    pair.write_and_sync(numbered_files(3))
    store.back_up()
    pair.write_and_sync({"new": "new"})
    store.roll_back()
    pair.here.rename(pair.here.with_name("disk"))
    write(pair.here, {".DS_Store": ""})
    with pytest.raises(errors.InvalidRequest, match="not mounted"):
        pair.sync()


def test_new_store_with_the_same_cluster_id_is_treated_as_diverged(pair: SyncPair, tmp_path: Path) -> None:
    pair.write_and_sync(numbered_files(3))
    with RestorableStore(tmp_path / "second") as second:
        second.client.write(f"{pair.top}/0", b"of another store", parents=True)
        second.advance_to_revision(min(pair.fs.revision() + 1, 200))
        assert second.client.sync.both(pair.here, pair.top).diverged
    assert sorted(read(pair.here).values()) == ["of another store", *numbered_files(3).values()]


def test_legacy_record_with_pruned_history_deletes_nothing(store: RestorableStore, pair: SyncPair) -> None:
    pair.write_and_sync({"other": "same"})
    pair.write_and_sync({"plan": "final"})
    downgrade_record(pair)
    pair.remove_remote("plan")
    store.prune()
    done = pair.sync()
    assert (done.sent, done.diverged) == (["plan"], False)
