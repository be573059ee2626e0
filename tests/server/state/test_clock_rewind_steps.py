"""In a large state, ``SetClock`` leaves most corrections to ``Prune``, with the same result."""

from functools import partial
from pathlib import Path

from raftfs.server.state.chunks.uploads import load_upload
from raftfs.server.state.commands import Remove, SetClock, UploadBegin
from raftfs.server.state.reads.housekeeping import has_expired_uploads
from raftfs.server.state.reads.position import read_revision_at_time
from raftfs.server.state.tables.clock_rewinds import load_clock_rewind
from tests.server.state.driver import Driver, open_test_machine
from tests.server.state.versioning.support import DAY_MS, must, prune, versioned_bucket

NOW_MS = 1_800_000_000_000
TABLES = ("version", "version_past", "dirent_past", "kept_version", "below", "event", "outcome")


def rewind(driver: Driver) -> None:
    driver.now_ms = NOW_MS
    versioned_bucket(driver)
    for time_ms in (NOW_MS, NOW_MS + 60 * DAY_MS):
        driver.now_ms = time_ms + 10
        for number in range(10):
            driver.put(f"/b/{number}/f", parents=True)
            driver.put(f"/b/{number}/g")
            driver.do(Remove(f"/b/{number}/g"), key=f"{time_ms}-{number}")
            must(driver, UploadBegin("/upload", DAY_MS))
    driver.now_ms = NOW_MS + 60_000
    must(driver, SetClock(driver.now_ms))


def test_steps_correct_what_one_command_would(tmp_path: Path) -> None:
    with (
        Driver(tmp_path / "once.db") as once,
        Driver(tmp_path / "steps.db", partial(open_test_machine, rewind_rows_max=7)) as steps,
    ):
        for driver in (once, steps):
            rewind(driver)
            assert (driver.reader.run_query(load_clock_rewind) is None) == (driver is once)
            rewound = driver.reader.revision()
            driver.now_ms += 5000
            written = driver.put("/later").stat
            assert driver.reader.run_query(read_revision_at_time, written.modified_ms - 1) == rewound
            assert driver.reader.run_query(read_revision_at_time, written.modified_ms) == written.revision
            driver.reopen()
            prune(driver, 0)
            assert driver.stat("/later") == written
        for table in TABLES:
            query = f"SELECT * FROM {table}"
            assert steps.reader._db.execute(query).fetchall() == once.reader._db.execute(query).fetchall(), table
        assert steps.stat("/b/9/f").modified_ms == NOW_MS + 60_000
        assert not steps.reader.run_query(has_expired_uploads, NOW_MS + DAY_MS)
        uploads = [steps.reader.run_query(load_upload, number) for number in range(1, 99)]
        assert max(one.expires_at_ms for one in uploads if one) <= steps.now_ms + DAY_MS
