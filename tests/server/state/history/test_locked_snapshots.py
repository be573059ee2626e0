"""Scheduled and locked snapshots in the state machine."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from raftfs.server.state.commands import (
    ClockStep,
    Code,
    CreateScheduledSnapshot,
    Envelope,
    Forget,
    Prune,
    Remove,
    SetClock,
    SetSettings,
    SnapshotCreate,
    SnapshotDelete,
    encode,
)
from raftfs.server.state.files.snapshots import load_snapshots
from raftfs.server.state.reads.housekeeping import needs_pruning, read_snapshot_overdue_ms
from tests.server.state.driver import Driver, open_test_machine

HOUR_S, HOUR_MS, DAY_MS = 3600, 3_600_000, 86_400_000
HOURLY = SetSettings({"snapshot_every_s": HOUR_S, "snapshot_keep_s": 3 * HOUR_S, "snapshot_locked": 1})


@pytest.fixture
def small(tmp_path: Path) -> Iterator[Driver]:
    with Driver(tmp_path / "state.db", partial(open_test_machine, snapshots_max=2, locked_snapshots_max=1)) as driver:
        yield driver


def names(driver: Driver) -> list[str]:
    return [one.name for one in driver.reader.run_query(load_snapshots)]


def run_leader(driver: Driver, minutes: int) -> None:
    """Let time pass, and propose what an idle leader would."""
    for _ in range(minutes):
        driver.now_ms += 60_000
        if driver.reader.run_query(read_snapshot_overdue_ms, driver.now_ms):
            driver.do(CreateScheduledSnapshot())
        while driver.reader.run_query(needs_pruning, driver.now_ms):
            driver.do(Prune())


def test_schedule_creates_one_snapshot_per_interval_and_expires_the_old_ones(driver: Driver) -> None:
    driver.do(HOURLY)
    assert driver.do(CreateScheduledSnapshot()).snapshot is None  # as from a second leader
    assert names(driver) == ["auto-19700101T000001Z"]
    assert driver.reader.run_query(read_snapshot_overdue_ms, HOUR_MS + 5000) == 5000
    run_leader(driver, 4 * 60 + 30)
    assert names(driver) == ["auto-19700101T020001Z", "auto-19700101T030001Z", "auto-19700101T040001Z"]
    assert all(one.is_locked and one.is_scheduled for one in driver.reader.run_query(load_snapshots))


def test_locked_snapshot_keeps_its_files_whatever_is_deleted_or_configured(driver: Driver) -> None:
    written = driver.put("/d/f", b"precious", parents=True).revision
    driver.do(HOURLY)
    (locked,) = driver.reader.run_query(load_snapshots)
    driver.put("/d/f", b"encrypted")
    driver.do(Forget("/d/f", [written]))
    driver.do(Remove("/d", recursive=True))
    nothing = ("history_age_s", "history_versions", "snapshot_every_s", "snapshot_locked", "retention_days_max")
    assert driver.do(SetSettings({**dict.fromkeys(nothing, 0), "snapshot_keep_s": 1})).code is Code.OK
    driver.do(SetSettings({"retention_days_max": None}))
    for command in (
        SnapshotDelete(locked.name),
        SnapshotCreate(locked.name, written),
        SnapshotCreate(locked.name, written, DAY_MS),
        SnapshotCreate(locked.name, written, 1, locked=True),
    ):
        driver.assert_rejected(command, Code.OBJECT_LOCKED)
    driver.assert_rejected(SnapshotCreate(locked.name, None, DAY_MS, locked=True), Code.ALREADY_EXISTS)
    run_leader(driver, 179)
    assert (driver.reader.run_query(load_snapshots), driver.read("/d/f", written)) == ([locked], b"precious")
    run_leader(driver, 2)
    assert names(driver) == []


@pytest.mark.parametrize("is_reported", [True, False])
def test_clock_steps_do_not_end_a_lock(driver: Driver, is_reported: bool) -> None:
    driver.do(SnapshotCreate("s", None, 3 * HOUR_MS, locked=True))
    start_ms = driver.now_ms
    step = ClockStep(start_ms, 1000 * DAY_MS) if is_reported else None
    driver.now_ms += 1000 * DAY_MS
    driver.apply_entry(encode(Envelope(Prune(), driver.now_ms, clock_step=step)))
    assert (
        driver.reader.run_query(load_snapshots)[0].expires_at_ms == driver.now_ms + (3 if is_reported else 2) * HOUR_MS
    )
    driver.assert_rejected(SnapshotDelete("s"), Code.OBJECT_LOCKED)
    assert not driver.reader.run_query(needs_pruning, driver.now_ms)
    assert driver.do(SnapshotCreate("s", 0, 3 * HOUR_MS, locked=True)).code is Code.OK
    driver.do(SetClock(start_ms))
    driver.now_ms = start_ms
    driver.assert_rejected(SnapshotDelete("s"), Code.OBJECT_LOCKED)
    assert driver.reader.run_query(load_snapshots)[0].expires_at_ms == start_ms + 366 * DAY_MS


def test_taken_names_and_slots_do_not_stop_the_schedule(small: Driver) -> None:
    small.do(SnapshotCreate("auto-19700101T000001Z", None, DAY_MS, locked=True))
    small.assert_rejected(SnapshotCreate("second", None, DAY_MS, locked=True), Code.INVALID)
    small.do(SnapshotCreate("second"))
    small.assert_rejected(SnapshotCreate("third"), Code.INVALID)
    small.do(HOURLY)
    assert [one.name for one in small.reader.run_query(load_snapshots) if one.is_scheduled] == [
        "auto-19700101T000001Z-2"
    ]
    # Otherwise a client could accumulate any number of snapshots by extending the scheduled ones.
    small.assert_rejected(SnapshotCreate("auto-19700101T000001Z-2", None, DAY_MS, locked=True), Code.INVALID)
    small.do(SnapshotDelete("second"))
    assert small.do(SnapshotCreate("third")).code is Code.CREATED


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (SetSettings({"snapshot_every_s": 60}), "between 120 and 60000"),
        (SetSettings({"snapshot_keep_s": HOUR_S}), "2 to 1000 snapshots"),
        (SetSettings({"snapshot_every_s": 86_400, "snapshot_keep_s": 400 * 86_400}), "at most 366 days"),
        (SetSettings({"retention_days_max": 0}), "retention_days_max"),
        (SnapshotCreate("s", locked=True), "needs an expiry"),
        (SnapshotCreate("s", None, 367 * DAY_MS, locked=True), "at most 366 days"),
    ],
)
def test_impossible_schedules_and_locks_are_rejected(driver: Driver, command: SetSettings, reason: str) -> None:
    driver.do(SetSettings({**HOURLY.values, "snapshot_keep_s": None}))
    assert reason in driver.assert_rejected(command, Code.INVALID).detail


def test_reported_expiry_accounts_for_a_rewind_in_the_same_log_entry(driver: Driver) -> None:
    driver.do(Prune(), at_ms=400 * DAY_MS)
    commands = (SetClock(DAY_MS), SnapshotCreate("s", expires_ms=HOUR_MS, locked=True))
    created = driver.apply_entry(*(encode(Envelope(one, DAY_MS)) for one in commands))[-1].snapshot
    assert [created] == driver.reader.run_query(load_snapshots)
