"""A client's disk: ext4 in an image file, which can lose power or fill up.

The servers' power-cut file system does not serve here, because clients also need links and ``syncfs``.
"""

import fcntl
import os
import random
import struct
from contextlib import suppress
from pathlib import Path
from typing import Final, Self

from tests.fault_injection.nemesis.machine import run_program

_EXT4_IOC_SHUTDOWN: Final = 0x8004587D
_COMMIT_JOURNAL: Final = 1  # names survive, but not the data in the page cache
_DROP_JOURNAL: Final = 2
_BLOCK_BYTES: Final = 4096
# Without timed commits and the implicit flush of a replaced file, only the client's own flushes protect its data.
_MOUNT_OPTIONS: Final = "loop,commit=600,noauto_da_alloc"


class ClientDisk:
    """A file system that is mounted at ``path`` during a ``with`` block. Raises CannotRun if that is impossible."""

    def __init__(self, directory: Path, size: int) -> None:
        self.path = directory / "disk"
        self._image = directory / "disk.img"
        self._ballast = self.path / "ballast"
        self._size = size

    def __enter__(self) -> Self:
        self.path.mkdir(parents=True)
        run_program("mkfs.ext4", "-q", "-m", "0", "-b", str(_BLOCK_BYTES), str(self._image), f"{self._size // 1024}k")
        self._mount()
        self._ballast.touch()
        return self

    def __exit__(self, *_: object) -> None:
        run_program("umount", "--lazy", str(self.path), check=False)
        self._image.unlink()

    def _mount(self) -> None:
        run_program("mount", "-o", _MOUNT_OPTIONS, str(self._image), str(self.path))

    def flush(self) -> None:
        run_program("sync", "--file-system", str(self.path))

    def cut_power(self, rng: random.Random) -> None:
        """Lose a random part of what was not flushed. All access fails until ``power_on``."""
        assert self.path.is_mount(), "this would shut down the file system of the machine"
        journal = rng.choice([_COMMIT_JOURNAL, _COMMIT_JOURNAL, _DROP_JOURNAL])
        if journal == _COMMIT_JOURNAL:
            self._write_back_some_files(rng)
        root = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(root, _EXT4_IOC_SHUTDOWN, struct.pack("I", journal))
        finally:
            os.close(root)

    def _write_back_some_files(self, rng: random.Random) -> None:
        """The kernel may write any file early, such as a record before the data that it describes."""
        share = rng.choice([0, 0.5, 0.8])
        for path in sorted(self.path.rglob("*")):
            if not path.is_symlink() and path.is_file() and rng.random() < share:
                with suppress(FileNotFoundError), path.open("rb") as file:  # a killed process may finish a rename
                    os.fsync(file.fileno())

    def power_on(self) -> None:
        """Mount what has survived."""
        run_program("umount", "--lazy", str(self.path))
        # Another test's mount namespace may hold on to the dead file system, which the same image would bring back.
        copy = self._image.with_suffix(".copy")
        run_program("cp", "--sparse=always", str(self._image), str(copy))
        copy.replace(self._image)
        self._mount()

    def fill(self, free_bytes: int) -> None:
        """Take all space but ``free_bytes``."""
        with self._ballast.open("r+b") as file:
            size = 0
            for step in (256 * _BLOCK_BYTES, _BLOCK_BYTES):
                with suppress(OSError):  # until a piece of this size no longer fits
                    while size < self._size:
                        os.posix_fallocate(file.fileno(), size, step)
                        size += step
            file.truncate(max(0, size - free_bytes))
            os.fsync(file.fileno())  # freed blocks become available with the next commit

    def free_space(self) -> None:
        with self._ballast.open("wb") as file:
            os.fsync(file.fileno())
