"""Wiping removes deleted bytes from the database, its write-ahead log and the packs, and leaves live data intact."""

import itertools
import random
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.common.disk import fsync
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.errors import CorruptData
from raftfs.server.state import Reader, StateMachine, verify_offline_database
from raftfs.server.state.commands import Forget, Prune, SetSettings
from raftfs.server.state.reads.entries import open_version, stat_path
from raftfs.server.state.storage.page_checksums import PAGE_BYTES
from raftfs.server.state.storage.repacking import DiskPressure
from raftfs.server.state.wiping import wipe_deleted_data
from tests.fault_injection.in_memory.fakes import WatchedKernel
from tests.fault_injection.simulation.checks.tables import check_tables
from tests.server.state.driver import Driver
from tests.support.byte_search import files_containing

SECRET = b"secret-0123456789"


def open_with_default_packs(path: Path) -> StateMachine:
    return StateMachine(path, version=FORMAT_VERSION)


def files_with_secret(directory: Path) -> set[str]:
    return {path.name for path in files_containing(SECRET, directory)}


def write_and_forget(driver: Driver, sizes: list[int], count: int = 300) -> dict[str, bytes]:
    """Write files, half of which contain the secret, and forget that half. Return the other files."""
    rng, live, secrets = random.Random(1), {}, {}
    driver.do(SetSettings({"history_age_s": 0}))
    for number in range(count):
        path, size = f"/{rng.random()}", rng.choice(sizes)
        if number % 2:
            secrets[path] = driver.put(path, (SECRET * size)[:size], metadata={"key": SECRET.decode()}).revision
        else:
            live[path] = rng.randbytes(size)
            driver.put(path, live[path])
    for path, revision in secrets.items():
        driver.do(Forget(path, [revision]))
    while driver.do(Prune()).pruned:
        pass
    return live


def assert_intact(path: Path, live: dict[str, bytes]) -> None:
    assert verify_offline_database(path) is not None
    with closing(StateMachine(path)), closing(Reader(path)) as reader:
        assert {name: reader.run_query(open_version, name).data for name in live} == live
        check_tables(reader)


@pytest.mark.parametrize("secure_delete", ["ON", "OFF"])
def test_rows_free_pages_the_log_and_packs_are_wiped(tmp_path: Path, secure_delete: str) -> None:
    """OFF is how older releases deleted rows with some builds of SQLite."""
    with Driver(tmp_path / "state.db", open_with_default_packs) as driver:
        with driver.machine.node_local_transaction() as (db, _):
            db.execute(f"PRAGMA secure_delete = {secure_delete}")
        live = write_and_forget(driver, [40, 200, 3000])
        assert files_with_secret(tmp_path) >= {"state.db-wal", "1.pack"}
        if secure_delete == "OFF":
            assert driver.machine.wal.try_empty()
            assert "state.db" in files_with_secret(tmp_path)
        assert all(wipe_deleted_data(driver.machine))
        assert files_with_secret(tmp_path) == set()
        for number in range(100):  # cached pages must not bring anything back
            driver.put(f"/0.{number}", b"later")
    assert files_with_secret(tmp_path) == set()
    assert_intact(tmp_path / "state.db", live)


def test_busy_disk_gets_short_steps_that_skip_no_page(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", open_with_default_packs) as driver:
        with driver.machine.node_local_transaction() as (db, _):
            db.execute("PRAGMA secure_delete = OFF")
        live = write_and_forget(driver, [200], count=600)
        assert driver.machine.wal.try_empty()
        assert "state.db" in files_with_secret(tmp_path)
        driver.machine.pacer.adapt_to_disk(itertools.count().__next__)  # everything takes a second
        positions = [driver.machine.wiper.wipe_unused_page_space(None)]
        while positions[-1]:
            positions.append(driver.machine.wiper.wipe_unused_page_space(positions[-1]))
        region_starts = range(0, driver.path.stat().st_size, limits.STATE_REGION_BYTES)
        assert len(region_starts) > 1
        assert positions == [start // PAGE_BYTES for start in reversed(region_starts)]
        assert "state.db" not in files_with_secret(tmp_path)
    assert_intact(tmp_path / "state.db", live)


def test_fast_disk_wipes_several_regions_in_one_step(driver: Driver) -> None:
    write_and_forget(driver, [200], count=600)
    assert driver.machine.wal.try_empty()
    assert driver.path.stat().st_size > limits.STATE_REGION_BYTES
    driver.machine.pacer.adapt_to_disk(itertools.count(step=0.001).__next__)
    assert driver.machine.wiper.wipe_unused_page_space(None) == 0


def test_writes_and_repacking_can_interleave_with_every_wipe_step(driver: Driver) -> None:
    live = write_and_forget(driver, [2000], count=400)
    for number, _ in enumerate(wipe_deleted_data(driver.machine)):
        live[f"/new-{number}"] = random.randbytes(700)
        driver.put(f"/new-{number}", live[f"/new-{number}"])
        driver.machine.space.reclaim(40_000, DiskPressure.FULL)
    assert files_with_secret(driver.path.parent) == set()
    driver.close()
    assert_intact(driver.path, live)


def test_pack_is_synced_after_it_was_wiped(driver: Driver) -> None:
    live = write_and_forget(driver, [40], count=5)
    synced_without_secret = []

    def record(kind: str, path: Path) -> None:
        if kind == "data" and path.suffix == ".pack" and SECRET not in path.read_bytes():
            synced_without_secret.append(path.name)

    with fsync.simulated(WatchedKernel(record)):
        assert all(wipe_deleted_data(driver.machine))
    assert synced_without_secret == ["1.pack"]
    assert {path: driver.read(path) for path in live} == live


def test_wipe_waits_for_a_reader_of_the_old_state(driver: Driver) -> None:
    revision = driver.put("/f", SECRET).revision
    driver.do(SetSettings({"history_age_s": 0}))
    with driver.reader.transaction():
        assert driver.reader.run_query(stat_path, "/f") is not None
        driver.do(Forget("/f", [revision]))
        driver.do(Prune())
        steps = wipe_deleted_data(driver.machine)
        assert [next(steps) for _ in range(3)] == [False] * 3
        assert driver.reader.run_query(open_version, "/f").data == SECRET
    assert all(steps)
    assert files_with_secret(driver.path.parent) == set()


def test_database_stays_valid_whichever_wiped_sectors_survive_a_power_loss(tmp_path: Path) -> None:
    before, after = tmp_path / "before", tmp_path / "after"
    before.mkdir()
    with Driver(before / "state.db", open_with_default_packs) as driver:
        with driver.machine.node_local_transaction() as (db, _):
            db.execute("PRAGMA secure_delete = OFF")
        live = write_and_forget(driver, [40, 200])
    shutil.copytree(before, after)
    with closing(StateMachine(after / "state.db")) as machine:
        assert all(wipe_deleted_data(machine))
    old, new = (before / "state.db").read_bytes(), (after / "state.db").read_bytes()
    assert len(old) == len(new)
    assert old != new
    rng = random.Random(2)
    torn = b"".join(rng.choice([old, new])[at : at + 512] for at in range(0, len(old), 512))
    (before / "state.db").write_bytes(torn)
    assert_intact(before / "state.db", live)


def test_corrupt_page_is_reported_and_not_wiped(driver: Driver) -> None:
    write_and_forget(driver, [40], count=20)
    assert driver.machine.wal.try_empty()
    with driver.path.open("r+b") as file:
        file.seek(2 * PAGE_BYTES + 5)  # where the cells of the first table begin
        file.write(b"\x0f\xff")
    with pytest.raises(CorruptData, match="page 3"):
        all(wipe_deleted_data(driver.machine))
