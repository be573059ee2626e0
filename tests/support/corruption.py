"""Flips bits as a failing disk would, also in files that a running node has open."""

import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.small_disks import loop_disk

BLOCK_BYTES = 4096
_MOUNT_OPTIONS = {"btrfs": "max_inline=0"}  # small files get blocks of their own


@contextmanager
def corruptible_disk(directory: Path, file_system: str) -> Iterator[Path]:
    """Mount a file system for ``flip_bit_on_disk``, and yield its image."""
    with loop_disk(directory, file_system, 1024**3, _MOUNT_OPTIONS.get(file_system, "defaults")) as image:
        yield image


def _output(*command: object) -> str:
    return subprocess.check_output([str(word) for word in command], text=True)


def device_of(path: Path) -> tuple[str, str]:
    """Return the device that holds a file, and the type of its file system."""
    device, file_system = _output("findmnt", "--noheadings", "--output=SOURCE,FSTYPE", "--target", path).split()
    return device, file_system


def flip_bit_on_disk(path: Path, offset: int, *, stays_cached: bool = False) -> None:
    """Flip a bit underneath a ``corruptible_disk``. XFS then returns wrong bytes, and Btrfs a read error.
    ``stays_cached``: leave the intact data in the page cache."""
    device, file_system = device_of(path)
    image = _output("losetup", "--noheadings", "--output=BACK-FILE", device).strip()
    _output("sync", "--file-system", path)
    extents = re.findall(r"^ *\d+: +(\d+)\.\. *(\d+): +(\d+)\.\.", _output("filefrag", "-v", "-b4096", path), re.M)
    (address,) = (
        (int(start) - int(first)) * BLOCK_BYTES + offset
        for first, last, start in extents
        if int(first) <= offset // BLOCK_BYTES <= int(last)
    )
    if file_system == "btrfs":  # its extents have logical addresses
        mapping = _output(
            "btrfs-map-logical", "--logical", address - offset % BLOCK_BYTES, "--bytes", BLOCK_BYTES, image
        )
        address = int(re.findall(r"physical (\d+)", mapping)[0]) + offset % BLOCK_BYTES
    flip_bit_in_place(Path(image), address)
    if not stays_cached:
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def flip_bit_in_place(path: Path, offset: int) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        (byte,) = file.read(1)
        file.seek(offset)
        file.write(bytes([byte ^ 8]))


def flip_bit_of_marker(path: Path, marker: bytes) -> int:
    """Flip a bit in the last occurrence of ``marker`` in a file, and return its offset."""
    offset = path.read_bytes().rindex(marker)
    flip_bit_in_place(path, offset)
    return offset
