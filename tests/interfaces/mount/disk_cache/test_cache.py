"""The disk cache returns the right bytes or a miss, whatever happens to its files, and stays within its limit."""

import asyncio
import fcntl
import os
import random
import shutil
import stat
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from blake3 import blake3

from raftfs.client.api.chunk_lists import ChunkWithOffset
from raftfs.errors import ConfigError
from raftfs.interfaces.mount.disk_cache.cache import MOUNT_CACHE_READ_THREADS
from raftfs.interfaces.mount.disk_cache.chunk_file import ChunkRange
from raftfs.interfaces.mount.disk_cache.directory import CacheDirectory
from tests.interfaces.mount.disk_cache.caches import PATIENT, running_cache
from tests.support.host_resources import MIB
from tests.support.small_disks import small_disk

DATA = random.Random(1).randbytes(200_000)
CHUNK = ChunkWithOffset(0, blake3(DATA).hexdigest(), len(DATA))
WHOLE = ChunkRange(CHUNK, 0, len(DATA))
RECORD_BYTES = 32 * 1024 + 16


async def _store(directory: Path, data: bytes = DATA) -> None:
    async with running_cache(directory) as cache:
        cache.keep(WHOLE, memoryview(data))


def _chunk_files(directory: Path) -> list[Path]:
    return sorted(directory.glob("*/*.chunk"))


def _digest(number: int) -> str:
    return f"{number:064x}"


def _overwrite(file: Path, offset: int, data: bytes) -> None:
    with file.open("r+b") as opened:
        os.pwrite(opened.fileno(), data, offset)


async def test_every_range_survives_a_restart(tmp_path: Path) -> None:
    await _store(tmp_path)
    edges = [0, 1, 32_767, 32_768, 32_769, 196_608, len(DATA) - 1, len(DATA)]
    async with running_cache(tmp_path) as cache:
        for start, stop in [(start, stop) for start in edges for stop in edges if start < stop]:
            assert await cache.read([ChunkRange(CHUNK, start, stop)]) == DATA[start:stop]
            assert cache.read_now([ChunkRange(CHUNK, start, stop)]) in (DATA[start:stop], None)


async def test_data_with_another_digest_is_not_stored(tmp_path: Path) -> None:
    await _store(tmp_path, DATA[::-1])
    assert not _chunk_files(tmp_path)


DAMAGE: dict[str, Callable[[Path], object]] = {
    "flipped bit": lambda file: _overwrite(file, 5, bytes([DATA[5] ^ 1])),
    "zeros after a crash": lambda file: _overwrite(file, 0, bytes(file.stat().st_size)),
    "misplaced block": lambda file: _overwrite(file, 0, file.read_bytes()[RECORD_BYTES : 2 * RECORD_BYTES]),
    "truncated": lambda file: os.truncate(file, 2 * RECORD_BYTES),
    "deleted": Path.unlink,
    "directory deleted": lambda file: shutil.rmtree(file.parent.parent),
}


@pytest.mark.parametrize("damage", DAMAGE)
async def test_damage_after_the_first_use_is_a_miss_and_is_repaired(tmp_path: Path, damage: str) -> None:
    directory = tmp_path / "cache"
    await _store(directory)
    async with running_cache(directory) as cache:
        assert await cache.read([WHOLE]) == DATA
        await asyncio.gather(*cache._fills.values())
        DAMAGE[damage](*_chunk_files(directory))
        assert cache.read_now([WHOLE]) in (DATA, None)
        assert await cache.read([WHOLE]) is None
        await _store(directory)
        assert await cache.read([WHOLE]) == DATA


async def test_file_of_another_chunk_is_a_miss(tmp_path: Path) -> None:
    await _store(tmp_path)
    (file,) = _chunk_files(tmp_path)
    file.rename(file.with_stem(_digest(1)))
    async with running_cache(tmp_path) as cache:
        assert await cache.read([WHOLE._replace(chunk=CHUNK._replace(digest=_digest(1)))]) is None


async def test_files_are_private_and_a_shared_directory_is_rejected(tmp_path: Path) -> None:
    await _store(tmp_path / "cache")
    assert {stat.S_IMODE(path.stat().st_mode) for path in tmp_path.rglob("*")} == {0o700, 0o600}
    _chunk_files(tmp_path / "cache")[0].parent.chmod(0o750)
    with pytest.raises(ConfigError, match="mode 0700"):
        await _store(tmp_path / "cache")


async def test_hung_disk_is_a_miss(tmp_path: Path) -> None:
    await _store(tmp_path)
    reading, writing = os.pipe()
    async with running_cache(tmp_path, PATIENT._replace(read_s=0.01)) as cache:
        for _ in range(MOUNT_CACHE_READ_THREADS):
            cache._readers.submit(os.read, reading, 1)
        try:
            assert await cache.read([WHOLE]) is None
        finally:
            os.close(writing)
    cache._readers.shutdown()
    os.close(reading)


def test_two_mounts_share_the_limit_and_spare_other_files(tmp_path: Path) -> None:
    directories = [CacheDirectory(tmp_path, 2 * MIB, lock_s=60) for _ in range(2)]
    directories[0].create()
    others = [tmp_path / f"{_digest(0)}.chunk", directories[0].path / "notes.chunk", directories[0].path / _digest(0)]
    for other in others:
        other.write_bytes(b"mine")
    (directories[0].path / f"{_digest(999)}.chunk").symlink_to(others[0])

    def write(number: int) -> None:
        directories[number % 2].write(_digest(number), DATA)
        with directories[0]._locked():
            assert sum(file.lstat().st_blocks * 512 for file in directories[0].path.iterdir()) <= 2 * MIB
            if number % 7 == 0:
                (directories[0].path / "usage").write_bytes(b"0" * 20 + b" 00000000\n")

    with ThreadPoolExecutor(2) as threads:
        list(threads.map(write, range(60)))
    assert len(_chunk_files(tmp_path)) > 6
    CacheDirectory(tmp_path, 0).recount()
    assert [file.stem for file in _chunk_files(tmp_path)] == [_digest(999), "notes"]
    assert [other.read_bytes() for other in others] == [b"mine"] * 3


def test_eviction_takes_the_least_recently_used_and_frees_open_files(tmp_path: Path) -> None:
    directory = CacheDirectory(tmp_path, MIB)
    for number in range(4):
        directory.write(_digest(number), DATA)
    with _chunk_files(tmp_path)[1].open("rb") as evicted:
        for number, file in enumerate(_chunk_files(tmp_path)):
            os.utime(file, (number, number))
        os.close(directory.open(_digest(0)))
        directory.write(_digest(4), DATA)
        assert [file.stem for file in _chunk_files(tmp_path)] == [_digest(0), _digest(3), _digest(4)]
        assert evicted.read() == b""


def test_frozen_lock_holder_only_stops_writes(tmp_path: Path) -> None:
    directory = CacheDirectory(tmp_path, MIB, lock_s=0.01)
    directory.write(_digest(0), DATA)
    with directory._opened() as descriptor:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        with pytest.raises(TimeoutError):
            directory.write(_digest(1), DATA)
        os.close(directory.open(_digest(0)))


async def test_full_and_read_only_disks(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with small_disk(tmp_path, 2 * MIB):
        directory = CacheDirectory(tmp_path, 64 * MIB)
        for number in range(20):
            directory.write(_digest(number), DATA)
            assert shutil.disk_usage(tmp_path).free > 200_000, "the cache leaves a tenth of the disk free"
        CacheDirectory(tmp_path, 0).recount()
        (tmp_path / "other").write_bytes(bytes(shutil.disk_usage(tmp_path).free))
        await _store(tmp_path)
        assert "almost full" in caplog.text
        (tmp_path / "other").unlink()
        await _store(tmp_path)
        await asyncio.to_thread(subprocess.run, ["mount", "-o", "remount,ro", tmp_path], check=True)
        async with running_cache(tmp_path) as cache:
            assert await cache.read([WHOLE]) == DATA
        cache._readers.shutdown()
        await _store(tmp_path / "new")
        assert "Read-only file system" in caplog.text
