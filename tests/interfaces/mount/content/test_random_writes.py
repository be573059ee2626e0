"""Random changes to one file through two mounts and the client library, compared with a ``bytearray``."""

import ctypes
import mmap
import os
import random
from pathlib import Path

import pytest

from tests.interfaces.mount.conftest import SharedDirectory
from tests.support.stages import quick_first

pytestmark = pytest.mark.cluster

SIZE_MAX = 400_000
KEEP_SIZE_AND_PUNCH = 1 | 2
libc = ctypes.CDLL(None, use_errno=True)


class ModelCheckedFile:
    """A file that receives random operations, and its ``expected`` contents."""

    def __init__(self, place: SharedDirectory, seed: int) -> None:
        self._place, self._rng = place, random.Random(seed)
        self.expected = bytearray()
        self._files: list[int] = []  # open at ``self._folder``
        self._folder: Path = place.here
        (place.here / "file").touch()

    def step(self) -> None:
        rng = self._rng
        if not self._files or rng.random() < 0.1:
            self._files.append(os.open(self._folder / "file", os.O_RDWR | rng.choice([0, 0, os.O_APPEND])))
        rng.choice(
            [
                self._write,
                self._write,
                self._write,
                self._read,
                self._read,
                self._read_all,
                self._resize,
                self._punch_hole,
                self._write_mapped,
                self._fsync,
                self._close,
                self._close,
                self._change_through_client,
            ]
        )()

    def _random_range(self) -> tuple[int, int]:
        start = self._rng.choice([0, len(self.expected), self._rng.randrange(SIZE_MAX)])
        length = self._rng.choice([1, 100, 4096, self._rng.randrange(1, 150_000)])
        return start, max(start, min(SIZE_MAX, start + length))

    def _write(self) -> None:
        (start, stop), file = self._random_range(), self._rng.choice(self._files)
        data = self._rng.randbytes(stop - start)
        if self._is_append_mode(file):
            start = len(self.expected)
            os.write(file, data)
        else:
            os.pwrite(file, data, start)
        if data:
            self.expected.extend(bytes(max(0, start - len(self.expected))))
            self.expected[start : start + len(data)] = data

    def _is_append_mode(self, file: int) -> bool:
        flags = next(line for line in Path(f"/proc/self/fdinfo/{file}").read_text().splitlines() if "flags" in line)
        return bool(int(flags.split()[1], 8) & os.O_APPEND)

    def _read(self) -> None:
        start, stop = self._random_range()
        assert os.pread(self._rng.choice(self._files), stop - start, start) == self.expected[start:stop]

    def _read_all(self) -> None:
        assert os.fstat(self._files[-1]).st_size == len(self.expected)
        assert (self._folder / "file").read_bytes() == self.expected

    def _resize(self) -> None:
        size = self._rng.choice([0, self._rng.randrange(SIZE_MAX)])
        os.ftruncate(self._rng.choice(self._files), size)
        self.expected = self.expected[:size].ljust(size, b"\0")

    def _punch_hole(self) -> None:
        start, stop = self._random_range()
        if start < stop:
            span = ctypes.c_long(start), ctypes.c_long(stop - start)
            assert libc.fallocate(self._files[0], KEEP_SIZE_AND_PUNCH, *span) == 0
            self.expected[start:stop] = bytes(len(self.expected[start:stop]))

    def _write_mapped(self) -> None:
        if self.expected:
            with mmap.mmap(self._files[0], len(self.expected)) as mapped:
                start = self._rng.randrange(len(self.expected))
                data = self._rng.randbytes(min(5000, len(self.expected) - start))
                assert mapped[start : start + 100] == self.expected[start : start + 100]
                mapped[start : start + len(data)] = data
                mapped.flush()
            self.expected[start : start + len(data)] = data

    def _fsync(self) -> None:
        os.fsync(self._rng.choice(self._files))

    def _close(self) -> None:
        """Close all descriptors, and continue on a random mount, which must see the closed data."""
        while self._files:
            os.close(self._files.pop())
        self._folder = self._rng.choice([self._place.here, self._place.there])

    def _change_through_client(self) -> None:
        self._close()
        path, data = f"{self._place.path}/file", self._rng.randbytes(1000)
        if self._rng.random() < 0.5:
            self._place.fs.append(path, data)
            self.expected += data
        else:
            self._place.fs.write(path, data)
            self.expected = bytearray(data)


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", quick_first(3, range(60)))
def test_random_changes_match_a_bytearray(place: SharedDirectory, seed: int) -> None:
    file = ModelCheckedFile(place, seed)
    for _ in range(120):
        file.step()
