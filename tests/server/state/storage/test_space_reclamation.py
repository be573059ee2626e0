"""Reclaiming space needs almost no free space: small and tiny files on a real file system that is full."""

import random
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.errors import StorageFull
from raftfs.server.state import ReclaimProgress, StateMachine
from raftfs.server.state.commands import Append, CommitFile, Prune, Remove, SetSettings, Transaction
from raftfs.server.state.reads.housekeeping import needs_pruning
from raftfs.server.state.storage.pack_writer import PackSizeLimits
from raftfs.server.state.storage.repacking import DiskPressure
from tests.server.state.driver import Driver
from tests.support.host_resources import fill_disk
from tests.support.small_disks import small_disk

KIB, MIB = 2**10, 2**20


def machine_factory(pack_bytes: int) -> Callable[[Path], StateMachine]:
    return lambda path: StateMachine(path, version=FORMAT_VERSION, packs=PackSizeLimits(pack_bytes_max=pack_bytes))


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    with small_disk(tmp_path, 24 * MIB):
        yield tmp_path


def file_data(number: int, size: int) -> bytes:
    return random.Random(number).randbytes(size)


def create_files(driver: Driver, count: int, size: int) -> None:
    for first in range(0, count, 20):
        files = [CommitFile(f"/{number}", size, data=file_data(number, size)) for number in range(first, first + 20)]
        driver.do(Transaction([], files))


def remove_files(driver: Driver, numbers: list[int]) -> None:
    for first in range(0, len(numbers), 500):
        driver.do(Transaction([], [Remove(f"/{number}") for number in numbers[first : first + 500]]))
    driver.do(SetSettings({"history_age_s": 0}))


def prune(driver: Driver) -> None:
    while driver.reader.run_query(needs_pruning, driver.now_ms + 1):
        driver.do(Prune())


def free_bytes(disk: Path) -> int:
    return shutil.disk_usage(disk).free


def leave_free(driver: Driver, size: int) -> None:
    """Fill the disk except for ``size`` bytes, as another program might."""
    disk = driver.path.parent
    driver.machine.wal.try_empty()
    (disk / "kept").write_bytes(bytes(size))
    fill_disk(disk)
    (disk / "kept").unlink()


def reclaim(driver: Driver) -> None:
    while driver.machine.space.reclaim(free_bytes(driver.path.parent), DiskPressure.FULL) is not ReclaimProgress.ALL:
        pass


def pack_sizes(driver: Driver) -> dict[str, int]:
    return {path.name: path.stat().st_size for path in driver.path.with_name("state.db-packs").iterdir()}


@pytest.mark.parametrize("removed", ["every second", "every tenth", "the oldest"])
def test_pack_larger_than_the_free_space_is_reclaimed(disk: Path, removed: str) -> None:
    gone = [*{"every second": range(0, 400, 2), "every tenth": range(0, 400, 10), "the oldest": range(100)}[removed]]
    with Driver(disk / "state.db", machine_factory(64 * MIB)) as driver:
        create_files(driver, 400, 20_000)
        leave_free(driver, 768 * KIB)
        remove_files(driver, gone)
        prune(driver)
        reclaim(driver)
        assert free_bytes(disk) > 512 * KIB + 0.9 * len(gone) * 20_000
        driver.reopen()
        assert all(
            driver.read(f"/{number}") == file_data(number, 20_000) for number in set(range(400)).difference(gone)
        )


def test_step_that_runs_out_of_space_changes_nothing_and_blocks_nothing(disk: Path) -> None:
    with Driver(disk / "state.db", machine_factory(64 * MIB)) as driver:
        create_files(driver, 200, 20_000)
        remove_files(driver, [*range(0, 200, 2)])
        prune(driver)
        leave_free(driver, 256 * KIB)
        with pytest.raises(StorageFull):
            driver.reclaim(DiskPressure.FULL)  # as under a disk quota, which the reported free space ignores
        assert driver.machine.wal.try_empty()
        assert free_bytes(disk) > 200 * KIB, "the failed step has returned what it took"
        driver.do(Remove("/1"))
        assert driver.read("/199") == file_data(199, 20_000)
        reclaim(driver)
        assert free_bytes(disk) > 2 * MIB
        assert driver.read("/199") == file_data(199, 20_000)


def test_dead_packs_are_deleted_before_anything_is_copied(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", machine_factory(201_000)) as driver:
        create_files(driver, 40, 20_000)
        before = pack_sizes(driver)
        remove_files(driver, [*range(3), *range(10, 17), *range(20, 30)])
        prune(driver)
        deleted = list[str]()
        while driver.machine.space.reclaim(2**30, DiskPressure.FULL) is ReclaimProgress.PART:
            driver.machine.wal.try_empty()
            if (gone := sorted(before.keys() - pack_sizes(driver).keys() - set(deleted))) == ["3.pack"]:
                assert pack_sizes(driver) == {name: size for name, size in before.items() if name != "3.pack"}
            deleted += gone
        assert deleted == ["3.pack", "2.pack", "1.pack"]


def test_power_failure_after_any_step_loses_nothing(tmp_path: Path) -> None:
    """Covers both extremes: everything reached the disk, or the WAL since the last checkpoint did not."""
    live = tmp_path / "live"
    live.mkdir()
    with Driver(live / "state.db", machine_factory(MIB)) as driver:
        create_files(driver, 40, 5_000)
        remove_files(driver, [*range(0, 40, 2)])
        prune(driver)
        driver.machine.wal.checkpoint()
        steps = 0
        while driver.machine.space.reclaim(256 * KIB, DiskPressure.FULL) is ReclaimProgress.PART:
            steps += 1
            for lost in (["*-shm"], ["*-shm", "*-wal"]):
                dead = shutil.copytree(live, tmp_path / f"{steps}.{len(lost)}", ignore=shutil.ignore_patterns(*lost))
                with Driver(dead / "state.db", machine_factory(MIB)) as after:
                    assert all(after.read(f"/{number}") == file_data(number, 5_000) for number in range(1, 40, 2))
        assert sum(pack_sizes(driver).values()) < 21 * 5_000


def test_pack_is_not_truncated_while_a_reader_may_need_it(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", machine_factory(MIB)) as driver:
        create_files(driver, 40, 5_000)
        remove_files(driver, [*range(0, 40, 2)])
        prune(driver)
        driver.machine.wal.try_empty()
        with driver.reader.transaction():
            driver.reader.applied_position()
            while (result := driver.machine.space.reclaim(256 * KIB, DiskPressure.FULL)) is ReclaimProgress.PART:
                pass
            assert result is ReclaimProgress.BLOCKED
            assert sum(pack_sizes(driver).values()) < 50 * 5_000, "nothing more is copied meanwhile"
            assert all(driver.read(f"/{number}") == file_data(number, 5_000) for number in range(1, 40, 2))
        driver.reclaim(DiskPressure.FULL)
        assert sum(pack_sizes(driver).values()) < 21 * 5_000


def test_bytes_of_a_rejected_transaction_are_reclaimed(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", machine_factory(MIB)) as driver:
        driver.put("/kept", file_data(0, 5_000))
        files = [CommitFile(f"/{number}", 20_000, data=bytes(20_000)) for number in range(20)]
        driver.do(Transaction([], [*files, Remove("/missing")]))
        assert sum(pack_sizes(driver).values()) > 400_000
        driver.reclaim()
        assert sum(pack_sizes(driver).values()) < 6_000
        assert driver.read("/kept") == file_data(0, 5_000)


def test_half_empty_pages_of_tiny_files_are_reclaimed(disk: Path) -> None:
    with Driver(disk / "state.db", machine_factory(MIB)) as driver:
        create_files(driver, 4_000, 250)
        remove_files(driver, [*range(0, 4_000, 2)])
        prune(driver)
        before = driver.observable_state()
        leave_free(driver, 512 * KIB)
        reclaim(driver)
        assert free_bytes(disk) > 512 * KIB + 2_000 * 250
        driver.reopen()
        assert driver.observable_state() == before


def test_pruning_appended_bytes_needs_less_free_space_than_their_size(disk: Path) -> None:
    with Driver(disk / "state.db", machine_factory(MIB)) as driver:
        for number in range(100):
            driver.put(f"/{number}", b"x")
            driver.do(Append(f"/{number}", 30_000, data=file_data(number, 30_000)))
        remove_files(driver, [*range(100)])
        leave_free(driver, MIB)
        driver.machine.space.reclaim(free_bytes(disk), DiskPressure.FULL)
        prune(driver)
        reclaim(driver)
        assert free_bytes(disk) > 3.5 * MIB
