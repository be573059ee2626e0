"""One thread serves all reads from the page cache, so such a read must never wait for the disk."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from raftfs.disk.portability import read_from_page_cache


def test_a_file_system_that_cannot_tell_what_is_cached_counts_as_uncached() -> None:
    if not Path("/proc/self/status").exists():
        pytest.skip("needs procfs, which lacks non-blocking reads as ZFS does")
    file = os.open("/proc/self/status", os.O_RDONLY)
    try:
        with pytest.raises(BlockingIOError):
            read_from_page_cache(file, 4, 0)
    finally:
        os.close(file)
