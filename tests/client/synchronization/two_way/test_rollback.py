"""After a rollback of the store, ``sync_both`` deletes and overwrites nothing."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from raftfs import Client, Progress, errors, limits
from tests.client.synchronization.two_way.conftest import Pair, numbered, read, write
from tests.client.synchronization.two_way.store import Store


def record_of(pair: Pair) -> Path:
    (path,) = (path for path in (pair.state / "syncs").iterdir() if not path.suffix)
    return path


def downgrade(pair: Pair) -> None:
    """Rewrite the sync record in the legacy format, which has two fields and no bookmark."""
    fields = msgspec.msgpack.decode(record_of(pair).read_bytes())
    record_of(pair).write_bytes(msgspec.msgpack.encode({name: fields[name] for name in ("files", "folders")}))


@pytest.mark.parametrize(("has_grown", "is_old"), [(False, False), (True, False), (False, True), (True, True)])
def test_lost_writes_are_restored(store: Store, pair: Pair, has_grown: bool, is_old: bool) -> None:
    pair.start({"plan": "draft", "other": "same"})
    store.back_up()
    pair.start({"plan": "a day of work", "new/contract": "signed"})
    if is_old:
        downgrade(pair)
    revision = pair.fs.revision()
    store.roll_back()
    if has_grown:
        store.grow_to(revision + 2)
    planned, done = pair.sync(dry_run=True), pair.sync()
    assert (done.diverged, done.removed_here, done.removed_there, done.trash) == (True, [], [], [])
    assert (planned.diverged, planned.sent, planned.size) == (True, done.sent, done.size)
    wanted = {"plan": "a day of work", "new/contract": "signed", "other": "same", done.renamed_there["plan"]: "draft"}
    assert read(pair.here) == pair.stored() == wanted

    (pair.here / done.renamed_there["plan"]).unlink()
    after = pair.sync()
    assert (after.diverged, after.removed_there) == (False, [done.renamed_there["plan"]])


@pytest.mark.parametrize(("is_old", "size"), [(False, 1), (True, 1), (True, limits.CHUNK_BYTES + 1)])
def test_a_revision_that_was_assigned_again(store: Store, pair: Pair, is_old: bool, size: int) -> None:
    pair.start({"plan": "draft"})
    store.back_up()
    pair.put("plan", "a" * size)
    pair.sync()
    revision = pair.fs.stat(f"{pair.top}/plan").revision
    if is_old:
        downgrade(pair)
    store.roll_back()
    pair.put("plan", "b" * size)
    assert pair.fs.stat(f"{pair.top}/plan").revision == revision
    assert pair.sync().diverged
    assert sorted(text[0] for text in read(pair.here).values()) == ["a", "b"]


def test_a_merge_that_was_interrupted_still_deletes_nothing(store: Store, pair: Pair) -> None:
    pair.start(numbered(3))
    store.back_up()
    pair.start({"lost": "only here"})
    store.roll_back()
    pair.put("new", "only there")

    def interrupt(_: Progress) -> None:
        raise InterruptedError

    with pytest.raises(InterruptedError):
        pair.sync(progress=interrupt)
    pair.remove("0")
    done = pair.sync()
    assert (done.diverged, done.removed_here) == (True, [])
    assert read(pair.here) == pair.stored() == numbered(3) | {"lost": "only here", "new": "only there"}


def test_an_old_record_still_propagates_changes(store: Store, pair: Pair) -> None:
    pair.start(numbered(6) | {"large": "x" * (limits.CHUNK_BYTES + 1)})
    downgrade(pair)
    pair.remove("0")
    pair.put("1", "changed there")
    pair.remove("large")
    (pair.here / "2").unlink()
    write(pair.here, {"3": "changed here"})
    done = pair.sync()
    assert (done.diverged, done.renamed, done.fetched, done.sent) == (False, {}, ["1"], ["3"])
    assert (done.removed_here, done.removed_there) == (["0", "large"], ["2"])


def test_an_election_is_not_a_rollback(store: Store, pair: Pair) -> None:
    pair.start(numbered(3))
    store.back_up()
    pair.start({"0": "the first write of a new timeline", "dir/new": "new"})
    pair.remove("0")
    pair.remove("dir")
    done = pair.sync()
    assert (done.diverged, done.removed_here) == (False, ["0", "dir", "dir/new"])


@pytest.mark.parametrize("has_grown", [False, True])
def test_a_rollback_that_loses_what_the_run_has_sent(store: Store, pair: Pair, has_grown: bool) -> None:
    pair.start({"plan": "draft"})
    store.back_up()
    write(pair.here, {"plan": "final", "new": "new"})
    waiting = [True]

    def roll_back_once_sent(now: Progress) -> None:
        if now.done_files == 2 and waiting and waiting.pop():
            revision = pair.fs.revision()
            store.roll_back()
            store.grow_to(revision + 1 if has_grown else 0)

    with Client(store.url, deadline_s=120) as other, pytest.raises(errors.Diverged, match="Run it again"):
        other.sync_both(pair.here, pair.top, progress=roll_back_once_sent)
    assert pair.sync().diverged
    assert sorted(read(pair.here).values()) == sorted(pair.stored().values()) == ["draft", "final", "new"]


def test_a_rollback_does_not_hide_an_unmounted_disk(store: Store, pair: Pair) -> None:
    pair.start(numbered(3))
    store.back_up()
    pair.start({"new": "new"})
    store.roll_back()
    pair.here.rename(pair.here.with_name("disk"))
    write(pair.here, {".DS_Store": ""})
    with pytest.raises(errors.InvalidRequest, match="not mounted"):
        pair.sync()


def test_a_new_store_with_the_same_cluster_id(pair: Pair, tmp_path: Path) -> None:
    pair.start(numbered(3))
    with Store(tmp_path / "second") as second:
        second.client.write(f"{pair.top}/0", b"of another store", parents=True)
        second.grow_to(min(pair.fs.revision() + 1, 200))
        assert second.client.sync_both(pair.here, pair.top).diverged
    assert sorted(read(pair.here).values()) == ["of another store", *numbered(3).values()]


def test_an_old_record_whose_history_is_gone_deletes_nothing(store: Store, pair: Pair) -> None:
    pair.start({"other": "same"})
    pair.start({"plan": "final"})
    downgrade(pair)
    pair.remove("plan")
    store.prune()
    done = pair.sync()
    assert (done.sent, done.diverged) == (["plan"], False)
