"""Every kind of source stores the same bytes on both sides of every size threshold, and runs on the calling thread."""

import gzip
import io
import random
import subprocess
import sys
import tarfile
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path, PurePosixPath
from typing import Any

import pytest

from raftfs import AsyncClient, Client, errors, limits
from raftfs.client.api.staging import _BATCHED_BYTES_MAX
from raftfs.client.http.body import _UNRELIABLE_SIZE_MAX
from raftfs.client.http.spool import TRANSACTION_MEMORY_BYTES_MAX
from raftfs.client.progress import Progress

SMALL = {0, _UNRELIABLE_SIZE_MAX, limits.INLINE_BYTES_MAX, _BATCHED_BYTES_MAX, limits.BUFFERED_BODY_BYTES_MAX}
LARGE = {limits.CHUNK_BYTES, limits.WRITTEN_PART_BYTES, TRANSACTION_MEMORY_BYTES_MAX}
LARGE |= {limits.WRITTEN_PART_BYTES + limits.CLIENT_BLOCK_BYTES, limits.WRITE_BUFFERS_BYTES_MAX}
THRESHOLDS = [*sorted(SMALL), *(pytest.param(size, marks=pytest.mark.deep) for size in sorted(LARGE))]


class OnlyRead(io.BufferedIOBase):
    """Returns less than was requested, and inherits a ``read1`` that raises."""

    def __init__(self, data: bytes, check: Callable[[], None]) -> None:
        self._file = io.BytesIO(data)
        self._check = check

    def read(self, size: int | None = -1) -> bytes:
        self._check()
        return self._file.read(3000)


class HexDecoder:
    """Delegates all methods but ``read``, so it reports the wrong size."""

    def __init__(self, data: bytes, check: Callable[[], None]) -> None:
        self._file = io.BytesIO(data.hex().encode())
        self._check = check

    def __getattr__(self, name: str) -> Any:
        self._check()
        return getattr(self._file, name)

    def read(self, size: int) -> bytes:
        self._check()
        return bytes.fromhex(self._file.read(2 * size).decode())


def reuse_buffer(data: bytes, check: Callable[[], None]) -> Iterator[Any]:
    buffer = bytearray()
    for start in range(0, len(data), 1000):
        check()
        buffer[:] = data[start : start + 1000]
        yield buffer
        yield b""


def iter_sources(data: bytes, local: Path, check: Callable[[], None]) -> Iterator[Any]:
    """Yield sources of ``data``, and close or overwrite them at the end."""
    mutable = bytearray(data)
    yield from (data, mutable, memoryview(mutable), [data[:1], data[1:]])
    mutable.reverse()
    yield from (reuse_buffer(data, check), OnlyRead(data, check), HexDecoder(data, check))
    local.write_bytes(b"skipped" + data)
    with ExitStack() as files:
        spooled = files.enter_context(tempfile.SpooledTemporaryFile(10_000))
        spooled.write(local.read_bytes())
        packed = gzip.GzipFile(fileobj=io.BytesIO(gzip.compress(local.read_bytes(), 0)))
        for file in (io.BytesIO(local.read_bytes()), local.open("rb"), local.open("rb", 0), spooled, packed):
            files.callback(file.close)
            file.seek(len(b"skipped"))
            yield file
    member = tarfile.TarInfo("member")
    member.size = len(data)
    with tarfile.open(fileobj=io.BytesIO(member.tobuf() + data + bytes(2048)), mode="r|") as archive:
        yield archive.extractfile(next(iter(archive)))
    if sys.platform != "win32":
        for buffering in (0, -1):
            with subprocess.Popen(["tail", "-c", "+8", local], buffering, stdout=subprocess.PIPE) as process:
                yield process.stdout


def require_this_thread() -> Callable[[], None]:
    caller = threading.current_thread()

    def check() -> None:
        assert threading.current_thread() is caller

    return check


@pytest.mark.parametrize("threshold", THRESHOLDS)
def test_blocking_calls(blocking: Client, folder: str, tmp_path: Path, threshold: int) -> None:
    for size in (threshold, threshold + 1):
        data = random.Random(0).randbytes(size)
        for method in ("write", "append"):
            top = PurePosixPath(folder, f"{size}-{method}")
            blocking.mkdir(top, parents=True)
            for number, source in enumerate(iter_sources(data, tmp_path / "f", require_this_thread())):
                getattr(blocking, method)(top / str(number), source)
            with blocking.transaction() as tx:
                for number, source in enumerate(iter_sources(data, tmp_path / "f", require_this_thread())):
                    getattr(tx, method)(top / f"tx-{number}", source)
            is_intact = {entry.name: blocking.read(entry.path) == data for entry in blocking.list(top)}
            assert len(is_intact) == 2 * (number + 1)
            assert all(is_intact.values()), (top, is_intact)


@pytest.mark.parametrize("threshold", THRESHOLDS)
async def test_asynchronous_write_with_checksum(fs: AsyncClient, folder: str, tmp_path: Path, threshold: int) -> None:
    def require_worker() -> None:
        assert threading.current_thread() is not loop_thread

    loop_thread = threading.current_thread()
    for size in (threshold, threshold + 1):
        data = random.Random(0).randbytes(size)
        for source in iter_sources(data, tmp_path / "f", require_worker):
            await fs.write(folder, source, checksum=True)
            assert await fs.read(folder) == data, type(source)


@pytest.mark.parametrize("size", [10, limits.WRITTEN_PART_BYTES + 2 * limits.CLIENT_BLOCK_BYTES])
def test_put_get_and_a_reused_buffer(blocking: Client, folder: str, size: int) -> None:
    class Target(io.BytesIO):
        def write(self, data: Any) -> Any:  # returns nothing, like Django's response
            check()
            super().write(data)

    check = require_this_thread()
    seen: list[Progress] = []
    data = random.Random(0).randbytes(size)
    blocking.put(Target(data), f"{folder}/a", parents=True, progress=seen.append)
    assert seen[-1].done_bytes == seen[0].total_bytes == size
    buffer = Target()
    blocking.get(f"{folder}/a", buffer)
    with blocking.transaction() as tx:
        for name in "bc":
            buffer.seek(0)
            tx.write(f"{folder}/{name}", buffer)
            assert buffer.tell() == 0
            buffer.truncate(5)
    assert [blocking.read(f"{folder}/{name}") for name in "bc"] == [data, data[:5]]


def test_source_that_fails_or_never_ends_stores_nothing(blocking: Client, folder: str) -> None:
    class NotReady(io.RawIOBase):
        def readinto(self, buffer: Any) -> None:
            return None

    def fail(size: int) -> Iterator[bytes]:
        yield bytes(size)
        raise ZeroDivisionError

    for size in (1, 2 * limits.WRITTEN_PART_BYTES):
        with pytest.raises(ZeroDivisionError):
            blocking.write(folder, fail(size))
    with pytest.raises(BlockingIOError):
        blocking.write(folder, NotReady())
    with pytest.raises(errors.DeadlineExceeded):
        blocking.write(folder, iter(bytes, None), timeout=0.1)
    assert not blocking.exists(folder)


def test_transaction_without_temporary_space_commits_nothing(
    blocking: Client, folder: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def ignore_the_error() -> None:
        with blocking.transaction() as tx:
            tx.write(folder, [b"small"])
            with pytest.raises(FileNotFoundError, match="TMPDIR"):
                tx.append(folder, [bytes(TRANSACTION_MEMORY_BYTES_MAX)])

    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    with pytest.raises(FileNotFoundError, match="TMPDIR"):
        ignore_the_error()
    assert not blocking.exists(folder)
