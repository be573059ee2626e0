"""A view shows exactly one commit of a database that is being written, or says that it no longer can."""

import os
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from raftfs.errors import CorruptData
from raftfs.server.state import Reader
from raftfs.server.state.reads.entries import open_version
from raftfs.server.state.storage.database_view import DatabaseView
from raftfs.server.state.storage.page_checksums import sidecar_path
from tests.server.state.driver import Driver
from tests.server.state.storage.inline_contents import open_without_packs, put
from tests.support.corruption import flip_bit_of_marker

ORDER = b"account=4711 amount=1000"


@pytest.fixture
def driver(tmp_path: Path) -> Iterator[Driver]:
    with Driver(tmp_path / "state.db", open_without_packs) as driver:
        put(driver, "/order", ORDER)
        yield driver


def catch_up(view: DatabaseView, driver: Driver) -> None:
    position = driver.machine.wal.position(view.salts, view.frame_count)
    assert position is not None
    assert view.owns(position)
    view.advance(position)
    assert view.is_at(position)


@contextmanager
def viewing(driver: Driver) -> Iterator[tuple[DatabaseView, Reader]]:
    with closing(DatabaseView(driver.path)) as view:
        catch_up(view, driver)
        with closing(Reader(driver.path, view=view)) as reader:
            yield view, reader


def read(reader: Reader, path: str) -> bytes | None:
    found = reader.run_query(open_version, path)
    return None if found is None else found.data


def test_view_shows_a_commit_only_after_advancing_to_it(driver: Driver) -> None:
    with viewing(driver) as (view, reader):
        for number in range(30):
            path = f"/{number:0200}"
            put(driver, path, b"%d" % number * 1000)
            assert read(reader, path) is None
            assert view.is_intact()
            if number % 7 == 0:
                assert driver.machine.wal.try_empty()
            catch_up(view, driver)
            assert read(reader, path) == b"%d" % number * 1000
            assert read(reader, "/order") == ORDER
            assert view.is_intact()


def test_open_transaction_of_a_view_does_not_block_a_checkpoint(driver: Driver) -> None:
    with viewing(driver) as (view, reader), reader.transaction():
        assert read(reader, "/order") == ORDER
        put(driver, "/order", b"cancelled")
        assert driver.machine.wal.try_empty()
        assert sidecar_path(driver.path, "-wal").stat().st_size == 0
        assert not view.is_intact()


def test_partial_checkpoint_of_a_later_commit_ends_the_view(driver: Driver) -> None:
    with viewing(driver) as (view, _):
        put(driver, "/order", b"cancelled")
        with driver.reader.transaction():
            driver.reader.revision()
            put(driver, "/other", b"keeps the WAL from being reused")
            assert view.is_intact()
            assert not driver.machine.wal.try_empty()
            assert not view.is_intact()


def test_view_after_a_restart_lasts_until_the_next_commit(driver: Driver) -> None:
    driver.machine.wal.checkpoint()
    os.utime(driver.path, (0, 0))  # the clock of files is too coarse for this test
    driver.reopen()
    with viewing(driver) as (view, reader):
        assert read(reader, "/order") == ORDER
        assert view.is_intact()
        put(driver, "/order", b"cancelled")
        assert not view.is_intact()
        driver.reopen()
        assert not view.is_intact()


@pytest.mark.parametrize("suffix", ["", "-wal"])
def test_corrupt_page_fails_the_query(driver: Driver, suffix: str) -> None:
    if not suffix:
        assert driver.machine.wal.try_empty()
    flip_bit_of_marker(sidecar_path(driver.path, suffix), ORDER)
    with viewing(driver) as (view, reader):
        with pytest.raises(CorruptData):
            read(reader, "/order")
        assert view.corrupt_page is not None


def test_copy_of_the_files_is_recognized(driver: Driver, tmp_path_factory: pytest.TempPathFactory) -> None:
    copy = shutil.copytree(driver.path.parent, tmp_path_factory.mktemp("copy") / "data")
    position = driver.machine.wal.position(None, 0)
    assert position is not None
    with closing(DatabaseView(copy / "state.db")) as view:
        assert not view.owns(position)


def test_reading_changes_no_file(driver: Driver) -> None:
    def files() -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in driver.path.parent.iterdir() if path.is_file()}

    before = files()
    with viewing(driver) as (_, reader):
        assert read(reader, "/order") == ORDER
    assert files() == before


def test_a_descriptor_that_cannot_be_closed_is_no_error_and_leaks_no_other(driver: Driver) -> None:
    view = DatabaseView(driver.path)
    os.close(view._wal)
    view.close()
    with pytest.raises(OSError, match="Bad file descriptor"):
        os.fstat(view._index)
