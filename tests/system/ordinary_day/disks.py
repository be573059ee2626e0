"""The disks of the nodes: ext4 on sparse images, so that space which is only allocated costs nothing."""

import os
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.fault_injection.slow_disk import HARD_DISK, SlowDisk
from tests.support.host_resources import MIB, skip_unsupported
from tests.support.slow_disks import slow_disk

USED_PERCENTS = 70
_DISK_BYTES_MIN = 8192 * MIB
_DISK_BYTES_PER_MINUTE = 512 * MIB  # the workload then adds less than 5%
_IMAGE_SHARE_WRITTEN = 0.1
_MEMORY = Path("/dev/shm")
_EVICTION_INTERVAL_S = 5.0


@contextmanager
def mounted_disks(directories: Sequence[Path], minutes: float) -> Iterator[None]:
    """Mount a disk that is ``USED_PERCENTS`` full at each of these new directories."""
    size = _disk_size(minutes)
    # On one shared disk, a stall would hit all nodes at once, which is not an ordinary day.
    fits_in_memory = shutil.disk_usage(_MEMORY).free > len(directories) * size * _IMAGE_SHARE_WRITTEN
    with ExitStack() as stack:
        images = stack.enter_context(tempfile.TemporaryDirectory(dir=_MEMORY if fits_in_memory else None))
        for directory in directories:
            directory.mkdir(parents=True)
            stack.enter_context(_empty_disk(directory, Path(images, directory.name), size))
            _fill(directory)
        yield


@contextmanager
def mounted_hard_disks(directories: Sequence[Path], minutes: float) -> Iterator[None]:
    """Like ``mounted_disks``, with modelled hard disks whose files stay cached for only a few seconds."""
    with ExitStack() as stack:
        disks = [stack.enter_context(slow_disk(path, size_bytes=_disk_size(minutes))) for path in directories]
        for disk in disks:
            _fill(disk.path)
            disk.evict_cache()
            disk.set_model(HARD_DISK)
        is_over = threading.Event()
        pool = stack.enter_context(ThreadPoolExecutor(1))
        stack.callback(is_over.set)
        evictions = pool.submit(_evict_regularly, disks, is_over)
        yield
    evictions.result()  # a day without evictions must not pass


def _evict_regularly(disks: Sequence[SlowDisk], is_over: threading.Event) -> None:
    while not is_over.wait(_EVICTION_INTERVAL_S):
        for disk in disks:
            disk.evict_clean_content()


def _disk_size(minutes: float) -> int:
    return max(_DISK_BYTES_MIN, int(minutes * _DISK_BYTES_PER_MINUTE))


@contextmanager
def _empty_disk(directory: Path, image: Path, size: int) -> Iterator[None]:
    with image.open("wb") as file:
        file.truncate(size)
    subprocess.run(["mkfs.ext4", "-q", "-E", "lazy_itable_init,lazy_journal_init", image], check=True)
    command = ["mount", "-o", "loop,noinit_itable", image, directory]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        skip_unsupported(f"an ordinary day; this user may not mount a disk image: {done.stderr.strip()}")
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)


def _fill(directory: Path) -> None:
    usage = shutil.disk_usage(directory)
    wanted = (usage.used + usage.free) * USED_PERCENTS // 100
    with (directory / "other-data").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, wanted - usage.used)
