"""Pruning stops within a revision, and misses none of its rows when other commands come between the steps."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from raftfs.server.state.chunks.uploads import load_upload
from raftfs.server.state.commands import (
    Forget,
    Prune,
    Remove,
    SetSettings,
    SnapshotCreate,
    SnapshotDelete,
    Undelete,
    UploadAbort,
    UploadBegin,
    UploadChunk,
    UploadExpire,
)
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.version_tables.pruning_cursors import load_cursors
from tests.fault_injection.simulation.checks.tables import check_tables
from tests.server.state.driver import Driver, chunk, open_test_machine
from tests.server.state.versioning.support import DAY_MS, must, prune, versioned_bucket

STEP_ROWS = 5
FILES = 40


@pytest.fixture
def driver(tmp_path: Path) -> Iterator[Driver]:
    with Driver(tmp_path / "state.db", partial(open_test_machine, prune_rows_max=STEP_ROWS)) as one:
        yield one


def count(driver: Driver, table: str) -> int:
    return driver.reader._db.execute(f"SELECT count(*) FROM {table}").fetchone()[0]


def delete_tree_in_snapshots(driver: Driver, *snapshots: str) -> int:
    """Leave a deleted tree whose rows all end at one revision. Return the revision of the snapshots."""
    for number in range(FILES):
        driver.put(f"/tree/{number:02}", b"x", parents=True)
    for name in snapshots:
        must(driver, SnapshotCreate(name))
    revision = must(driver, Remove("/tree", recursive=True)).revision - 1
    prune(driver, 40 * DAY_MS)
    assert count(driver, "version_past") == FILES + 1
    return revision


def test_tree_of_a_deleted_snapshot_is_pruned_in_steps(driver: Driver) -> None:
    delete_tree_in_snapshots(driver, "monthly")
    must(driver, SnapshotDelete("monthly"))
    remaining = 2 * (FILES + 1)
    while remaining:
        must(driver, Prune())
        driver.reopen()
        remaining = max(0, remaining - STEP_ROWS)
        assert count(driver, "version_past") + count(driver, "dirent_past") == remaining
    assert count(driver, "content") == 0
    check_tables(driver.reader)


@pytest.mark.parametrize("steps", [2, 12], ids=["among the names", "among the versions"])
def test_deleting_a_snapshot_restarts_the_revision(driver: Driver, steps: int) -> None:
    revision = delete_tree_in_snapshots(driver, "first", "second")
    must(driver, SnapshotDelete("first"))
    for _ in range(steps):
        must(driver, Prune())
    assert driver.reader.run_query(load_cursors)[0].row is not None
    assert [driver.read(path, revision) for path in driver.list_paths("/tree", revision=revision)] == [b"x"] * FILES
    must(driver, SnapshotDelete("second"))
    prune(driver)
    assert [count(driver, table) for table in ("version_past", "dirent_past", "content")] == [0, 0, 0]


def test_version_forgotten_behind_the_cursor_is_deleted(driver: Driver) -> None:
    """Otherwise it would stay until its retention ends, and so would delay its erasure."""
    written = [driver.put(f"/tree/{number:02}", b"x", parents=True).revision for number in range(FILES)]
    removed = must(driver, Remove("/tree", recursive=True)).revision
    for number in range(1, FILES):  # their rows now end with the tree
        must(driver, Forget(f"/tree/{number:02}", [written[number]]))
    driver.now_ms += 3_600_000
    while count(driver, "version_past") > FILES // 2:
        must(driver, Prune())
    assert driver.reader.run_query(load_cursors)[1].revision == removed - 1
    must(driver, Forget("/tree/00", [written[0]]))
    prune(driver, 0)
    assert [count(driver, table) for table in ("version_past", "content")] == [0, 0]
    must(driver, Undelete("/tree"))
    assert driver.list_paths("/tree") == []


def test_indexes_of_unreadable_revisions_are_pruned_in_steps(driver: Driver) -> None:
    must(driver, SetSettings({"history_versions": 0}))
    for _ in range(FILES):
        driver.put("/f")
        must(driver, Remove("/f"))
        prune(driver, 600_000)  # leaves one past name for all of them
    assert (count(driver, "dirent_past"), count(driver, "removal"), count(driver, "minute")) == (1, FILES, FILES)
    driver.now_ms += 40 * DAY_MS
    must(driver, Prune())
    assert (count(driver, "removal"), count(driver, "minute")) == (FILES - STEP_ROWS, FILES - STEP_ROWS)
    prune(driver)
    assert (count(driver, "removal"), count(driver, "minute")) == (0, 1)


@pytest.mark.parametrize("expires", [False, True], ids=["aborted", "expired"])
def test_chunks_of_a_large_upload_are_released_in_steps(driver: Driver, expires: bool) -> None:
    upload = must(driver, UploadBegin("/f", DAY_MS)).upload.id
    for number in range(FILES):
        must(driver, UploadChunk(upload, 100 * number, chunk(number)))
    driver.now_ms += 2 * DAY_MS
    must(driver, UploadExpire() if expires else UploadAbort(upload))
    assert (driver.reader.run_query(load_upload, upload), count(driver, "chunk")) == (None, FILES - STEP_ROWS)
    check_tables(driver.reader)
    prune(driver)
    assert count(driver, "chunk") == 0


def test_previous_version_returns_behind_many_forgotten_files(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(open_test_machine, undelete_rows_max=STEP_ROWS)) as driver:
        versioned_bucket(driver)
        for data in (b"older", b"previous"):
            driver.put("/b/f", data)
        marker = must(driver, Remove("/b/f")).marker_id
        for _ in range(FILES):
            must(driver, Forget("/b/f", [driver.put("/b/f", b"forgotten").revision]))
            assert driver.reader.run_query(stat_path, "/b/f") is None
        must(driver, Forget("/b/f", [], version_ids=[marker]))
        assert driver.read("/b/f") == b"previous"
        check_tables(driver.reader)
