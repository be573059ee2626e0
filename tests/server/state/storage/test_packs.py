"""Small contents in packs: they read like contents in rows, survive power failures and full disks, and free space."""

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
from raftfs.server.state import StateMachine, copy_database
from raftfs.server.state.commands import (
    Append,
    ChunkRef,
    Code,
    CommitFile,
    CompactAppends,
    Envelope,
    Prune,
    Remove,
    SetSettings,
    SwitchFormat,
    encode,
)
from raftfs.server.state.reads.contents import verify_packed_contents
from raftfs.server.state.reads.entries import open_version, stat_path
from raftfs.server.state.reads.housekeeping import needs_pruning
from raftfs.server.state.storage.pack_writer import PackSizeLimits
from raftfs.server.state.storage.packs import PackLocation
from raftfs.server.state.storage.repacking import DiskPressure
from raftfs.server.state.tables.patches import read_content
from tests.server.state.driver import CheckedDriver, Driver
from tests.server.state.table_dump import dump_rows
from tests.support.stages import quick_first

SMALL_PACKS = PackSizeLimits(content_bytes_min=10, pack_bytes_max=20_000)
NO_PACKS = PackSizeLimits(content_bytes_min=10**6)


def open_machine(path: Path, sizes: PackSizeLimits = SMALL_PACKS) -> StateMachine:
    return StateMachine(path, version=FORMAT_VERSION, packs=sizes)


@pytest.fixture
def driver(tmp_path: Path) -> Iterator[Driver]:
    with Driver(tmp_path / "state.db", open_machine) as driver:
        yield driver


def pack_files(path: Path) -> list[Path]:
    return sorted(path.with_name(f"{path.name}-packs").glob("*"))


def pack_locations(path: Path) -> list[PackLocation]:
    with closing(sqlite3.connect(path)) as db:
        return [
            PackLocation.decode(data)
            for (data,) in db.execute("SELECT data FROM content WHERE typeof(data) = 'integer'")
        ]


def random_entry(rng: random.Random, index: int) -> list[bytes]:
    """Return an entry of random puts, appends, deletions and prunes, some of which are rejected."""
    commands = []
    for _ in range(rng.randint(1, 6)):
        path, data = f"/{rng.randint(1, 30)}", rng.randbytes(rng.choice((0, 5, 50, 500, 5_000)))
        command = rng.choice(
            (
                CommitFile(path, len(data), data=data),
                CommitFile(path, len(data), data=data),
                CommitFile(path, len(data), data=data, if_match=rng.randint(1, 50)),
                Append(path, len(data), data=data, create=True),
                Remove(path),
                Prune(),
            )
        )
        commands.append(encode(Envelope(command, index * 1_000)))
    return commands


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", quick_first(2, range(5)))
def test_node_with_packs_has_the_same_state_as_a_node_without(tmp_path: Path, seed: int) -> None:
    """This holds across restarts, checkpoints and repacking, even with very small packs."""
    rng = random.Random(seed)
    settings = encode(Envelope(SetSettings({"history_age_s": 5, "history_versions": 2}), 1))
    with (
        Driver(tmp_path / "rows", partial(open_machine, sizes=NO_PACKS)) as rows,
        CheckedDriver(tmp_path / "packs", open_machine) as packed,
    ):
        assert rows.apply_entry(settings) == packed.apply_entry(settings)
        for index in range(2, 200):
            entry = random_entry(rng, index)
            assert rows.apply_entry(*entry) == packed.apply_entry(*entry)
            assert rows.machine.state_hash == packed.machine.state_hash
            for _ in range(rng.randint(0, 3)):
                packed.machine.space.reclaim(rng.choice((0, 2**16, 2**30)), rng.choice([*DiskPressure]))
            if rng.random() < 0.05:
                packed.machine.wal.checkpoint()
            if rng.random() < 0.05:
                packed.reopen()
            if index % 20 == 0:
                assert list(dump_rows(rows.path)) == list(dump_rows(packed.path))
        assert pack_locations(packed.path)


@pytest.mark.parametrize("lost", ["all", "the end", "a sector"])
def test_losing_unsynced_pack_bytes_reverts_to_the_last_checkpoint(tmp_path: Path, lost: str) -> None:
    """After the simulated power failure, the WAL has the transactions but the packs lack their bytes."""
    live, dead = tmp_path / "live", tmp_path / "dead"
    live.mkdir()
    with Driver(live / "state.db", open_machine) as driver:
        driver.put("/old", b"o" * 3_000)
        driver.machine.wal.checkpoint()
        before = list(dump_rows(driver.path))
        synced = pack_files(driver.path)[0].stat().st_size
        driver.put("/new", b"n" * 3_000)
        driver.put("/newer", b"n" * 3_000)
        shutil.copytree(live, dead)
    with pack_files(dead / "state.db")[0].open("r+b") as file:
        if lost == "a sector":
            file.seek(synced + 1_000)
            file.write(bytes(512))
        else:
            file.truncate(synced + (0 if lost == "all" else 5_000))
    with Driver(dead / "state.db", open_machine) as driver:
        assert driver.machine.applied_index == 1
        assert list(dump_rows(driver.path)) == before
        driver.put("/new", b"n" * 3_000)
        assert driver.read("/new") == b"n" * 3_000


def test_contents_stay_in_rows_while_a_reader_blocks_emptying_the_wal(driver: Driver) -> None:
    """Part of the WAL may already be in the database, so the WAL could not be dropped after a power failure."""
    driver.put("/a", b"a" * 3_000)
    with driver.reader.transaction():
        driver.reader.applied_position()
        driver.put("/b", b"b" * 3_000)
        driver.machine.wal.checkpoint()
        size = pack_files(driver.path)[0].stat().st_size
        driver.put("/c", b"c" * 3_000)
        assert pack_files(driver.path)[0].stat().st_size == size
        assert len(pack_locations(driver.path)) == 2
    driver.machine.wal.checkpoint()
    driver.reclaim()
    assert len(pack_locations(driver.path)) == 3, "it moves there later"
    assert driver.read("/c") == b"c" * 3_000


def test_pack_corruption_is_reported_with_file_and_offset(driver: Driver) -> None:
    driver.put("/a", b"a" * 3_000)
    driver.put("/b", b"b" * 3_000)
    (path,) = pack_files(driver.path)
    with path.open("r+b") as file:
        file.seek(3_100)
        file.write(b"x")
    assert driver.read("/a") == b"a" * 3_000
    message = rf"{path.name} is corrupt at offset 3008"
    with pytest.raises(CorruptData, match=message):
        driver.read("/b")
    last, size, errors = driver.reader.run_query(verify_packed_contents, 0)
    assert (last, size, len(errors)) == (None, 6_000, 1)
    assert errors[0].detail.endswith(message)
    assert not copy_database(driver.path, driver.path.with_name("copy.db"))


@pytest.mark.parametrize("how", ["flipped", "truncated", "deleted"])
def test_corruption_in_the_newest_pack_bytes_does_not_prevent_startup(driver: Driver, how: str) -> None:
    """After a clean shutdown, the table still lists these bytes as unsynced."""
    driver.put("/a", b"a" * 3_000)
    driver.close()
    (path,) = pack_files(driver.path)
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


def test_compacting_part_of_a_corrupt_content_leaves_the_rest_unreadable(driver: Driver) -> None:
    driver.put("/a", b"a" * 3_000)
    content = driver.reader.run_query(open_version, "/a").content
    pack_files(driver.path)[0].unlink()
    assert driver.do(CompactAppends(content, 0, ChunkRef(blake3(b"a" * 1_000).digest(), 1_000))).code is Code.OK
    with pytest.raises(CorruptData):
        driver.reader.run_query(read_content, content, 2_000, 3_000)


def test_database_copy_has_all_contents_in_its_rows(driver: Driver) -> None:
    for number in range(50):
        driver.put(f"/{number}", bytes([number]) * number * 20)
    copy = driver.path.with_name("copy.db")
    copy_database(driver.path, copy)
    assert pack_locations(driver.path)
    assert not pack_locations(copy)
    assert list(dump_rows(copy)) == list(dump_rows(driver.path))
    with Driver(copy, open_machine) as other:
        other.reclaim()
        assert len(pack_locations(copy)) == len(pack_locations(driver.path)), "they move to packs of its own"
        assert list(dump_rows(copy))[:10] == list(dump_rows(driver.path))[:10]


def test_mostly_dead_packs_are_evacuated_and_deleted(driver: Driver) -> None:
    driver.do(SetSettings({"history_age_s": 0, "history_versions": 0}))
    for number in range(100):
        driver.put(f"/{number}", bytes([number]) * 1_500)
    assert len(pack_files(driver.path)) == 8
    for number in range(100):
        if number % 10:
            driver.do(Remove(f"/{number}"))
    driver.now_ms += 10**6
    while driver.reader.run_query(needs_pruning, driver.now_ms):
        driver.do(Prune())
    driver.reclaim()
    assert len(pack_files(driver.path)) <= 2
    for number in range(0, 100, 10):
        assert driver.read(f"/{number}") == bytes([number]) * 1_500
    driver.reopen()
    assert driver.read("/90") == bytes([90]) * 1_500


def test_pack_is_not_deleted_while_a_reader_may_need_it(driver: Driver) -> None:
    driver.do(SetSettings({"history_age_s": 0, "history_versions": 0}))
    for number in range(30):
        driver.put(f"/{number}", bytes([number]) * 1_500)
    with driver.reader.transaction():
        driver.reader.applied_position()
        for number in range(30):
            driver.do(Remove(f"/{number}"))
        driver.now_ms += 10**6
        for _ in range(10):
            driver.do(Prune())
            driver.reclaim()
        for number in range(30):
            assert driver.read(f"/{number}") == bytes([number]) * 1_500
    assert len(pack_files(driver.path)) == 3
    driver.reclaim()
    assert len(pack_files(driver.path)) <= 1


def test_full_disk_rolls_back_the_entry(driver: Driver) -> None:
    for number in range(10):
        driver.put(f"/{number}", bytes(1_500))
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    (path,) = pack_files(driver.path)
    driver.machine.wal.checkpoint()
    resource.setrlimit(resource.RLIMIT_FSIZE, (path.stat().st_size + 100, hard))
    try:
        with pytest.raises(StorageFull, match=r"1\.pack"):
            driver.put("/full", b"f" * 1_500)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    assert driver.reader.run_query(stat_path, "/full") is None
    driver.put("/other", b"o" * 1_500)
    driver.put("/full", b"f" * 1_500)
    driver.reopen()
    assert (driver.read("/other"), driver.read("/full")) == (b"o" * 1_500, b"f" * 1_500)


def test_contents_are_packed_only_after_the_format_switch(tmp_path: Path) -> None:
    opened: Callable[[Path], StateMachine] = partial(StateMachine, version=3, packs=SMALL_PACKS)
    with Driver(tmp_path / "state.db", opened) as driver:
        driver.put("/old", b"o" * 3_000)
        assert not pack_files(driver.path)
        driver.do(SwitchFormat(3, FORMAT_VERSION))
        driver.put("/new", b"n" * 3_000)
        driver.reclaim()
        assert len(pack_locations(driver.path)) == 2
        assert (driver.read("/old"), driver.read("/new")) == (b"o" * 3_000, b"n" * 3_000)


def test_pack_files_are_accessible_only_to_their_owner(driver: Driver) -> None:
    driver.put("/a", bytes(3_000))
    (path,) = pack_files(driver.path)
    assert path.stat().st_mode & 0o777 == 0o600
    assert path.parent.stat().st_mode & 0o777 == 0o700
