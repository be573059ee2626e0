"""Reads and small writes on the event loop that meet uncached pages and packs, on a real file system."""

import asyncio
import itertools
import os
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from raftfs.common.disk.cached_reads import CachedReads, NotCached, if_cached, when_cached
from raftfs.errors import CorruptData
from raftfs.server.state import Reader
from raftfs.server.state.commands import CommitFile, Envelope, Remove, Transaction, encode
from raftfs.server.state.reads.connection import ReadConnection
from raftfs.server.state.reads.entries import open_version, stat_path
from raftfs.server.state.storage.packs import CorruptContent
from raftfs.server.state_applier import StateApplier
from tests.server.state.driver import FINGERPRINT, Driver
from tests.server.state.table_dump import all_rows
from tests.support.corruption import flip_bit_of_marker

PATHS = [f"/bucket/file-{number:04}" for number in range(600)]


def put(path: str, data: bytes) -> CommitFile:
    return CommitFile(path, len(data), data=data, parents=True)


def fill(driver: Driver) -> None:
    driver.put("/bucket/first", parents=True)
    driver.machine.wal.try_empty()
    driver.apply_entry(*(encode(Envelope(put(path, f"content of {path}".encode()), 1)) for path in PATHS))
    driver.machine.wal.try_empty()


class ColdState(Driver):
    """Evicts everything after each load, like a kernel that is very short of memory."""

    def __init__(self, path: Path) -> None:
        super().__init__(path)
        fill(self)
        self.loads = 0
        reads = CachedReads(self._load, time.monotonic)
        reads._pending_loads = 1  # as on a busy disk; an idle one may complete even a read that does not wait
        self.reader.avoid_disk_waits(reads)
        self.packs = self.reader._db.packs

    async def _load(self, load: Callable[[], Any]) -> Any:
        self.loads += 1
        loaded = await asyncio.to_thread(load)
        self.evict()
        return loaded

    def evict(self) -> None:
        verifier = self.machine._db.verifier
        packs = [os.open(path, os.O_RDONLY) for path in self.packs.directory.iterdir()]
        for fd in (verifier.fd, verifier.wal.fd, *packs):  # closing the database would drop SQLite's locks
            os.fsync(fd)
            os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
        for fd in packs:
            os.close(fd)
        self.reader._db.execute("PRAGMA shrink_memory")


@pytest.fixture
def state(caplog: pytest.LogCaptureFixture) -> Iterator[ColdState]:
    caplog.set_level("DEBUG", "raftfs.common.disk.cached_reads")
    # ``tmp_path`` may be in memory.
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory, ColdState(Path(directory, "state.db")) as state:
        if state.packs.cached_reads is None:
            pytest.skip("the file system of /var/tmp cannot tell what is cached")
        state.evict()
        yield state


async def test_lookup_never_waits_even_if_each_loaded_page_is_evicted_again(
    state: ColdState, caplog: pytest.LogCaptureFixture
) -> None:
    assert await when_cached(state.read, PATHS[300]) == b"content of /bucket/file-0300"
    assert 3 < state.loads < 20
    assert "waits for the disk" not in caplog.text


async def test_cached_lookup_needs_no_thread(state: ColdState, caplog: pytest.LogCaptureFixture) -> None:
    expected = state.read(PATHS[300])
    assert "waits for the disk" in caplog.text  # a direct query cannot be repeated
    assert await when_cached(state.read, PATHS[300]) == expected
    assert state.loads == 0


async def test_repeated_lookup_reads_and_verifies_no_page(state: ColdState) -> None:
    """SQLite's own cache saves that. Without it, the lookup would stop at a page that the kernel has evicted."""
    expected = state.reader.run_query(stat_path, PATHS[300])
    verifier = state.machine._db.verifier
    for fd in (verifier.fd, verifier.wal.fd):
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
    assert if_cached(state.reader.run_query, stat_path, PATHS[300]) == expected


async def test_lookups_see_one_recent_state_beside_a_writer(state: ColdState) -> None:
    pair = PATHS[100], PATHS[500]
    written = 0

    def write(numbers: range) -> None:
        nonlocal written
        for number in numbers:
            state.do(Transaction([], [put(path, b"%d" % number) for path in pair]))
            written = number
            if number % 5 == 0:
                state.machine.wal.try_empty()  # later frames reuse the offsets of those that were loaded

    def read_pair() -> list[Any]:
        with state.reader.transaction():
            return [state.read(path) for path in pair]

    async def check() -> None:
        oldest = written
        first, second = await when_cached(read_pair)
        assert first == second
        assert int(first) >= oldest

    write(range(1))
    for start in range(1, 80, 8):
        state.evict()
        await asyncio.gather(check(), asyncio.to_thread(write, range(start, start + 8)), check())
    assert state.loads > 20
    assert not state.machine.integrity.corruption.done()


@pytest.mark.parametrize("missing", ["page", "pack"])
def test_miss_leaves_no_cursor_that_keeps_later_reads_stale(state: ColdState, missing: str) -> None:
    def read_with_open_cursor(db: ReadConnection) -> None:
        cursor = db.execute("SELECT name FROM dirent")
        cursor.fetchone()
        if missing == "page":
            state.evict()
        open_version(db, PATHS[300])

    state.reader.run_query(read_with_open_cursor)
    state.packs.close_files()
    with pytest.raises(NotCached) as miss:  # which keeps the traceback
        if_cached(state.reader.run_query, read_with_open_cursor)
    assert isinstance(miss.value.missing[0].file, int if missing == "page" else Path)
    state.put("/later", b"x")
    assert state.read("/later") == b"x"


async def test_many_contents_are_loaded_in_groups(state: ColdState) -> None:
    rows = state.reader._db.execute("SELECT id, data FROM content WHERE typeof(data) = 'integer' LIMIT 100").fetchall()
    assert await when_cached(state.packs.read_many, rows) == [f"content of {path}".encode() for path in PATHS[:100]]
    assert 0 < state.loads < 10


def test_resident_pages_follow_the_writer_without_the_page_cache(state: ColdState) -> None:
    scanner = Reader(state.path)
    scanner.refresh_resident_pages()
    scanner.close()
    revision = state.put(PATHS[0], b"x").revision
    state.evict()
    assert if_cached(state.reader.revision) == revision
    assert if_cached(state.stat, "/bucket").is_directory
    with pytest.raises(NotCached):
        if_cached(state.stat, PATHS[300])

    with state.reader.transaction():
        state.stat("/")
        state.put(PATHS[0], b"y")
        state.evict()
        assert if_cached(state.reader.applied_position).revision == revision


async def test_corrupt_uncached_page_is_reported(state: ColdState) -> None:
    fd = state.machine._db.verifier.fd
    os.pwrite(fd, os.pread(fd, 2**24, 0).replace(b"file-0300", b"file-03x0"), 0)
    state.evict()
    with pytest.raises(CorruptData):
        await when_cached(state.stat, PATHS[300])
    assert state.machine.integrity.corruption.done()


@pytest.mark.parametrize("damage", ["flipped", "truncated", "deleted"])
async def test_corrupt_uncached_pack_is_reported(state: ColdState, damage: str) -> None:
    (pack,) = state.packs.directory.glob("*.pack")
    row = state.reader._db.execute("SELECT id, data FROM content ORDER BY id DESC LIMIT 1").fetchone()
    if damage == "flipped":
        flip_bit_of_marker(pack, PATHS[-1].encode())
    elif damage == "truncated":
        os.truncate(pack, 100)
    else:
        pack.unlink()
    state.evict()
    with pytest.raises(CorruptContent):
        await when_cached(state.packs.read, *row)


class ShrinkingCache(CachedReads):
    """A page cache that is empty after ``hits`` more reads."""

    hits = float("inf")

    def try_read(self, fd: int, size: int, start: int) -> bytes | None:
        self.hits -= 1
        return os.pread(fd, size, start) if self.hits >= 0 else None


@pytest.mark.parametrize("acknowledged", [0, 2])
def test_miss_at_any_page_of_a_deferred_write_loses_nothing(
    state: ColdState, tmp_path: Path, acknowledged: int
) -> None:
    cache = ShrinkingCache(asyncio.to_thread, time.monotonic)
    machine = state.machine
    machine.avoid_disk_waits(cache)
    applier = StateApplier(machine)
    keys = map(str, itertools.count())

    def new_entry(*numbers: int) -> list[bytes]:
        commands = [one for at in numbers for one in (put(PATHS[at], b"new"), Remove(PATHS[at + 50], "file", False))]
        return [encode(Envelope(command, 2000, next(keys), FINGERPRINT)) for command in commands]

    with Driver(tmp_path / "state.db") as warm:
        fill(warm)
        for hits in range(50):
            machine._db.execute("PRAGMA shrink_memory")
            for _ in range(acknowledged):
                entry = new_entry(hits)
                results = warm.apply_entry(*entry)
                assert applier.try_apply_deferred(warm.machine.applied_index, 1, entry) == results
            entry = new_entry(200 + hits, 400 + hits)
            cache.hits = hits
            try:
                results = applier.try_apply_deferred(warm.machine.applied_index + 1, 1, entry)
            except NotCached:
                results = None
            cache.hits = float("inf")
            applier.commit_deferred()
            if results is not None:
                assert results == warm.apply_entry(*entry)
                break
            assert state.reader.applied_position() == warm.reader.applied_position()
            assert state.apply_entry(*entry) == warm.apply_entry(*entry)
        assert 2 < hits < 49
        assert all_rows(state.path) == all_rows(warm.path)
