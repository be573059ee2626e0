"""Tables that would otherwise grow for as long as a cluster runs. ``tests/system/aging`` looks for more of them."""

import sqlite3
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from raftfs.errors import Pruned
from raftfs.server.state.commands import (
    Append,
    Code,
    Copy,
    Expire,
    Forget,
    ImportShare,
    Prune,
    Remove,
    SetLifecycle,
    SetSettings,
    TruncateContent,
)
from raftfs.server.state.lifecycle.ages import Ages
from raftfs.server.state.lifecycle.table import lifecycle_version
from raftfs.server.state.lifecycle_records import LifecycleRule, PassTotals
from raftfs.server.state.reads.entries import open_version
from raftfs.server.state.tables.version_changes import read_version_changes
from tests.server.state.driver import Driver, open_test_machine

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS


def count_rows(driver: Driver, table: str) -> int:
    with closing(sqlite3.connect(f"{driver.path.as_uri()}?mode=ro", uri=True)) as db:
        return db.execute(f"SELECT count(*) FROM {table}").fetchone()[0]


def forget_a_version(driver: Driver, path: str) -> None:
    revision = driver.put(path, b"secret").revision
    driver.put(path)
    assert driver.do(Forget(path, [revision])).code is Code.OK


def test_the_mark_of_a_truncated_content_lasts_as_long_as_the_content(driver: Driver) -> None:
    driver.do(SetSettings({"history_age_s": 1}))
    driver.put("/notes", b"public")
    driver.do(Copy("/notes", "/copy"))
    leaked = driver.do(Append("/notes", 6, data=b"secret")).revision
    driver.put("/notes")
    driver.do(Forget("/notes", [leaked]))
    assert driver.do(TruncateContent(driver.reader.run_query(open_version, "/copy").content, 6)).code is Code.OK

    driver.now_ms += HOUR_MS
    driver.do(Prune())
    assert count_rows(driver, "content_truncated") == 1

    driver.do(Remove("/copy"))
    driver.now_ms += HOUR_MS
    driver.do(Prune())
    assert count_rows(driver, "content_truncated") == 0


def test_the_feed_of_version_changes_reaches_back_as_far_as_the_events(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(open_test_machine, events_min=1)) as driver:
        read = partial(driver.reader.run_query, read_version_changes)
        cursors = []
        for day in range(20):
            driver.now_ms += DAY_MS
            forget_a_version(driver, f"/{day}")
            cursors.append(read(None, driver.machine.revision, 9).cursor)
        assert count_rows(driver, "version_change") <= 10
        assert read(cursors[-7], driver.machine.revision, 9).paths == [f"/{day}" for day in range(14, 20)]
        with pytest.raises(Pruned):
            read(cursors[0], driver.machine.revision, 9)

        driver.now_ms += 100 * DAY_MS
        for name in "abcde":
            forget_a_version(driver, f"/{name}")
        assert read(cursors[-1], driver.machine.revision, 9).paths == ["/a", "/b", "/c", "/d", "/e"]


def test_dated_revisions_are_thinned_out_without_making_an_age_too_high(tmp_path: Path) -> None:
    rules = {"lifecycle_dated_revisions_max": 60, "events_max": 1}
    with Driver(tmp_path / "state.db", partial(open_test_machine, **rules)) as driver:
        driver.do(SetLifecycle("/", [LifecycleRule("r", expire_s=10**9)]))
        version = driver.reader.run_query(lifecycle_version, "/")
        written_ms = {}
        for _ in range(600):
            driver.now_ms += HOUR_MS
            revision = driver.put("/file").revision
            driver.do(Expire("/", version, totals=PassTotals()))
            written_ms[revision] = driver.now_ms
        driver.put("/file")

        assert count_rows(driver, "lifecycle_hour") == 60
        for revision, time_ms in written_ms.items():
            dated_ms = driver.reader.run_query(lambda db, at: Ages(db, driver.now_ms).time_of_revision(at), revision)
            assert 0 <= dated_ms - time_ms <= 0.12 * (driver.now_ms - time_ms)


def test_a_standby_deletes_expired_share_links_when_it_receives_a_new_one(driver: Driver) -> None:
    for day in range(10):
        driver.now_ms += DAY_MS
        digest = bytes([day]) * 32
        link = ImportShare(
            name=digest.hex()[:12],
            path="/",
            digest=digest,
            password=None,
            creator="",
            created_ms=driver.now_ms,
            expires_at_ms=driver.now_ms + 2 * DAY_MS + HOUR_MS,
            version=None,
            lists=True,
            policy=None,
            is_suspended=False,
            owner=None,
        )
        assert driver.do(link).code is Code.OK
    assert count_rows(driver, "share") == 3
