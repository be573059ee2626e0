"""Wiping removes deleted bytes from the database, its write-ahead log and the packs, and leaves live data intact."""

from __future__ import annotations

import random
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.errors import CorruptData
from raftfs.server.state import Forget, Prune, Reader, SetSettings, StateMachine, check_state
from raftfs.server.state.storage.page_checksums import PAGE_BYTES
from raftfs.server.state.storage.repacking import Pressure
from raftfs.server.state.wiping import wipe_state
from tests.server.state.driver import Driver
from tests.support.byte_search import files_with

SECRET = b"secret-0123456789"


def with_usual_packs(path: Path) -> StateMachine:
    return StateMachine(path, version=FORMAT_VERSION)


def holders(folder: Path) -> set[str]:
    return {path.name for path in files_with(SECRET, folder)}


def fill(driver: Driver, sizes: list[int], count: int = 300) -> dict[str, bytes]:
    """Write files, half of which contain the secret, and forget that half. Return the other files."""
    chance, kept, secrets = random.Random(1), {}, {}
    driver.do(SetSettings({"history_age_s": 0}))
    for number in range(count):
        path, size = f"/{chance.random()}", chance.choice(sizes)
        if number % 2:
            secrets[path] = driver.put(path, (SECRET * size)[:size], metadata={"key": SECRET.decode()}).revision
        else:
            kept[path] = chance.randbytes(size)
            driver.put(path, kept[path])
    for path, revision in secrets.items():
        driver.do(Forget(path, [revision]))
    while driver.do(Prune()).pruned:
        pass
    return kept


def assert_intact(path: Path, kept: dict[str, bytes]) -> None:
    assert check_state(path) is not None
    with closing(StateMachine(path)), closing(Reader(path)) as reader:
        assert {name: reader.open(name).data for name in kept} == kept


@pytest.mark.parametrize("secure_delete", ["ON", "OFF"])
def test_rows_free_pages_the_log_and_packs_are_wiped(tmp_path: Path, secure_delete: str) -> None:
    """OFF is how older releases deleted rows with some builds of SQLite."""
    with Driver(tmp_path / "state.db", with_usual_packs) as driver:
        with driver.machine.local_transaction() as (db, _):
            db.execute(f"PRAGMA secure_delete = {secure_delete}")
        kept = fill(driver, [40, 200, 3000])
        assert holders(tmp_path) >= {"state.db-wal", "1.pack"}
        if secure_delete == "OFF":
            assert driver.machine.empty_log()
            assert "state.db" in holders(tmp_path)
        assert all(wipe_state(driver.machine))
        assert holders(tmp_path) == set()
        for number in range(100):  # cached pages must not bring anything back
            driver.put(f"/0.{number}", b"later")
    assert holders(tmp_path) == set()
    assert_intact(tmp_path / "state.db", kept)


def test_entries_and_repacking_may_come_between_all_steps(driver: Driver) -> None:
    kept = fill(driver, [2000], count=400)
    for number, _ in enumerate(wipe_state(driver.machine)):
        kept[f"/new-{number}"] = random.randbytes(700)
        driver.put(f"/new-{number}", kept[f"/new-{number}"])
        driver.machine.reclaim(40_000, Pressure.FULL)
    assert holders(driver.path.parent) == set()
    driver.close()
    assert_intact(driver.path, kept)


def test_a_reader_of_the_old_state_keeps_its_bytes(driver: Driver) -> None:
    revision = driver.put("/f", SECRET).revision
    driver.do(SetSettings({"history_age_s": 0}))
    with driver.reader.snapshot():
        assert driver.reader.stat("/f") is not None
        driver.do(Forget("/f", [revision]))
        driver.do(Prune())
        steps = wipe_state(driver.machine)
        assert [next(steps) for _ in range(3)] == [False] * 3
        assert driver.reader.open("/f").data == SECRET
    assert all(steps)
    assert holders(driver.path.parent) == set()


def test_a_power_cut_may_keep_any_sectors_of_a_wipe(tmp_path: Path) -> None:
    before, after = tmp_path / "before", tmp_path / "after"
    before.mkdir()
    with Driver(before / "state.db", with_usual_packs) as driver:
        with driver.machine.local_transaction() as (db, _):
            db.execute("PRAGMA secure_delete = OFF")
        kept = fill(driver, [40, 200])
    shutil.copytree(before, after)
    with closing(StateMachine(after / "state.db")) as machine:
        assert all(wipe_state(machine))
    old, new = (before / "state.db").read_bytes(), (after / "state.db").read_bytes()
    assert len(old) == len(new)
    assert old != new
    chance = random.Random(2)
    torn = b"".join(chance.choice([old, new])[at : at + 512] for at in range(0, len(old), 512))
    (before / "state.db").write_bytes(torn)
    assert_intact(before / "state.db", kept)


def test_a_damaged_page_is_reported_and_not_wiped(driver: Driver) -> None:
    fill(driver, [40], count=20)
    assert driver.machine.empty_log()
    with driver.path.open("r+b") as file:
        file.seek(2 * PAGE_BYTES + 5)  # where the cells of the first table begin
        file.write(b"\x0f\xff")
    with pytest.raises(CorruptData, match="page 3"):
        all(wipe_state(driver.machine))
