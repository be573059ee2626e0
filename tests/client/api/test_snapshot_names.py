"""``at`` takes the name of a snapshot, a time or a revision, as ``--at`` does."""

import time
from datetime import datetime, timedelta
from pathlib import Path

import pytest

from raftfs import AsyncClient, Client, errors
from raftfs.client.api.moments import find_revision_at


def test_methods_read_the_named_snapshot(blocking: Client, folder: str, tmp_path: Path) -> None:
    path = f"{folder}/a"
    at = "before-import"
    blocking.write(path, b"old", parents=True)
    snapshot = blocking.snapshots.create(at)
    try:
        blocking.remove(path)
        assert blocking.history.revision_at(at) == snapshot.revision
        assert blocking.read(path, at=at) == b"old"
        assert blocking.stat(path, at=at).size == 3
        assert [entry.path for entry in blocking.list(folder, at=at)] == [path]
        assert [entry.path for entry in blocking.glob(f"{folder}/*", at=at)] == [path]
        assert list(blocking.walk(folder, at=at)) == [(folder, [], ["a"])]
        with blocking.open(path, at=at) as file:
            assert file.read() == "old"
        blocking.get_tree(folder, tmp_path, at=at)
        assert (tmp_path / "a").read_bytes() == b"old"
        assert blocking.trash.restore(path, at=at).size == 3
    finally:
        blocking.snapshots.delete(at)
    with pytest.raises(errors.InvalidRequest, match="neither a time nor the name of a snapshot"):
        list(blocking.glob(f"{folder}/*", at=at))


@pytest.mark.parametrize("name", ["5", "20270106", "revision:5", "1d", "0.5y", "2 hours ago", "Now", "today", "14:30"])
def test_new_snapshot_is_not_named_like_a_number_or_a_relative_time(blocking: Client, name: str) -> None:
    with pytest.raises(errors.InvalidRequest, match="cannot be named"):
        blocking.snapshots.create(name)
    assert name not in [one.name for one in blocking.snapshots.list()]


@pytest.mark.parametrize("name", ["2001-01-06", "2001-W01", "2999-01-06"])
def test_snapshot_wins_over_the_date_that_it_is_named_after(blocking: Client, folder: str, name: str) -> None:
    blocking.write(folder, b"in the snapshot")
    blocking.snapshots.create(name)
    try:
        blocking.write(folder, b"later")
        assert blocking.read(folder, at=name) == b"in the snapshot"
    finally:
        blocking.snapshots.delete(name)


def test_at_takes_a_revision_of_the_store(blocking: Client, folder: str) -> None:
    blocking.write(folder, b"old")
    revision = blocking.revision()
    blocking.write(folder, b"new")
    assert blocking.read(folder, at=revision) == blocking.read(folder, at=f"revision:{revision}") == b"old"
    with pytest.raises(errors.InvalidRequest, match="not float"):
        blocking.read(folder, at=time.time())


async def test_now_includes_completed_writes_although_the_clock_is_slow(fs: AsyncClient, folder: str) -> None:
    written = await fs.write(folder, b"")
    slow_clock = datetime.now().astimezone() - timedelta(hours=1)
    assert await find_revision_at(fs, "now", None, now=slow_clock) >= written.revision
