"""Settings for a process that runs nothing but a server. They must never be applied to an application's process."""

import asyncio
import ctypes
import gc
import resource
import sys
from collections.abc import Callable
from functools import cache
from typing import Final

from raftfs import limits
from raftfs.common.net.buffers import free_idle_buffers

_GC_THRESHOLD_OBJECTS: Final = 10_000
_GC_PERIOD_S: Final = 15.0
"""The interval between full collections. The threshold above is higher than Python's default, with which a collection
would run every few dozen requests and scan the requests in flight."""

_M_TRIM_THRESHOLD: Final = -1
_M_MMAP_THRESHOLD: Final = -3
_M_ARENA_MAX: Final = -8


def raise_open_file_limit() -> None:
    """Raise the soft limit on open files, which is often far below the hard limit. Each connection needs one."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    needed = 4 * limits.HTTP_CONNECTIONS_MAX
    if hard != resource.RLIM_INFINITY:
        needed = min(needed, hard)
    if soft != resource.RLIM_INFINITY and soft < needed:
        resource.setrlimit(resource.RLIMIT_NOFILE, (needed, hard))


def tune_malloc() -> None:
    """Make glibc retain some freed memory for reuse. By default it returns each large buffer to the kernel, which takes
    longer to zero new pages than the server takes to fill them."""
    if (set_option := _glibc_function("mallopt")) is not None:
        set_option(_M_MMAP_THRESHOLD, limits.CHUNK_BYTES + 1024 * 1024)  # a chunk and any header stay below it
        set_option(_M_TRIM_THRESHOLD, 16 * 1024 * 1024)
        set_option(_M_ARENA_MAX, 2)  # by default, each thread retains freed chunks in its own arena


def _trim_heap() -> None:
    """Return all free pages to the kernel. By itself, glibc shrinks only the end of its heap, so one small object there
    keeps the process at the size of its highest peak."""
    if (trim := _glibc_function("malloc_trim")) is not None:
        trim(ctypes.c_size_t(0))


@cache
def _glibc_function(name: str) -> Callable[..., int] | None:
    return getattr(ctypes.CDLL(None), name, None) if sys.platform == "linux" else None


async def collect_garbage_periodically(period_s: float = _GC_PERIOD_S) -> None:
    """Run a full garbage collection periodically. Python's trigger counts objects, not bytes, so the reference cycles
    of failed requests would hold their buffers for minutes, or for hours in an older generation."""
    while True:
        await asyncio.sleep(period_s)
        gc.collect()
        free_idle_buffers()
        _trim_heap()


def tune_garbage_collector() -> None:
    """Call this once the server has started."""
    gc.collect()
    gc.freeze()  # objects created at start-up are long-lived, so the garbage collector can skip them
    gc.set_threshold(_GC_THRESHOLD_OBJECTS)
