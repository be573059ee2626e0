"""Lets the event loop read files without waiting for the disk (docs/design/requests.md).

A read from the page cache takes a microsecond, much less than a switch of threads. So the loop tries it::

    stat = await when_cached(reader.run_query, stat_path, path)

At the first bytes that are not cached, the function is abandoned. A thread loads them, and the function starts again.
"""

import logging
import os
import threading
import traceback
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from raftfs.common.disk import portability

_log = logging.getLogger(__name__)

_RANGES_PER_LOAD_MAX: Final = 32
_INODE_CACHED_S: Final = 60.0  # for this long after a file was opened, opening it again is assumed not to need the disk
_OPENED_FILES_MAX: Final = 4096


class ByteRange(NamedTuple):
    """``file`` is a descriptor only for files that must not be opened again, because closing them would drop locks."""

    file: int | Path
    size: int
    start: int


class NotCached(BaseException):
    """A read inside ``if_cached`` needs the disk. Like a cancellation, it passes through the handlers of errors."""

    def __init__(self, reads: CachedReads, missing: ByteRange) -> None:
        self.reads = reads
        self.missing = [missing]
        """A caller may add the ranges that it would have read next, which saves repetitions."""


_Loaded = Mapping[ByteRange, bytes | None]  # None if the read has failed


class _Attempt(threading.local):
    loaded: _Loaded | None = None  # None outside ``if_cached``


_attempt: Final = _Attempt()


def if_cached[**P, T](function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Call a function, but raise NotCached where it would wait for the disk. That also ends SQLite's transaction, so
    the caller must leave its own before it reads again."""
    return _run_attempt(_attempt.loaded or {}, function, *args, **kwargs)


async def when_cached[**P, T](function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Call a function on the event loop, as soon as it needs no disk. Yields only before a repetition, and never after
    the call that succeeds. Raises the function's errors, and Unavailable if the disk does not respond.

    The function must change nothing before its last read. It is repeated for each missing page, so work that reads
    hundreds of scattered pages belongs in a thread.
    """
    # The bytes are kept, so that each repetition gets further even if the kernel evicts them at once.
    loaded: dict[ByteRange, bytes | None] = {}
    while True:
        try:
            return _run_attempt(loaded, function, *args, **kwargs)
        except NotCached as miss:
            reads = miss.reads
            missing = miss.missing
        loaded |= await reads.load(missing[:_RANGES_PER_LOAD_MAX])


def _run_attempt[**P, T](loaded: _Loaded, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    outer = _attempt.loaded
    _attempt.loaded = loaded
    try:
        return function(*args, **kwargs)
    except NotCached as miss:
        traceback.clear_frames(miss.__traceback__)  # an unfinished cursor would keep later reads at an old state
        raise
    finally:
        _attempt.loaded = outer


class CachedReads:
    """The reads of the event loop that creates this object. Other threads may share it, to use ``if_cached``. The
    number of threads behind ``run_in_thread`` limits the disk's queue."""

    def __init__(
        self, run_in_thread: Callable[[Callable[[], _Loaded]], Awaitable[_Loaded]], clock: Callable[[], float]
    ) -> None:
        self._clock = clock
        self._run_in_thread = run_in_thread
        self._loop_thread = threading.get_ident()
        self._pending_loads = 0
        self._opened_s: dict[Path, float] = {}

    def try_read(self, fd: int, size: int, start: int) -> bytes | None:
        """Return the bytes if all of them are in the page cache, or if this thread may wait for them."""
        if _attempt.loaded is None and threading.get_ident() != self._loop_thread:
            return portability.read_at(fd, size, start)
        # Even a read that does not wait starts a request to the disk, and does wait if the disk's queue is full.
        # If it is unknown what is cached, only that read can find out.
        if self._pending_loads and portability.is_in_page_cache(fd, size, start) is False:
            return None
        try:
            data = portability.read_from_page_cache(fd, size, start)
        except BlockingIOError:
            return None
        return data if len(data) == size else None

    def read_uncached(self, fd: int, missing: ByteRange) -> bytes:
        """Return what ``when_cached`` has loaded, which may be outdated and needs a checksum, or raise NotCached. A
        caller outside ``if_cached`` cannot be repeated, and has to wait."""
        loaded = _attempt.loaded
        if loaded is not None:
            if missing not in loaded:
                raise NotCached(self, missing)
            if (data := loaded[missing]) is not None:
                return data
        _log.debug("the event loop waits for the disk", stack_info=True)
        return portability.read_at(fd, missing.size, missing.start)

    def require_inode_cached(self, path: Path, size: int, start: int) -> None:
        """Call this before a file is opened to read a range. Raises NotCached inside ``if_cached`` on the loop."""
        wanted = ByteRange(path, size, start)
        if _attempt.loaded is None or wanted in _attempt.loaded or threading.get_ident() != self._loop_thread:
            return
        opened_s = self._opened_s.get(path)
        if opened_s is None or self._clock() - opened_s > _INODE_CACHED_S:
            raise NotCached(self, wanted)

    async def load(self, missing: Sequence[ByteRange]) -> _Loaded:
        self._pending_loads += 1
        try:
            loaded = await self._run_in_thread(lambda: {one: _load(one) for one in missing})
        finally:
            self._pending_loads -= 1
        if len(self._opened_s) >= _OPENED_FILES_MAX:
            self._opened_s.clear()
        self._opened_s |= {one.file: self._clock() for one in missing if isinstance(one.file, Path)}
        return loaded


def _load(missing: ByteRange) -> bytes | None:
    try:
        if isinstance(missing.file, int):
            return portability.read_at(missing.file, missing.size, missing.start)
        fd = portability.open_without_atime(missing.file, os.O_RDONLY)
        try:
            return portability.read_at(fd, missing.size, missing.start)
        finally:
            os.close(fd)
    except OSError:  # the read that needs the bytes reports it
        return None
