"""Small contents in packs: they read like contents in rows, survive power failures and full disks, and free space."""

from __future__ import annotations

import random
import resource
import shutil
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest
from blake3 import blake3

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.errors import CorruptData, StorageFull
from raftfs.server.state import (
    Append,
    ChunkRef,
    Code,
    CommitFile,
    CompactAppends,
    Envelope,
    Prune,
    Remove,
    SetSettings,
    StateMachine,
    SwitchVersion,
    copy_database,
    encode,
)
from raftfs.server.state.storage.pack_writer import PackSizes
from raftfs.server.state.storage.packs import Place
from raftfs.server.state.storage.repacking import Pressure
from tests.server.state.driver import Driver
from tests.server.state.table_dump import every_row

SMALL = PackSizes(least=10, most=20_000)
IN_ROWS = PackSizes(least=10**6)


def machine_with(path: Path, sizes: PackSizes = SMALL) -> StateMachine:
    return StateMachine(path, version=FORMAT_VERSION, packs=sizes)


@pytest.fixture
def driver(tmp_path: Path) -> Iterator[Driver]:
    with Driver(tmp_path / "state.db", machine_with) as driver:
        yield driver


def packs(path: Path) -> list[Path]:
    return sorted(path.with_name(f"{path.name}-packs").glob("*"))


def places(path: Path) -> list[Place]:
    with closing(sqlite3.connect(path)) as db:
        return [Place.decode(data) for (data,) in db.execute("SELECT data FROM content WHERE typeof(data) = 'integer'")]


def random_entry(dice: random.Random, index: int) -> list[bytes]:
    """Return an entry of random puts, appends, deletions and prunes, some of which are rejected."""
    commands = []
    for _ in range(dice.randint(1, 6)):
        path, data = f"/{dice.randint(1, 30)}", dice.randbytes(dice.choice((0, 5, 50, 500, 5_000)))
        command = dice.choice(
            (
                CommitFile(path, len(data), data=data),
                CommitFile(path, len(data), data=data),
                CommitFile(path, len(data), data=data, if_match=dice.randint(1, 50)),
                Append(path, len(data), data=data, create=True),
                Remove(path),
                Prune(),
            )
        )
        commands.append(encode(Envelope(command, index * 1_000)))
    return commands


@pytest.mark.parametrize("seed", range(5))
def test_a_node_with_packs_has_the_state_of_one_with_rows(tmp_path: Path, seed: int) -> None:
    """This holds across restarts, checkpoints and repacking, even with very small packs."""
    dice = random.Random(seed)
    paths = [tmp_path / "rows", tmp_path / "packs"]
    settings = encode(Envelope(SetSettings({"history_age_s": 5, "history_versions": 2}), 1))
    rows, packed = machine_with(paths[0], IN_ROWS), machine_with(paths[1])
    assert rows.apply(1, 1, [settings]) == packed.apply(1, 1, [settings])
    for index in range(2, 200):
        entry = random_entry(dice, index)
        assert rows.apply(index, 1, entry) == packed.apply(index, 1, entry)
        assert rows.state_hash == packed.state_hash
        for _ in range(dice.randint(0, 3)):
            packed.reclaim(dice.choice((0, 2**16, 2**30)), dice.choice([*Pressure]))
        if dice.random() < 0.05:
            packed.checkpoint()
        if dice.random() < 0.05:
            packed.close()
            packed = machine_with(paths[1])
        if index % 20 == 0:
            assert list(every_row(paths[0])) == list(every_row(paths[1]))
    assert places(paths[1])
    rows.close()
    packed.close()


@pytest.mark.parametrize("lost", ["all", "the end", "a sector"])
def test_a_power_cut_may_take_what_was_not_synced(tmp_path: Path, lost: str) -> None:
    """After the simulated power failure, the WAL has the transactions but the packs lack their bytes."""
    live, dead = tmp_path / "live", tmp_path / "dead"
    live.mkdir()
    with Driver(live / "state.db", machine_with) as driver:
        driver.put("/old", b"o" * 3_000)
        driver.machine.checkpoint()
        before = list(every_row(driver.path))
        synced = packs(driver.path)[0].stat().st_size
        driver.put("/new", b"n" * 3_000)
        driver.put("/newer", b"n" * 3_000)
        shutil.copytree(live, dead)
    with packs(dead / "state.db")[0].open("r+b") as file:
        if lost == "a sector":
            file.seek(synced + 1_000)
            file.write(bytes(512))
        else:
            file.truncate(synced + (0 if lost == "all" else 5_000))
    with Driver(dead / "state.db", machine_with) as driver:
        assert driver.machine.applied_index == 1
        assert list(every_row(driver.path)) == before
        driver.put("/new", b"n" * 3_000)
        assert driver.read("/new") == b"n" * 3_000


def test_while_a_reader_holds_the_log_it_refers_to_synced_bytes_only(driver: Driver) -> None:
    """Part of the WAL may already be in the database, so the WAL could not be dropped after a power failure."""
    driver.put("/a", b"a" * 3_000)
    with driver.reader.snapshot():
        driver.reader.applied()
        driver.put("/b", b"b" * 3_000)
        driver.machine.checkpoint()
        size = packs(driver.path)[0].stat().st_size
        driver.put("/c", b"c" * 3_000)
        assert packs(driver.path)[0].stat().st_size == size
        assert len(places(driver.path)) == 2
    driver.machine.checkpoint()
    driver.reclaim()
    assert len(places(driver.path)) == 3, "it moves there later"
    assert driver.read("/c") == b"c" * 3_000


def test_damage_is_told_with_file_and_offset(driver: Driver) -> None:
    driver.put("/a", b"a" * 3_000)
    driver.put("/b", b"b" * 3_000)
    (path,) = packs(driver.path)
    with path.open("r+b") as file:
        file.seek(3_100)
        file.write(b"x")
    assert driver.read("/a") == b"a" * 3_000
    damaged = rf"{path.name} is corrupt at offset 3008"
    with pytest.raises(CorruptData, match=damaged):
        driver.read("/b")
    last, size, damages = driver.reader.verify_contents(0)
    assert (last, size, len(damages)) == (None, 6_000, 1)
    assert damages[0].detail.endswith(damaged)
    assert not copy_database(driver.path, driver.path.with_name("copy.db"))


@pytest.mark.parametrize("how", ["flipped", "truncated", "deleted"])
def test_damage_in_the_newest_bytes_does_not_prevent_a_start(driver: Driver, how: str) -> None:
    """After a clean shutdown, the table still lists these bytes as unsynced."""
    driver.put("/a", b"a" * 3_000)
    driver.close()
    (path,) = packs(driver.path)
    if how == "deleted":
        path.unlink()
    else:
        path.write_bytes(path.read_bytes().replace(b"aa", b"ab" if how == "flipped" else b"", 100))
    driver.reopen()
    driver.put("/b", b"b" * 3_000)
    driver.reopen()
    assert driver.read("/b") == b"b" * 3_000
    with pytest.raises(CorruptData, match=r"1\.pack"):
        driver.read("/a")


def test_a_chunk_over_a_part_of_damaged_bytes_leaves_the_rest_unreadable(driver: Driver) -> None:
    driver.put("/a", b"a" * 3_000)
    content = driver.reader.open("/a").content
    packs(driver.path)[0].unlink()
    assert driver.do(CompactAppends(content, 0, ChunkRef(blake3(b"a" * 1_000).digest(), 1_000))).code is Code.OK
    with pytest.raises(CorruptData):
        driver.reader.read_pieces(content, 2_000, 3_000)


def test_a_copy_has_all_bytes_in_its_rows(driver: Driver) -> None:
    for number in range(50):
        driver.put(f"/{number}", bytes([number]) * number * 20)
    copy = driver.path.with_name("copy.db")
    copy_database(driver.path, copy)
    assert places(driver.path)
    assert not places(copy)
    assert list(every_row(copy)) == list(every_row(driver.path))
    with Driver(copy, machine_with) as other:
        other.reclaim()
        assert len(places(copy)) == len(places(driver.path)), "they move to packs of its own"
        assert list(every_row(copy))[:10] == list(every_row(driver.path))[:10]


def test_packs_that_lost_most_of_their_bytes_are_emptied_and_deleted(driver: Driver) -> None:
    driver.do(SetSettings({"history_age_s": 0, "history_versions": 0}))
    for number in range(100):
        driver.put(f"/{number}", bytes([number]) * 1_500)
    assert len(packs(driver.path)) == 8
    for number in range(100):
        if number % 10:
            driver.do(Remove(f"/{number}"))
    driver.now_ms += 10**6
    while driver.reader.prune_is_due(driver.now_ms):
        driver.do(Prune())
    driver.reclaim()
    assert len(packs(driver.path)) <= 2
    for number in range(0, 100, 10):
        assert driver.read(f"/{number}") == bytes([number]) * 1_500
    driver.reopen()
    assert driver.read("/90") == bytes([90]) * 1_500


def test_a_pack_stays_while_a_reader_may_need_it(driver: Driver) -> None:
    driver.do(SetSettings({"history_age_s": 0, "history_versions": 0}))
    for number in range(30):
        driver.put(f"/{number}", bytes([number]) * 1_500)
    with driver.reader.snapshot():
        driver.reader.applied()
        for number in range(30):
            driver.do(Remove(f"/{number}"))
        driver.now_ms += 10**6
        for _ in range(10):
            driver.do(Prune())
            driver.reclaim()
        for number in range(30):
            assert driver.read(f"/{number}") == bytes([number]) * 1_500
    assert len(packs(driver.path)) == 3
    driver.reclaim()
    assert len(packs(driver.path)) <= 1


def test_a_full_disk_undoes_the_entry(driver: Driver) -> None:
    for number in range(10):
        driver.put(f"/{number}", bytes(1_500))
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    (path,) = packs(driver.path)
    driver.machine.checkpoint()
    resource.setrlimit(resource.RLIMIT_FSIZE, (path.stat().st_size + 100, hard))
    try:
        with pytest.raises(StorageFull, match=r"1\.pack"):
            driver.put("/full", b"f" * 1_500)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    assert driver.reader.stat("/full") is None
    driver.put("/other", b"o" * 1_500)
    driver.put("/full", b"f" * 1_500)
    driver.reopen()
    assert (driver.read("/other"), driver.read("/full")) == (b"o" * 1_500, b"f" * 1_500)


def test_rows_of_an_older_format_stay_until_the_switch(tmp_path: Path) -> None:
    opened: Callable[[Path], StateMachine] = partial(StateMachine, version=3, packs=SMALL)
    with Driver(tmp_path / "state.db", opened) as driver:
        driver.put("/old", b"o" * 3_000)
        assert not packs(driver.path)
        driver.do(SwitchVersion(3, FORMAT_VERSION))
        driver.put("/new", b"n" * 3_000)
        driver.reclaim()
        assert len(places(driver.path)) == 2
        assert (driver.read("/old"), driver.read("/new")) == (b"o" * 3_000, b"n" * 3_000)


def test_files_are_for_their_owner_only(driver: Driver) -> None:
    driver.put("/a", bytes(3_000))
    (path,) = packs(driver.path)
    assert path.stat().st_mode & 0o777 == 0o600
    assert path.parent.stat().st_mode & 0o777 == 0o700
