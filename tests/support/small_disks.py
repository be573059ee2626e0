"""Mounts a small file system that a test can fill or corrupt."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.host_resources import MIB, skip_unsupported

DISK_BYTES = 160 * MIB
LOOP_DISK_BYTES_MIN = 300 * MIB  # mkfs.xfs rejects less
_METADATA_BYTES_MAX = 140 * MIB  # of an empty file system of about that size
_MKFS_OPTIONS = {"ext4": ["-m", "0", "-b", "4096"]}


@contextmanager
def small_disk(directory: Path, size: int, file_system: str = "tmpfs") -> Iterator[None]:
    """Mount an empty file system with ``size`` free bytes. Only a tmpfs also has that total size."""
    if file_system == "tmpfs":
        with _mounted(directory, "-t", "tmpfs", "-o", f"size={size},mode=0700", "tmpfs"):
            yield
        return
    with (
        loop_disk(directory, file_system, max(size + _METADATA_BYTES_MAX, LOOP_DISK_BYTES_MIN)),
        tempfile.TemporaryFile(dir=directory) as padding,
    ):
        os.posix_fallocate(padding.fileno(), 0, shutil.disk_usage(directory).free - size)
        os.fsync(padding.fileno())  # until then, Btrfs reports the space as free
        yield


@contextmanager
def loop_disk(
    directory: Path, file_system: str, size: int = LOOP_DISK_BYTES_MIN, mount_options: str = "defaults"
) -> Iterator[Path]:
    """Mount a new "btrfs", "xfs" or "ext4" file system on a device of ``size`` bytes, and yield the device's image."""
    mkfs = f"mkfs.{file_system}"
    if shutil.which(mkfs) is None:
        skip_unsupported(f"{file_system}; {mkfs} is not installed")
    with tempfile.NamedTemporaryFile(prefix="raftfs-disk-") as image:
        image.truncate(size)
        subprocess.run([mkfs, "-q", *_MKFS_OPTIONS.get(file_system, []), image.name], check=True, capture_output=True)
        with _mounted(directory, "-t", file_system, "-o", f"loop,{mount_options}", image.name):
            directory.chmod(0o700)
            yield Path(image.name)


def settle(directory: Path) -> None:
    """Write back a disk and update its free space, which Btrfs otherwise does only every 30 seconds."""
    subprocess.run(["sync", "--file-system", str(directory)], check=True)


@contextmanager
def _mounted(directory: Path, *arguments: str) -> Iterator[None]:
    done = subprocess.run(["mount", *arguments, str(directory)], capture_output=True, text=True, check=False)
    if done.returncode:
        skip_unsupported(f"a disk of the test's own; this user may not mount one: {done.stderr.strip()}")
    try:
        yield
    finally:
        subprocess.run(["umount", str(directory)], check=True)
