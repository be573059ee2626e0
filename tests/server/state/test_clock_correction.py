"""Setting the state's time back after wrong clocks moved it ahead must not make anything expire early."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from raftfs.server.state import Claim
from raftfs.server.state.chunks.uploads import load_upload
from raftfs.server.state.clock import find_nearest_change_times
from raftfs.server.state.commands import (
    ClockStep,
    Code,
    Envelope,
    LeaseAcquire,
    LeaseRenew,
    Prune,
    Remove,
    SetClock,
    SetFileLock,
    SetSettings,
    SnapshotCreate,
    Undelete,
    UploadBegin,
    UploadExpire,
    encode,
)
from raftfs.server.state.files.snapshots import load_snapshots
from raftfs.server.state.locking.leases import list_leases
from raftfs.server.state.reads.history import list_events
from raftfs.server.state.reads.locks import read_file_locks
from tests.server.state.driver import Driver

DAY_MS = 86_400_000
NOW_MS = 1_800_000_000_000
AHEAD_MS = NOW_MS + 60 * DAY_MS


@pytest.fixture
def driver(tmp_path: Path) -> Iterator[Driver]:
    with Driver(tmp_path / "state.db") as one:
        one.now_ms = NOW_MS
        yield one


def set_time(driver: Driver, time_ms: int) -> None:
    driver.now_ms = time_ms


def correct_clock(driver: Driver) -> None:
    """Set the state's time back to one minute after the clocks went wrong."""
    set_time(driver, NOW_MS + 60_000)
    assert driver.do(SetClock(driver.now_ms)).code is Code.OK
    assert driver.machine.time_ms == NOW_MS + 60_000


def test_deleted_files_keep_their_full_retention_period(driver: Driver) -> None:
    driver.do(SetSettings({"history_age_s": 3600}))
    for path in ("/before", "/meanwhile"):
        driver.put(path, b"precious")
    driver.do(Remove("/before"))
    set_time(driver, AHEAD_MS)
    driver.do(Remove("/meanwhile"))
    correct_clock(driver)
    driver.do(Prune(), at_ms=NOW_MS + 3_500_000)
    for path in ("/before", "/meanwhile"):
        assert driver.do(Undelete(path)).code is Code.CREATED
        driver.do(Remove(path))
    driver.do(Prune(), at_ms=NOW_MS + 3_500_000 + 3_601_000)
    assert driver.do(Undelete("/before")).code is not Code.CREATED


def test_no_timestamp_stays_in_the_future(driver: Driver) -> None:
    right = driver.put("/before", b"1").stat
    driver.put("/changed", b"1")
    set_time(driver, AHEAD_MS)
    driver.put("/changed", b"2")
    driver.put("/new", b"1")
    assert driver.reader.run_query(find_nearest_change_times, NOW_MS + 60_000) == (NOW_MS + 1, AHEAD_MS + 1)
    correct_clock(driver)
    assert driver.stat("/before") == right
    assert (driver.stat("/changed").created_ms, driver.stat("/changed").modified_ms) == (NOW_MS + 2, NOW_MS + 60_000)
    assert driver.stat("/new").created_ms == driver.stat("/new").modified_ms == NOW_MS + 60_000
    assert max(event.time_ms for event in driver.reader.run_query(list_events, 0)) == NOW_MS + 60_000
    assert driver.put("/after", b"1").stat.modified_ms == NOW_MS + 60_002


def test_lease_of_a_dead_holder_expires_after_its_normal_ttl(driver: Driver) -> None:
    set_time(driver, AHEAD_MS)
    lease = driver.do(LeaseAcquire("/job", "dead", 30_000)).lease
    assert lease is not None
    driver.do(SetFileLock("/f", Claim("/job", lease.token), 1, "write", 0, 10))
    correct_clock(driver)
    assert driver.do(LeaseAcquire("/job", "next", 30_000), at_ms=NOW_MS + 89_000).code is Code.LEASE_HELD
    assert len(driver.reader.run_query(read_file_locks, "/f", NOW_MS + 89_000)) == 1
    taken = driver.do(LeaseAcquire("/job", "next", 30_000), at_ms=NOW_MS + 90_002).lease
    assert taken is not None
    assert taken.token > lease.token
    assert not driver.reader.run_query(read_file_locks, "/f", NOW_MS + 90_002)


def test_clock_step_does_not_expire_leases(driver: Driver) -> None:
    """For example, when a single node is started with a wrong clock."""
    lease = driver.do(LeaseAcquire("/job", "alive", 30_000)).lease
    expired = driver.do(LeaseAcquire("/over", "dead", 1_000)).lease
    assert lease is not None
    assert expired is not None
    for wait_ms in (0, 5_000):  # the second envelope reports the same clock step
        acquire = LeaseAcquire("/job", "other", 30_000)
        leap = ClockStep(NOW_MS + 10_000, AHEAD_MS - NOW_MS - 10_000)
        (rejected,) = driver.apply_entry(encode(Envelope(acquire, AHEAD_MS + wait_ms, format=4, clock_step=leap)))
        assert rejected.code is Code.LEASE_HELD
    assert [one.name for one in driver.reader.run_query(list_leases, AHEAD_MS + 5_000)] == ["/job"]
    correct_clock(driver)
    assert driver.do(LeaseRenew("/job", lease.token, 30_000)).code is Code.OK
    assert driver.do(LeaseRenew("/over", expired.token, 30_000)).code is Code.LEASE_LOST


def test_clock_step_is_applied_even_if_its_command_is_rejected(driver: Driver) -> None:
    driver.do(LeaseAcquire("/job", "alive", 30_000))
    leap = ClockStep(NOW_MS + 10_000, DAY_MS)
    (rejected,) = driver.apply_entry(
        encode(Envelope(Remove("/f"), NOW_MS + DAY_MS + 10_000, format=4, token=7, clock_step=leap))
    )
    assert rejected.code is Code.NOT_ALLOWED
    assert [one.name for one in driver.reader.run_query(list_leases, NOW_MS + DAY_MS + 10_000)] == ["/job"]


def test_small_clock_error_does_not_shorten_a_lease(driver: Driver) -> None:
    """It is unknown whether the lease was renewed while the clock was wrong."""
    lease = driver.do(LeaseAcquire("/job", "alive", 7_200_000)).lease
    assert lease is not None
    set_time(driver, NOW_MS + 3_600_000)
    driver.put("/f")
    correct_clock(driver)
    assert [one.expires_at_ms for one in driver.reader.run_query(list_leases, NOW_MS + 60_000)] == [lease.expires_at_ms]


def test_uploads_snapshots_and_idempotency_keys_keep_their_lifetime(driver: Driver) -> None:
    driver.do(UploadBegin("/before", 10 * DAY_MS))
    driver.do(SnapshotCreate("before", expires_ms=DAY_MS))
    set_time(driver, AHEAD_MS)
    driver.do(UploadBegin("/meanwhile", DAY_MS))
    driver.do(SnapshotCreate("meanwhile", expires_ms=DAY_MS))
    driver.do(Remove("/none"), key="k")
    correct_clock(driver)
    driver.do(UploadExpire())
    uploads = [driver.reader.run_query(load_upload, number) for number in (1, 2)]
    ends = [upload.expires_at_ms for upload in uploads if upload is not None]
    assert ends == [NOW_MS + 1 + 10 * DAY_MS, NOW_MS + 60_000 + DAY_MS]
    assert [one.expires_at_ms for one in driver.reader.run_query(load_snapshots)] == [
        NOW_MS + 2 + DAY_MS,
        NOW_MS + 60_000 + DAY_MS,
    ]
    assert driver.do(Remove("/none"), key="k").replayed


def test_set_clock_never_moves_the_time_forward(driver: Driver) -> None:
    driver.put("/f", b"1")
    before = driver.observable_state()
    driver.do(SetClock(AHEAD_MS))
    assert driver.machine.time_ms == driver.now_ms
    assert driver.observable_state() == before
    driver.assert_rejected(SetClock(-1), Code.INVALID)
