"""Memory buffers for whole chunks and files."""

import ctypes
import io
import mmap
import sys
import weakref
from collections import deque
from contextlib import suppress
from typing import Final

from raftfs.limits import CHUNK_BYTES

IDLE_CHUNK_BUFFERS_MAX: Final = 16  # retained by a process for reuse, until its next periodic garbage collection

_HUGE_PAGE_BYTES: Final = 2 * 1024 * 1024
REUSED_BYTES_MIN: Final = _HUGE_PAGE_BYTES  # shorter buffers come from the heap
_ALWAYS_MAPPED_BYTES_MIN: Final = 32 * 1024 * 1024  # glibc reuses smaller blocks, which is faster than new huge pages
_HEADER_BYTES_MAX: Final = 4096  # of a frame that carries a chunk
# Linux aligns a mapping to huge pages only if its size is a multiple of theirs. Untouched pages use no memory.
_MAPPING_BYTES: Final = _HUGE_PAGE_BYTES + CHUNK_BYTES

_idle_mappings: Final = deque[mmap.mmap](maxlen=IDLE_CHUNK_BUFFERS_MAX)


def new_buffer(size: int) -> memoryview:
    """Return a buffer with arbitrary contents. Thread-safe.

    New memory takes longer to fault in than to fill. Large buffers therefore use huge pages if available, and the
    memory for up to a chunk is reused once no view of it is left. Such a buffer ends at a page boundary, so a full
    chunk is aligned for direct I/O even if a header precedes it.
    """
    if size < REUSED_BYTES_MIN:
        return memoryview(bytearray(size))
    if size > CHUNK_BYTES + _HEADER_BYTES_MAX:
        return memoryview(_map_memory(size, huge_from=0))
    try:
        mapping = _idle_mappings.pop()
    except IndexError:
        mapping = _map_memory(_MAPPING_BYTES, huge_from=_HUGE_PAGE_BYTES)
    owner = (ctypes.c_char * _MAPPING_BYTES).from_buffer(mapping)  # every view and slice references this object
    weakref.finalize(owner, _idle_mappings.append, mapping)
    return memoryview(owner).cast("B")[-size:]


def free_idle_buffers() -> None:
    """Return the memory that awaits reuse to the operating system."""
    _idle_mappings.clear()


def new_bytes_writer(size: int) -> io.BytesIO:
    """Return a file to which exactly ``size`` bytes must be written. Its ``getvalue`` then returns them without a copy,
    which takes half the memory of joining pieces. Uses huge pages if available."""
    writer = io.BytesIO(bytes(size))
    if sys.platform == "linux" and size >= _ALWAYS_MAPPED_BYTES_MIN:
        with writer.getbuffer() as view:
            address = ctypes.addressof(ctypes.c_char.from_buffer(view))
        skipped = -address % mmap.PAGESIZE
        ctypes.CDLL(None).madvise(
            ctypes.c_void_p(address + skipped), ctypes.c_size_t(size - skipped), mmap.MADV_HUGEPAGE
        )
    return writer


def _map_memory(size: int, *, huge_from: int) -> mmap.mmap:
    memory = mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
    if sys.platform == "linux":
        with suppress(OSError):  # a kernel without huge pages
            memory.madvise(mmap.MADV_HUGEPAGE, huge_from)
    return memory
