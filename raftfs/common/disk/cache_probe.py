"""Finds out whether scattered reads of some files would have to wait for a slow disk."""

from __future__ import annotations

import mmap
import os
import random
import statistics
import time
from collections.abc import Iterable
from typing import Final

from raftfs.common.disk import portability

_HARMLESS_PAGES: Final = 64  # even a hard disk reads these in half a second
_SAMPLES: Final = 3


def sample_uncached_pages(files: Iterable[int]) -> list[tuple[int, int]]:
    """Return (descriptor, offset) of a few pages that are not in the page cache, or [] if nearly all are.
    This never waits for the disk."""
    for fd in files:
        flags = portability.page_cache_flags(fd, os.fstat(fd).st_size, 0)
        if flags.count(0) <= _HARMLESS_PAGES:
            continue
        first = flags.index(0)
        last = flags.rindex(0)
        pages = {flags.index(0, random.randint(first, last)) for _ in range(_SAMPLES)}
        return [(fd, page * mmap.PAGESIZE) for page in sorted(pages, reverse=True)]  # backwards, to defeat readahead
    return []


def measure_read_s(pages: Iterable[tuple[int, int]]) -> float:
    """Read the pages, and return the median latency."""
    latencies_s = []
    for fd, offset in pages:
        started_s = time.monotonic()
        portability.read_at(fd, 1, offset)
        latencies_s.append(time.monotonic() - started_s)
    return statistics.median(latencies_s)
