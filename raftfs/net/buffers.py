"""Memory buffers for whole chunks."""

from __future__ import annotations

import mmap
import sys
from contextlib import suppress
from typing import Final

_HUGE_PAGE_BYTES: Final = 2 * 1024 * 1024


def new_buffer(size: int) -> memoryview:
    """Return a zero-filled buffer. From 2 MiB on, it uses huge pages if available, because faulting in 4 MiB as 4 KiB
    pages takes longer than filling them."""
    if size < _HUGE_PAGE_BYTES:
        return memoryview(bytearray(size))
    memory = mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
    if sys.platform == "linux":
        with suppress(OSError):  # a kernel without huge pages
            memory.madvise(mmap.MADV_HUGEPAGE)
    return memoryview(memory)
