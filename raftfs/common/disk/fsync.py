"""The only module that makes data durable.

After a failed fsync, the kernel may have dropped the unwritten pages and marked them clean, so a second fsync reports
success although the data is lost ("Can Applications Recover from fsync Failures?", USENIX ATC 2020). raftfs therefore
never retries: the process exits immediately with ``FSYNC_FAILED_EXIT``, and after a restart it recovers from its log
and the other members. A write that the disk fails is handled the same way. A full disk is not such a failure: the write
before the fsync raises an error, which can be handled.
"""

import bisect
import errno
import os
import sys
import threading
from collections import deque
from collections.abc import Callable, Container, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NoReturn
lazy from statistics import median

if sys.platform == "darwin":
    import fcntl

FSYNC_FAILED_EXIT: Final = 74  # sysexits.h EX_IOERR; the service manager must not restart on it in a tight loop


DISK_FAILED: Final = frozenset((errno.EIO, errno.EROFS, errno.ENXIO, errno.ENODEV))
"""The error numbers of a write to a failed disk, or to a file system that was remounted read-only after a failure."""

_SYNC_UNSUPPORTED: Final = frozenset((errno.EINVAL, errno.ENOSYS, errno.ENOTSUP))

LATENCY_BUCKETS_S: Final = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""The upper bounds of the buckets of ``LatencyHistogram``."""

RECENT_SYNCS: Final = 100


class LatencyHistogram:
    """A thread-safe histogram of this process's fsync latencies. It records nothing until ``clock`` is set."""

    def __init__(self) -> None:
        self.clock: Callable[[], float] | None = None
        self._lock = threading.Lock()
        self._counts = [0] * (len(LATENCY_BUCKETS_S) + 1)
        self._sum_s = 0.0
        self._recent_s: deque[float] = deque(maxlen=RECENT_SYNCS)

    @contextmanager
    def measure(self) -> Iterator[None]:
        """Record the duration of the ``with`` block, even if the block raises an error."""
        if (clock := self.clock) is None:
            yield
            return
        started_s = clock()
        try:
            yield
        finally:
            elapsed_s = clock() - started_s
            with self._lock:
                self._counts[bisect.bisect_left(LATENCY_BUCKETS_S, elapsed_s)] += 1
                self._sum_s += elapsed_s
                self._recent_s.append(elapsed_s)

    def counts_and_sum(self) -> tuple[list[int], float]:
        """Return the count of each latency bucket, followed by the overflow count, and the sum of all latencies."""
        with self._lock:
            return list(self._counts), self._sum_s

    def median_s(self) -> float | None:
        """Return the median of the last ``RECENT_SYNCS`` latencies, or None if there are none."""
        with self._lock:
            return median(self._recent_s) if self._recent_s else None


latencies = LatencyHistogram()


class Kernel:
    """The system calls that this module makes. The simulator substitutes its own disk through ``simulated``."""

    def sync_data(self, fd: int, path: Path) -> None:
        with latencies.measure():
            if sys.platform == "darwin":
                fcntl.fcntl(fd, fcntl.F_FULLFSYNC)  # on macOS, fsync leaves the data in the drive's cache
            else:
                os.fdatasync(fd)

    def sync_directory(self, fd: int, path: Path) -> None:
        with latencies.measure():
            os.fsync(fd)

    def replace(self, source: Path, target: Path) -> None:
        os.replace(source, target)

    def exit_process(self, message: str) -> NoReturn:
        os.write(sys.stderr.fileno() if sys.stderr is not None else 2, message.encode())
        os._exit(FSYNC_FAILED_EXIT)


_kernel = Kernel()


@contextmanager
def simulated(kernel: Kernel) -> Iterator[None]:
    """Use another ``Kernel`` throughout the process for the duration of the ``with`` block."""
    global _kernel
    original, _kernel = _kernel, kernel
    try:
        yield
    finally:
        _kernel = original


def sync_data(fd: int, name: str | Path) -> None:
    """Make the content of an open file durable (fdatasync). Terminate the process if that fails."""
    try:
        _kernel.sync_data(fd, name if isinstance(name, Path) else Path(name))
    except OSError as error:
        exit_on_failure(name, error)


def sync_disposable(descriptor: int) -> None:
    """Make a client's temporary file durable, on any system. Raise OSError if that fails: the caller must then delete
    the file."""
    os.fsync(descriptor)


def sync_directory(path: Path, *, tolerated: Container[int | None] = ()) -> None:
    """Make the entries of a directory durable. Terminate the process if that fails, unless the error number is one of
    ``tolerated``."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        _kernel.sync_directory(fd, path)
    except OSError as error:
        if error.errno not in tolerated:
            exit_on_failure(path, error)
    finally:
        os.close(fd)


def write_all(fd: int, data: bytes | bytearray | memoryview, offset: int = 0) -> None:
    """Write all of ``data`` at ``offset``, continuing after short writes, without syncing it. May raise OSError."""
    view = memoryview(data)
    while view:
        written = os.pwrite(fd, view, offset)
        view, offset = view[written:], offset + written


@contextmanager
def guard_write(name: str | Path, *, tolerated: int | None = None) -> Iterator[None]:
    """Terminate the process if the disk fails a write in the block. Other errors, such as a full disk, propagate,
    and so does the error number ``tolerated``."""
    try:
        yield
    except OSError as error:
        if error.errno in DISK_FAILED and error.errno != tolerated:
            exit_on_failure(name, error, "writing")
        raise


def write_durably(path: Path, data: bytes) -> None:
    """Replace a small file atomically and durably: temporary file, fsync, rename, fsync of the directory.

    Raise OSError, leaving the old file unchanged, if the data cannot be written, for example on a full disk.
    """
    temporary = path.with_name(path.name + ".new")
    with guard_write(temporary):
        fd = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        try:
            write_all(fd, data)
            sync_data(fd, temporary)
        finally:
            os.close(fd)
        # Only after the fsync, or a power failure could leave the new name on an empty file.
        _kernel.replace(temporary, path)
    sync_directory(path.parent)


def make_directory(path: Path, mode: int = 0o700) -> None:
    """Create a directory and its missing parents durably. May raise OSError.

    A directory's name is durable only once its parent is synced, whatever was synced inside it. The parent of an
    existing directory is synced too, because the process that created the directory may have crashed before syncing.
    """
    missing = [directory for directory in (path, *path.parents) if not directory.exists()]
    for directory in reversed(missing):
        directory.mkdir(mode, exist_ok=True)
        _sync_name(directory)
    if not missing:
        _sync_name(path, tolerated=_SYNC_UNSUPPORTED)  # it may be a mount point on SquashFS or autofs


def _sync_name(directory: Path, tolerated: Container[int | None] = ()) -> None:
    """Make the name of a directory durable, even if this user may not read its parent."""
    try:
        sync_directory(directory.parent, tolerated=tolerated)
    except PermissionError:
        if os.access(directory.parent, os.W_OK):  # this user may just have created it
            os.sync()
        else:  # ext4, XFS and Btrfs store the name of a new directory with it
            sync_directory(directory)


def exit_on_failure(name: str | Path, error: Exception, operation: str = "fsync of") -> NoReturn:
    """Terminate the process because the disk failed to store ``name``. Also used for errors of SQLite's own fsync."""
    message = (
        f"raftfs: {operation} {name} failed: {error}. Stopping now, because written data may not have reached the "
        "disk.\n"
    )
    _kernel.exit_process(message)
