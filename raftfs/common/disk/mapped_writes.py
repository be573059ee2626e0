"""Survives a full disk in writes through a shared memory mapping, which have no way to return an error.

SQLite writes its WAL index through such a mapping. A copy-on-write file system such as Btrfs needs free space whenever
a clean page becomes dirty, and sends SIGBUS if there is none. Keeping some space free cannot prevent that, because the
log or another program may take it at any moment. So a signal handler does what other writers do on ENOSPC: it releases
a piece of the reserve. When it returns, the processor repeats the write.

Python's own handlers run later and in the main thread, so this one is a ``ctypes`` callback. That is safe because the
signal is synchronous: it interrupts SQLite at a write to the index, where it holds no lock but that of its connection.
"""

import ctypes
import logging
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from raftfs import limits
from raftfs.common.disk import fsync
from raftfs.common.disk.space import Space

log = logging.getLogger(__name__)

_SA_SIGINFO: Final = 4
_BUS_ADRERR: Final = 2
_UNEXPLAINED_FAULTS_MAX: Final = 20  # in a row; a few are normal, because space may have been freed in the meantime
_REPEATED_FAULT_S: Final = 1.0  # a fault this soon after the previous one continues the row


class _SignalInfo(ctypes.Structure):
    """The beginning of Linux's ``siginfo_t``."""

    _fields_ = (("number", ctypes.c_int), ("errno", ctypes.c_int), ("code", ctypes.c_int), ("address", ctypes.c_size_t))


class _SignalAction(ctypes.Structure):
    """``struct sigaction`` of glibc and musl."""

    _fields_ = (
        ("handler", ctypes.c_void_p),
        ("mask", ctypes.c_ubyte * 128),
        ("flags", ctypes.c_int),
        ("restorer", ctypes.c_void_p),
    )


class _Guard:
    """Handles the faults in the mapped files of one data directory."""

    def __init__(self, space: Space, may_wait: Callable[[], bool]) -> None:
        self.directory = space.directory.resolve()
        self._space = space
        self._may_wait = may_wait
        self._lock = threading.Lock()  # threads that fault together need only one piece
        self._unexplained_faults = 0
        self._last_fault_s = 0.0
        self._is_waiting = False

    def try_make_space(self, file: Path) -> bool:
        """Return True once the write should be repeated, or False if a lack of space is not why it fails."""
        with self._lock, fsync.guard_write(file):
            if time.monotonic() - self._last_fault_s > _REPEATED_FAULT_S:
                self._unexplained_faults = 0
                self._is_waiting = False
            if self._space.can_write():
                self._unexplained_faults += 1
            else:
                self._unexplained_faults = 0
                if not self._space.try_release_reserve_piece():
                    self._wait_or_exit(file)
            self._last_fault_s = time.monotonic()
            return self._unexplained_faults <= _UNEXPLAINED_FAULTS_MAX

    def _wait_or_exit(self, file: Path) -> None:
        if not self._may_wait():  # the write can be neither completed nor abandoned
            os.write(2, os.fsencode(f"raftfs: no space left for {file}: free some space on that disk\n"))
            os._exit(1)
        if not self._is_waiting:
            log.error("cannot write %s until there is free disk space; waiting", file)
        self._is_waiting = True
        time.sleep(limits.SPACE_POLL_S)


_guards: Final[list[_Guard]] = []
_guards_lock: Final = threading.Lock()
_previous_action: Final = _SignalAction()


@contextmanager
def guard_mapped_writes(space: Space, *, may_wait: Callable[[], bool] = lambda: False) -> Iterator[None]:
    """Let writes to mapped files below ``space.directory`` use the reserve during the ``with`` block.

    Once the reserve is exhausted, the writing thread waits for free space as long as ``may_wait`` returns True. After
    that, the process exits with status 1. Any other SIGBUS has its usual effect.
    """
    if sys.platform != "linux":
        yield
        return
    guard = _Guard(space, may_wait)
    with _guards_lock:
        if not _guards:
            action = _SignalAction(handler=ctypes.cast(_HANDLER, ctypes.c_void_p), flags=_SA_SIGINFO)
            _set_action(action, _previous_action)
        _guards.append(guard)
    try:
        yield
    finally:
        with _guards_lock:
            _guards.remove(guard)
            if not _guards:
                _set_action(_previous_action)


def _set_action(action: _SignalAction, previous: _SignalAction | None = None) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.sigaction(signal.SIGBUS, ctypes.byref(action), None if previous is None else ctypes.byref(previous)):
        raise OSError(ctypes.get_errno(), "cannot set the handler of SIGBUS")


def _handle_signal(_number: int, info_address: int, _context: int) -> None:
    is_handled = False
    try:
        info = _SignalInfo.from_address(info_address)
        if info.code == _BUS_ADRERR and (file := _find_writable_mapping(info.address)) is not None:
            guard = next((one for one in _guards.copy() if file.is_relative_to(one.directory)), None)
            is_handled = guard is not None and guard.try_make_space(file)
    finally:
        if not is_handled:
            _set_action(_previous_action)
            signal.raise_signal(signal.SIGBUS)  # delivered when this handler returns


_HANDLER: Final = ctypes.CFUNCTYPE(None, ctypes.c_int, ctypes.c_void_p, ctypes.c_void_p)(_handle_signal)


def _find_writable_mapping(address: int) -> Path | None:
    """Return the file that has a shared, writable mapping at ``address``, if any."""
    for line in Path("/proc/self/maps").read_bytes().splitlines():
        addresses, permissions, *_, name = line.split(maxsplit=5)
        start, end = (int(number, 16) for number in addresses.split(b"-"))
        if start <= address < end and permissions == b"rw-s":
            return Path(os.fsdecode(name))
    return None
