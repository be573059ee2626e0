"""Mapping times to revisions: exact while the events are retained, and to the minute for the rest of the history."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.errors import Pruned
from raftfs.server.state import StateMachine
from raftfs.server.state.commands import (
    Code,
    MakeDirectory,
    Prune,
    Remove,
    SetClock,
    SetSettings,
    SwitchFormat,
    Transaction,
)
from raftfs.server.state.reads.history import list_events, read_recent_deletions
from raftfs.server.state.reads.position import read_revision_at_time
from tests.server.state.driver import Driver, open_test_machine

MINUTE_MS = 60_000
DAY_MS = 86_400_000
NOON_MS = 1_800_000_000_000 - 1_800_000_000_000 % DAY_MS + DAY_MS // 2


def driver_with_few_events(path: Path) -> Driver:
    return Driver(
        path / "state.db", lambda file: open_test_machine(file, events_min=2, event_age_ms_max=10 * MINUTE_MS)
    )


def create_directories_at(driver: Driver, *times_ms: int) -> None:
    """Create one directory, and thus one revision, at each of these times after noon."""
    for time_ms in times_ms:
        driver.do(MakeDirectory(f"/{driver.machine.revision + 1}"), at_ms=NOON_MS + time_ms)


def test_recent_times_are_exact_and_older_times_round_down_to_the_minute(tmp_path: Path) -> None:
    with driver_with_few_events(tmp_path) as driver:
        create_directories_at(driver, 0, 10_000, 70_000, 80_000, 5 * MINUTE_MS, DAY_MS, DAY_MS + 10_000)
        assert driver.reader.run_query(list_events, 5), "the older ones are gone"
        with pytest.raises(Pruned):
            driver.reader.run_query(list_events, 4)
        exact = {DAY_MS - 1: 5, DAY_MS: 6, DAY_MS + 9_999: 6, DAY_MS + 10_000: 7, 2 * DAY_MS: 7}
        minutes = {-1: 0, 0: 0, 15_000: 0, MINUTE_MS: 2, 75_000: 2, 2 * MINUTE_MS: 4, 299_999: 4, 6 * MINUTE_MS: 5}
        for time_ms, revision in {**exact, **minutes}.items():
            assert driver.reader.run_query(read_revision_at_time, NOON_MS + time_ms) == revision, time_ms


def test_minutes_are_pruned_with_the_history(tmp_path: Path) -> None:
    with driver_with_few_events(tmp_path) as driver:
        driver.do(SetSettings({"history_age_s": 3600}))
        create_directories_at(driver, 0, MINUTE_MS, 2 * MINUTE_MS)
        driver.do(Remove("/1"), at_ms=NOON_MS + 3 * MINUTE_MS)
        create_directories_at(driver, 4 * MINUTE_MS, 10 * DAY_MS, 20 * DAY_MS, 30 * DAY_MS)
        driver.do(Prune(), at_ms=NOON_MS + 40 * DAY_MS)
        with pytest.raises(Pruned):
            driver.reader.run_query(read_revision_at_time, NOON_MS + MINUTE_MS)
        assert driver.reader.run_query(read_revision_at_time, NOON_MS + 4 * MINUTE_MS) == 4
        assert driver.reader.run_query(read_revision_at_time, NOON_MS + 10 * DAY_MS) == 5


def test_setting_the_clock_back_deletes_future_minutes(tmp_path: Path) -> None:
    with driver_with_few_events(tmp_path) as driver:
        create_directories_at(driver, 0, 365 * DAY_MS)
        assert driver.do(SetClock(NOON_MS + MINUTE_MS), at_ms=NOON_MS).code is Code.OK
        create_directories_at(driver, 2 * MINUTE_MS, 3 * MINUTE_MS, DAY_MS, 2 * DAY_MS)
        assert driver.reader.run_query(read_revision_at_time, NOON_MS + 3 * MINUTE_MS) == 3
        assert driver.reader.run_query(read_revision_at_time, NOON_MS + 4 * MINUTE_MS) == 4


def test_format_switch_backfills_minutes_and_removals_from_events(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", lambda path: StateMachine(path, version=3)) as driver:
        create_directories_at(driver, 0, MINUTE_MS, 2 * MINUTE_MS)
        for path in ("/a/name", "/b/name", "/c"):
            driver.put(path, path.encode(), parents=True)
        driver.do(Transaction([], [Remove("/a/name"), Remove("/b/name")]))
        driver.do(Remove("/c"))
        assert driver.do(SwitchFormat(3, FORMAT_VERSION)).code is Code.OK
        removed = driver.reader.run_query(read_recent_deletions, "/", limit=9).entries
        assert [one.stat.path for one in removed] == ["/c", "/b/name", "/a/name"]
        assert [driver.read(one.stat.path, one.at) for one in removed] == [b"/c", b"/b/name", b"/a/name"]
        with closing(sqlite3.connect(tmp_path / "state.db")) as db:
            starts = db.execute("SELECT start_ms - ?, revision FROM minute ORDER BY start_ms", (NOON_MS,)).fetchall()
        assert starts == [(0, 0), (MINUTE_MS, 1), (2 * MINUTE_MS, 2)]
