"""A scattered checkpoint is spread over time. Here, each page counts as a region, so that the database can be small."""

import shutil
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.server.state import commands as c
from tests.fault_injection.overrides import overridden
from tests.server.state.driver import Driver


@pytest.fixture(autouse=True)
def scattered(driver: Driver) -> Iterator[None]:
    driver.put("/first")
    driver.machine.pacer.adapt_to_disk(lambda: 0.0)
    with overridden(limits, STATE_REGION_BYTES=4096):
        yield


def write_large_rows(driver: Driver, count: int) -> None:
    writes = [c.CommitFile(f"/{number}", 1, b"x", metadata={"k": "x" * 1900}) for number in range(count)]
    assert driver.do(c.Transaction([], writes)).code is c.Code.OK


def test_wal_is_emptied_before_its_checkpoint_needs_many_seeks(driver: Driver) -> None:
    write_large_rows(driver, 10)
    assert not driver.machine.wal.is_empty()
    write_large_rows(driver, 330)
    assert driver.machine.wal.is_empty()


def test_fast_disk_gets_larger_checkpoints(driver: Driver) -> None:
    write_large_rows(driver, 330)
    assert driver.machine.pacer.regions_per_checkpoint >= 2 * limits.STATE_CHECKPOINT_REGIONS_MIN


@pytest.mark.parametrize("written_share", [0, 0.5, 1])
def test_wal_restores_the_pages_that_a_power_cut_loses(driver: Driver, tmp_path: Path, written_share: float) -> None:
    durable = driver.path.read_bytes()
    write_large_rows(driver, 600)
    # Without the maintenance that would finish the checkpoint. This entry must not reuse the WAL.
    later = c.encode(c.Envelope(c.CommitFile("/later", 1, b"y"), driver.now_ms))
    driver.machine.apply(driver.machine.applied_index + 1, 1, [later])
    modified = driver.path.read_bytes()
    assert len(modified) > len(durable)

    copy = shutil.copytree(driver.path.parent, tmp_path / "copy", ignore=shutil.ignore_patterns("*-shm", "copy"))
    written = int(written_share * len(modified))
    (copy / driver.path.name).write_bytes(modified[:written] + durable[written:])
    with Driver(copy / driver.path.name) as restarted:
        assert restarted.machine.state_hash == driver.machine.state_hash
        assert restarted.all_entries("/") == driver.all_entries("/")
        assert restarted.machine.wal.empty()
        assert restarted.machine.integrity.verify_pages(1, 10_000)


def test_idle_member_finishes_the_checkpoint(driver: Driver) -> None:
    write_large_rows(driver, 600)
    assert not driver.machine.wal.is_empty()
    driver.machine.pacer.write_back.wait(None)
    driver.reclaim()
    assert driver.machine.wal.is_empty()
    assert driver.machine.integrity.verify_pages(1, 10_000)


def test_nearly_full_disk_gets_its_space_back_at_once(driver: Driver) -> None:
    driver.machine.pacer.limit_size(2**20)
    write_large_rows(driver, 600)
    assert driver.machine.wal.is_empty()


def test_largest_wal_is_emptied_at_once(driver: Driver) -> None:
    with overridden(limits, STATE_WAL_BYTES_MAX=2**20):
        write_large_rows(driver, 600)
    assert driver.machine.wal.is_empty()


def test_writer_that_outruns_the_write_back_is_slowed_down(driver: Driver) -> None:
    """Otherwise the WAL would reach its largest size, and its checkpoint would then block the disk all at once."""
    writer = threading.current_thread()
    resume = threading.Event()

    def clock_that_stalls_other_threads() -> float:
        if threading.current_thread() is not writer:
            resume.wait()
        return 0.0

    driver.machine.pacer.adapt_to_disk(clock_that_stalls_other_threads)
    try:
        write_large_rows(driver, 600)
        started_s = time.monotonic()
        write_large_rows(driver, 600)
        assert time.monotonic() - started_s >= limits.STATE_CHECKPOINT_S
    finally:
        resume.set()
