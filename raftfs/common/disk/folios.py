"""The units in which the kernel caches files. It drops such a *folio* only if a request covers all of it, so a read
that must come from the disk has to drop an aligned range."""

from __future__ import annotations

import mmap
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftfs.common.disk import portability

FOLIO_BYTES_MAX: Final = mmap.PAGESIZE * min(mmap.PAGESIZE // 8, 2048)
"""A huge page, but at most 2,048 pages: 2 MiB with pages of 4 KiB."""


def round_up_to_folio(offset: int) -> int:
    return offset + -offset % FOLIO_BYTES_MAX


def drop_cached_file(path: Path) -> None:
    """Drop all folios of a file. Errors are left to the read that follows. This releases the process's POSIX locks."""
    with suppress(OSError), path.open("rb", buffering=0) as file:
        portability.drop_page_cache(file.fileno())
