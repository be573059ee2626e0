"""The units in which the kernel caches files. It drops such a *folio* only if a request covers all of it, so a read
that must come from the disk has to drop an aligned range."""

import errno
import mmap
from pathlib import Path
from typing import Final

from raftfs.common.disk import portability
from raftfs.common.disk.read_errors import DISK_ERRNOS

FOLIO_BYTES_MAX: Final = mmap.PAGESIZE * min(mmap.PAGESIZE // 8, 2048)
"""A huge page, but at most 2,048 pages: 2 MiB with pages of 4 KiB."""

_UNREADABLE_ERRNOS: Final = DISK_ERRNOS | {errno.ENOENT, errno.EISDIR, errno.EACCES}


def round_up_to_folio(offset: int) -> int:
    return offset + -offset % FOLIO_BYTES_MAX


def drop_cached_file(path: Path) -> None:
    """Drop all folios of a file, so that the next read comes from the disk. This releases the process's POSIX locks.

    Raises OSError if a read could still succeed from the cache. If it would fail too, the error is left to that read.
    """
    try:
        file = path.open("rb", buffering=0)
    except OSError as error:
        if error.errno in _UNREADABLE_ERRNOS:
            return
        raise
    with file:
        try:
            portability.drop_page_cache(file.fileno())
        except OSError as error:
            raise OSError(error.errno, f"cannot bypass the page cache ({error.strerror})", str(path)) from error
