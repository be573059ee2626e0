"""Corruption of the database or its WAL while the state is open: no query or entry may use a corrupt page."""

import random
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftfs.errors import CorruptData, Unavailable
from raftfs.server.state import Reader, copy_database
from raftfs.server.state.commands import CommitFile
from raftfs.server.state.reads.entries import open_version
from raftfs.server.state.storage import read_hooks
from raftfs.server.state.storage.page_checksums import PAGE_BYTES, CorruptPage
from raftfs.server.state.storage.page_verifier import StateCorrupt
from raftfs.server.state.storage.schema import SQLITE_ERRORS, open_reader, translate_error_or_abort
from tests.server.state.driver import Driver
from tests.server.state.storage.inline_contents import open_without_packs, put
from tests.support.corruption import flip_bit_in_place, flip_bit_of_marker

ORDER = b"account=4711 amount=1000"
LONG = random.Random(1).randbytes(20_470)  # its last overflow page is not full, so newer SQLite reads only part of it


def read(driver: Driver, path: str) -> bytes | None:
    """Read a file through a new reader, which has no cached pages."""
    with closing(Reader(driver.path)) as reader:
        found = reader.run_query(open_version, path)
    assert found is not None
    return found.data


@pytest.fixture
def driver(tmp_path: Path) -> Iterator[Driver]:
    """A state whose pages are all in the database file, and not in the writer's cache."""
    with Driver(tmp_path / "state.db", open_without_packs) as driver:
        put(driver, "/order", ORDER)
        put(driver, "/long", LONG)
        for number in range(60):
            put(driver, f"/{number:0200}", b"x")  # long names, so that the indexes have interior pages
        driver.reopen()
        yield driver


def check_all_pages(path: Path) -> None:
    """Make SQLite read every page of every table and index."""
    with closing(open_reader(path)) as db:
        try:
            db.execute("SELECT sum(pgsize) FROM dbstat").fetchall()
            for (table,) in db.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall():
                db.execute(f"SELECT * FROM {table}").fetchall()
        except SQLITE_ERRORS as error:
            raise translate_error_or_abort(path, error) from error


def test_flipped_bit_in_any_page_fails_the_query(driver: Driver) -> None:
    with closing(open_reader(driver.path)) as db:
        try:
            pages = [page for (page,) in db.execute("SELECT pageno FROM dbstat")]
        except sqlite3.OperationalError:
            pytest.skip("this SQLite lacks the table dbstat")
    rng = random.Random(2)
    for page in pages:
        offset = (page - 1) * PAGE_BYTES + rng.randrange(PAGE_BYTES)
        flip_bit_in_place(driver.path, offset)
        with pytest.raises(StateCorrupt):
            check_all_pages(driver.path)
        flip_bit_in_place(driver.path, offset)
    check_all_pages(driver.path)


@pytest.mark.parametrize(("path", "data"), [("/order", ORDER), ("/long", LONG)], ids=["row", "overflow page"])
def test_corrupt_file_is_not_served_and_is_corrected(driver: Driver, path: str, data: bytes) -> None:
    offset = flip_bit_of_marker(driver.path, data[-20:])
    with pytest.raises(Unavailable, match=f"state.db: page {offset // PAGE_BYTES + 1}, at offset"):
        read(driver, path)
    assert driver.machine.integrity.try_correct_bit_flips(driver.machine.integrity.corruption.result(0))
    assert read(driver, path) == data


def test_flipped_bit_in_the_file_header_is_corrected(driver: Driver) -> None:
    for offset in (0, 16, 18, 19, 20, 28, 44, 56, 60, 68):
        flip_bit_in_place(driver.path, offset)
        with pytest.raises(StateCorrupt):
            read(driver, "/order")
        assert driver.machine.integrity.try_correct_bit_flips(driver.machine.integrity.corruption.result(0))
        driver.reopen()
        assert read(driver, "/order") == ORDER


def test_entry_that_reads_a_corrupt_page_is_not_applied(driver: Driver) -> None:
    applied = driver.machine.applied_index
    flip_bit_of_marker(driver.path, b"order")
    with pytest.raises(StateCorrupt):
        put(driver, "/order", b"new")
    assert driver.machine.applied_index == applied
    driver.machine.wal.checkpoint()
    with pytest.raises(CorruptPage):
        driver.machine.integrity.verify_pages(1, 10_000)


def test_corrupt_page_is_not_copied_into_a_state_snapshot(driver: Driver, tmp_path: Path) -> None:
    flip_bit_of_marker(driver.path, ORDER)
    with pytest.raises(StateCorrupt):
        copy_database(driver.path, tmp_path / "copy.db")


def test_truncated_database_is_not_read_as_zeros(driver: Driver) -> None:
    with driver.path.open("r+b") as file:
        file.truncate(file.read().index(LONG[-20:]) + 10)
    with pytest.raises(StateCorrupt):
        driver.reader.run_query(open_version, "/long")


def test_corrupt_frame_is_neither_served_nor_checkpointed(driver: Driver) -> None:
    put(driver, "/new", b"only in the WAL")
    flip_bit_of_marker(driver.path.with_name("state.db-wal"), b"only in the WAL")
    with pytest.raises(StateCorrupt, match=r"state\.db-wal: page"):
        read(driver, "/new")
    with pytest.raises(CorruptPage, match=r"state\.db-wal: page"):
        driver.machine.integrity.verify_pages(1, 1)
    before = driver.path.read_bytes()
    with pytest.raises(StateCorrupt):
        driver.machine.wal.checkpoint()
    assert driver.path.read_bytes() == before
    assert driver.machine.integrity.try_correct_bit_flips(driver.machine.integrity.corruption.result(0))
    driver.reopen()
    assert read(driver, "/new") == b"only in the WAL"


def test_frame_that_cannot_be_corrected_is_dropped_at_the_next_start(driver: Driver) -> None:
    applied, wal = driver.machine.applied_index, driver.path.with_name("state.db-wal")
    put(driver, "/new", b"only in the WAL")
    flip_bit_in_place(wal, flip_bit_of_marker(wal, b"only in the WAL") + 1)
    with pytest.raises(StateCorrupt):
        read(driver, "/new")
    assert not driver.machine.integrity.try_correct_bit_flips(driver.machine.integrity.corruption.result(0))
    driver.reopen()
    assert driver.machine.applied_index == applied


def test_pages_of_an_unfinished_checkpoint_are_accepted(driver: Driver) -> None:
    put(driver, "/long", LONG[::-1])
    with driver.reader.transaction():
        driver.reader.revision()
        driver.do(CommitFile("/empty", 0, data=b""))
        assert not driver.machine.wal.try_empty()
        assert read(driver, "/long") == LONG[::-1]
    assert not driver.machine.integrity.corruption.done()


def test_without_verified_reads_a_corrupt_page_still_gets_no_new_checksum(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", lambda path: open_without_packs(path, verify_reads=False)) as driver:
        put(driver, "/order", ORDER)
        driver.reopen()
        flip_bit_of_marker(driver.path, ORDER)
        put(driver, "/neighbor", b"in the same page")
        with pytest.raises(CorruptData, match=r"state\.db: page"):
            driver.machine.wal.checkpoint()
        assert not driver.machine.integrity.try_correct_bit_flips(driver.machine.integrity.corruption.result(0))


def test_default_vfs_is_found_without_exported_functions() -> None:
    found = read_hooks._default_vfs_by_layout()
    assert found is not None
    assert read_hooks._default_vfs_by_symbol() in (found, None)
    assert read_hooks._read_memory(8, 8) == b""
