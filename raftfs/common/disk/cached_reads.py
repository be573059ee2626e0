"""Lets the event loop read files without waiting for the disk (docs/design/requests.md).

A read from the page cache takes a microsecond, much less than a switch of threads. So the loop tries it::

    stat = await when_cached(reader.run_query, stat_path, path)

At the first bytes that are not cached, the function is abandoned. A thread loads them, and the function starts again.
"""

from __future__ import annotations

import logging
import os
import threading
import traceback
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, ParamSpec, TypeVar

from raftfs.common.disk import portability

_log = logging.getLogger(__name__)
P = ParamSpec("P")
T = TypeVar("T")

_LOADS_PER_RANGE_MAX: Final = 3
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
        self.missing = missing


class _Attempt(threading.local):
    is_running = False


_attempt: Final = _Attempt()


def if_cached(function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Call a function, but raise NotCached where it would wait for the disk. That also ends SQLite's transaction, so
    the caller must leave its own before it reads again."""
    was_running = _attempt.is_running
    _attempt.is_running = True
    try:
        return function(*args, **kwargs)
    finally:
        _attempt.is_running = was_running


async def when_cached(function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Call a function on the event loop, as soon as it needs no disk. Yields only before a repetition, and never after
    the call that succeeds. Raises the function's errors, and Unavailable if the disk does not respond.

    The function must change nothing before its last read. It is repeated for each missing page, so work that reads
    hundreds of scattered pages belongs in a thread.
    """
    loaded: list[ByteRange] = []
    while True:
        try:
            return if_cached(function, *args, **kwargs)
        except NotCached as miss:
            reads = miss.reads
            missing = miss.missing
            traceback.clear_frames(miss.__traceback__)  # an unfinished cursor would keep later reads at an old state
        if loaded.count(missing) == _LOADS_PER_RANGE_MAX:
            return function(*args, **kwargs)  # the bytes are unreadable, which the ordinary read reports
        loaded.append(missing)
        await reads.load(missing)


class CachedReads:
    """The reads of one event loop. The number of threads behind ``run_in_thread`` limits the disk's queue."""

    def __init__(
        self, run_in_thread: Callable[[Callable[[], None]], Awaitable[None]], clock: Callable[[], float]
    ) -> None:
        self._clock = clock
        self._run_in_thread = run_in_thread
        self._pending_loads = 0
        self._opened_s: dict[Path, float] = {}

    def try_read(self, fd: int, size: int, start: int) -> bytes | None:
        """Return the bytes if all of them are in the page cache."""
        # Even a read that does not wait starts a request to the disk, and does wait if the disk's queue is full.
        if self._pending_loads and not portability.may_be_in_page_cache(fd, size, start):
            return None
        try:
            data = portability.read_from_page_cache(fd, size, start)
        except BlockingIOError:
            return None
        return data if len(data) == size else None

    def read_uncached(self, fd: int, missing: ByteRange) -> bytes:
        """Raise NotCached inside ``if_cached``. Any other caller cannot be repeated, and has to wait."""
        if _attempt.is_running:
            raise NotCached(self, missing)
        _log.debug("the event loop waits for the disk", stack_info=True)
        return portability.read_at(fd, missing.size, missing.start)

    def require_inode_cached(self, path: Path, size: int, start: int) -> None:
        """Call this before a file is opened to read a range. Raises NotCached inside ``if_cached``."""
        opened_s = self._opened_s.get(path)
        if _attempt.is_running and (opened_s is None or self._clock() - opened_s > _INODE_CACHED_S):
            raise NotCached(self, ByteRange(path, size, start))

    async def load(self, missing: ByteRange) -> None:
        self._pending_loads += 1
        try:
            await self._run_in_thread(lambda: _load(missing))
        finally:
            self._pending_loads -= 1
        if isinstance(missing.file, Path):
            if len(self._opened_s) >= _OPENED_FILES_MAX:
                self._opened_s.clear()
            self._opened_s[missing.file] = self._clock()


def _load(missing: ByteRange) -> None:
    with suppress(OSError):  # the read that needs the bytes reports it
        if isinstance(missing.file, int):
            portability.read_at(missing.file, missing.size, missing.start)
            return
        fd = portability.open_without_atime(missing.file, os.O_RDONLY)
        try:
            portability.read_at(fd, missing.size, missing.start)
        finally:
            os.close(fd)
