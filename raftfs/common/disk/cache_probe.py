"""Finds out whether scattered reads of some files would have to wait for a slow disk."""

import heapq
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
_BLIND_SAMPLES: Final = 24  # per file; they probably include two uncached pages if a tenth of it is uncached


def sample_uncached_pages(files: Iterable[int]) -> list[tuple[int, int]]:
    """Return (descriptor, offset) of a few pages that are not in the page cache, or [] if nearly all are.
    Where the system does not tell what is cached, return more pages, chosen at random. This never waits for the disk.
    """
    blind_samples: list[tuple[int, int]] = []
    for fd in files:
        size = os.fstat(fd).st_size
        page_count = size // mmap.PAGESIZE
        if page_count <= _HARMLESS_PAGES:
            continue
        flags = portability.page_cache_flags(fd, size, 0)
        if flags is None:
            blind_samples += _locate_pages(fd, random.sample(range(page_count), _BLIND_SAMPLES))
            continue
        if flags.count(0) <= _HARMLESS_PAGES:
            continue
        first = flags.index(0)
        last = flags.rindex(0)
        pages = {flags.index(0, random.randint(first, last)) for _ in range(_SAMPLES)}
        return _locate_pages(fd, pages)
    return blind_samples


def _locate_pages(fd: int, pages: Iterable[int]) -> list[tuple[int, int]]:
    return [(fd, page * mmap.PAGESIZE) for page in sorted(pages, reverse=True)]  # backwards, to defeat readahead


def measure_read_s(pages: Iterable[tuple[int, int]]) -> float:
    """Read the pages, and return the median latency of the slowest few, because the others may have been cached."""
    latencies_s = []
    for fd, offset in pages:
        started_s = time.monotonic()
        portability.read_at(fd, 1, offset)
        latencies_s.append(time.monotonic() - started_s)
    return statistics.median(heapq.nlargest(_SAMPLES, latencies_s))
