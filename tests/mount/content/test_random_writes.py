"""Random changes to one file through two mounts and the client library, compared with a ``bytearray``."""

from __future__ import annotations

import ctypes
import mmap
import os
import random
from pathlib import Path

import pytest

from tests.mount.conftest import Place
from tests.support.stages import first

pytestmark = pytest.mark.cluster

SIZE_MAX = 400_000
KEEP_SIZE_AND_PUNCH = 1 | 2
libc = ctypes.CDLL(None, use_errno=True)


class File:
    """A file that receives random operations, and its ``expected`` contents."""

    def __init__(self, place: Place, seed: int) -> None:
        self._place, self._draw = place, random.Random(seed)
        self.expected = bytearray()
        self._files: list[int] = []  # open at ``self._folder``
        self._folder: Path = place.here
        (place.here / "file").touch()

    def step(self) -> None:
        draw = self._draw
        if not self._files or draw.random() < 0.1:
            self._files.append(os.open(self._folder / "file", os.O_RDWR | draw.choice([0, 0, os.O_APPEND])))
        draw.choice([
            self._write, self._write, self._write, self._read, self._read, self._read_all, self._resize, self._punch,
            self._write_mapped, self._sync, self._close, self._close, self._change_elsewhere,
        ])()  # fmt: skip

    def _range(self) -> tuple[int, int]:
        start = self._draw.choice([0, len(self.expected), self._draw.randrange(SIZE_MAX)])
        length = self._draw.choice([1, 100, 4096, self._draw.randrange(1, 150_000)])
        return start, max(start, min(SIZE_MAX, start + length))

    def _write(self) -> None:
        (start, stop), file = self._range(), self._draw.choice(self._files)
        data = self._draw.randbytes(stop - start)
        if self._appends(file):
            start = len(self.expected)
            os.write(file, data)
        else:
            os.pwrite(file, data, start)
        if data:
            self.expected.extend(bytes(max(0, start - len(self.expected))))
            self.expected[start : start + len(data)] = data

    def _appends(self, file: int) -> bool:
        flags = next(line for line in Path(f"/proc/self/fdinfo/{file}").read_text().splitlines() if "flags" in line)
        return bool(int(flags.split()[1], 8) & os.O_APPEND)

    def _read(self) -> None:
        start, stop = self._range()
        assert os.pread(self._draw.choice(self._files), stop - start, start) == self.expected[start:stop]

    def _read_all(self) -> None:
        assert os.fstat(self._files[-1]).st_size == len(self.expected)
        assert (self._folder / "file").read_bytes() == self.expected

    def _resize(self) -> None:
        size = self._draw.choice([0, self._draw.randrange(SIZE_MAX)])
        os.ftruncate(self._draw.choice(self._files), size)
        self.expected = self.expected[:size].ljust(size, b"\0")

    def _punch(self) -> None:
        start, stop = self._range()
        if start < stop:
            place = ctypes.c_long(start), ctypes.c_long(stop - start)
            assert libc.fallocate(self._files[0], KEEP_SIZE_AND_PUNCH, *place) == 0
            self.expected[start:stop] = bytes(len(self.expected[start:stop]))

    def _write_mapped(self) -> None:
        if self.expected:
            with mmap.mmap(self._files[0], len(self.expected)) as mapped:
                start = self._draw.randrange(len(self.expected))
                data = self._draw.randbytes(min(5000, len(self.expected) - start))
                assert mapped[start : start + 100] == self.expected[start : start + 100]
                mapped[start : start + len(data)] = data
                mapped.flush()
            self.expected[start : start + len(data)] = data

    def _sync(self) -> None:
        os.fsync(self._draw.choice(self._files))

    def _close(self) -> None:
        """Close all descriptors, and continue on a random mount, which must see the closed data."""
        while self._files:
            os.close(self._files.pop())
        self._folder = self._draw.choice([self._place.here, self._place.there])

    def _change_elsewhere(self) -> None:
        self._close()
        path, data = f"{self._place.path}/file", self._draw.randbytes(1000)
        if self._draw.random() < 0.5:
            self._place.fs.append(path, data)
            self.expected += data
        else:
            self._place.fs.write(path, data)
            self.expected = bytearray(data)


@pytest.mark.parametrize("seed", first(3, range(60)))
def test_any_changes(place: Place, seed: int) -> None:
    file = File(place, seed)
    for _ in range(120):
        file.step()
