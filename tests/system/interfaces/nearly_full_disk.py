"""A disk that another program keeps nearly full, whatever the nodes write and delete."""

import os
import shutil
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from raftfs import limits
from tests.support.host_resources import MIB
from tests.support.small_disks import small_disk

SHORTFALL_BYTES = 48 * MIB
_DISK_BYTES = 2048 * MIB
_FREE_BYTES = _DISK_BYTES * limits.DOCTOR_DISK_FREE_PERCENTS_MIN // 100 - SHORTFALL_BYTES
_POLL_S = 0.02


@contextmanager
def nearly_full_disk(directory: Path) -> Iterator[None]:
    done = threading.Event()

    def keep_filled() -> None:
        with (directory / "ballast").open("wb") as ballast:
            while not done.wait(_POLL_S):
                _resize(ballast.fileno(), shutil.disk_usage(directory).free - _FREE_BYTES)

    directory.mkdir()
    with small_disk(directory, _DISK_BYTES), ThreadPoolExecutor(1) as thread:
        filling = thread.submit(keep_filled)
        try:
            yield
        finally:
            done.set()
            filling.result()


def _resize(fd: int, added_bytes: int) -> None:
    size = os.fstat(fd).st_size
    if added_bytes > 0:
        os.posix_fallocate(fd, size, min(added_bytes, _FREE_BYTES // 2))
    else:
        os.ftruncate(fd, max(0, size + added_bytes))
