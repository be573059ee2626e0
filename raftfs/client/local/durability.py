"""Makes local files survive a power cut. The order is always: flush a file, rename it, flush its directory, and only
then record it or delete its predecessor. All functions block, and raise OSError instead of ending the process."""

import errno
import os
import stat
import sys
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Final

from raftfs.common.disk import fsync, portability

_UNSUPPORTED_ERRNOS: Final = (errno.EINVAL, errno.ENOSYS, errno.ENOTSUP)


def flush_files(files: Collection[Path]) -> None:
    """Make the contents of regular files durable. After an error, none of them can be trusted.

    ``syncfs`` would be slightly faster, but it waits for the writes of all other programs, and FUSE ignores it.
    """
    if len(files) > 1:
        for path in files:  # start all writes first, so that they share a commit of the file system's journal
            with suppress(OSError), _opened(path) as descriptor:
                portability.drop_page_cache(descriptor)
    _flush(files)


def flush_stream(stream: IO[bytes]) -> None:
    """Flush a stream that the caller has opened, to the disk if it is a regular file."""
    stream.flush()
    try:
        descriptor = stream.fileno()
    except AttributeError, OSError:
        return
    if stat.S_ISREG(os.fstat(descriptor).st_mode):
        fsync.sync_disposable(descriptor)


def flush_directories(directories: Iterable[Path]) -> None:
    """Make the names in these directories durable. Directories that no longer exist are skipped."""
    if sys.platform != "win32":  # Windows cannot open a directory
        _flush([path for path in set(directories) if os.path.isdir(path)])


def flush_names(files: Iterable[Path]) -> None:
    """Make the names of downloaded files durable, also of those that were written through a symbolic link."""
    flush_directories(Path(os.path.realpath(path)).parent if os.path.islink(path) else path.parent for path in files)


def make_directories(path: Path, mode: int = 0o777) -> None:
    """Create a directory with ``mode`` minus the umask, and its missing parents, durably."""
    missing = [one for one in (path, *path.parents) if not os.path.exists(one)]
    path.mkdir(mode, parents=True, exist_ok=True)
    flush_directories(one.parent for one in missing)


def _flush(paths: Iterable[Path]) -> None:
    last_by_device: dict[int, Path] = {}
    is_any_unreadable = False
    for path in paths:
        try:
            with _opened(path) as descriptor:
                fsync.sync_disposable(descriptor)
                if sys.platform == "darwin":
                    last_by_device[os.fstat(descriptor).st_dev] = path
        except OSError as error:
            if error.errno == errno.EACCES and error.filename is not None:  # it could not be opened
                is_any_unreadable = True
            elif error.errno not in _UNSUPPORTED_ERRNOS:
                error.filename = str(path)
                raise
    if sys.platform != "win32" and is_any_unreadable:  # such as a drop box, which can only be written
        os.sync()
    if sys.platform == "darwin":  # fsync leaves the data in the drive's cache
        import fcntl

        for path in last_by_device.values():
            with suppress(OSError), _opened(path) as descriptor:  # network file systems lack this call
                fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)


@contextmanager
def _opened(path: Path) -> Iterator[int]:
    descriptor = os.open(path, os.O_RDWR if sys.platform == "win32" else os.O_RDONLY)
    try:
        yield descriptor
    finally:
        os.close(descriptor)
