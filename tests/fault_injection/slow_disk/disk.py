"""Controls a slow disk, which the process in ``device`` provides."""

import json
import os
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final, Self, get_args

from raftfs.errors import RaftfsError
from raftfs.testing.processes import raftfs_environment
from tests.fault_injection.slow_disk import eviction
from tests.fault_injection.slow_disk.model import FAST, Counters, DiskModel, Kind, Request

_SIZE_BYTES: Final = 16 * 1024**3
_CLOSE_S_MAX: Final = 120.0


class SlowDiskError(RaftfsError):
    """This machine cannot provide a slow disk, or the disk's process has failed."""

    code = "slow_disk_error"
    title = "The slow disk does not work"


class SlowDisk:
    """An empty file system at ``path``, until ``close`` or the end of this process. Its image is a sparse temporary
    file. Several threads may use the object::

        with SlowDisk(directory) as disk:
            load_data(disk.path)
            disk.evict_cache()
            disk.set_model(HARD_DISK)
    """

    def __init__(
        self, path: Path, model: DiskModel = FAST, *, file_system: str = "ext4", size_bytes: int = _SIZE_BYTES
    ) -> None:
        _check_prerequisites(file_system)
        self.path = path.absolute()
        self._lock = threading.Lock()
        self._process = subprocess.Popen(
            [sys.executable, "-P", "-m", f"{__package__}.device", self.path, file_system, str(size_bytes)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=raftfs_environment(),
            start_new_session=True,  # it must survive Ctrl-C, to unmount the disk
        )
        try:
            self.device: str = self._call(model=asdict(model))["device"]
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def set_model(self, model: DiskModel) -> None:
        """Change the disk's speed, also for the requests that are waiting."""
        self._call(model=asdict(model))

    def counters(self) -> Counters:
        return Counters(**self._call()["counters"])

    @contextmanager
    def hold(self, *kinds: Kind) -> Iterator[None]:
        """Serve no requests of these kinds (default: all) during the ``with`` block. Blocks cannot be nested.

        A process that waits for a held request cannot be killed. The kernel sends no requests while a flush waits.
        """
        self._call(held=kinds or get_args(Kind))
        try:
            yield
        finally:
            self._call(held=[])

    def step(self, *, is_last: bool = False) -> None:
        """Serve the requests that have arrived so far. Later ones wait for the next step, unless this is the last."""
        self._call(is_last_step=is_last)

    def waiting(self) -> list[Request]:
        """Return the requests that the disk has received, but has not started to serve."""
        return [Request(**fields) for fields in self._call()["waiting"]]

    def evict_cache(self, *skipped: str) -> None:
        """Write back and drop the cached content of all files, and on ext4 also of directories. Inodes and mapped pages
        stay cached. The disk may be in use, but must not be held. To save time, the files below directories with
        the names ``skipped`` stay cached."""
        subprocess.run([sys.executable, "-IS", eviction.__file__, self.path, self.device, *skipped], check=True)

    def evict_clean_content(self) -> None:
        """Drop the cached file content that is already written back, as a shortage of memory does. Unlike
        ``evict_cache``, this leaves directories cached, and does not stall writers with a checkpoint of the journal."""
        subprocess.run([sys.executable, "-IS", eviction.__file__, self.path], check=True)

    def close(self) -> None:
        """Remove the disk, its data and its mount point. Stop the processes that use it first."""
        if self._process.returncode is not None:
            return
        self._process.communicate(timeout=_CLOSE_S_MAX)
        if self._process.returncode:
            raise SlowDiskError(f"the process of {self.path} failed; see its standard error")

    def _call(self, **settings: object) -> Any:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        with self._lock, suppress(BrokenPipeError):
            print(json.dumps(settings), file=self._process.stdin, flush=True)
            if reply := self._process.stdout.readline():
                return json.loads(reply)
        raise SlowDiskError(f"the process of {self.path} has exited; see its standard error")


def _check_prerequisites(file_system: str) -> None:
    if os.geteuid() != 0:
        raise SlowDiskError("mounting needs root: run it with sudo")
    missing = [device for device in ("/dev/fuse", "/dev/loop-control") if not os.path.exists(device)]
    missing += [program for program in ("losetup", f"mkfs.{file_system}") if shutil.which(program) is None]
    if missing:
        raise SlowDiskError(f"this machine has no {' and no '.join(missing)}")
