"""Survives a full disk in writes through a shared memory mapping, which have no way to return an error.

SQLite writes its WAL index through such a mapping. A copy-on-write file system such as Btrfs needs free space whenever
a clean page becomes dirty, and sends SIGBUS if there is none. Keeping some space free cannot prevent that, because the
log or another program may take it at any moment. So a signal handler does what other writers do on ENOSPC: it releases
a piece of the reserve. When it returns, the processor repeats the write.

Python's own handlers run later and in the main thread, so this one is a ``ctypes`` callback. That is safe because the
signal is synchronous: it interrupts SQLite at a write to the index, where it holds no lock but that of its connection.
The process may belong to an application with a handler of its own, which gets all other signals.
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
from raftfs.common.disk.mounts import read_mounts
from raftfs.common.disk.space import Space

log = logging.getLogger(__name__)

_COPY_ON_WRITE_FILE_SYSTEMS: Final = frozenset({"bcachefs", "btrfs", "nilfs2", "zfs"})
_MACHINES_WITH_OTHER_STRUCTURES: Final = ("alpha", "mips", "parisc", "s390", "sparc")

_SA_SIGINFO: Final = 4
_SA_RESETHAND: Final = 0x8000_0000
_BUS_ADRERR: Final = 2
_REPEATING_CODES: Final = range(1, 5)  # of the faults that occur again when the handler returns
_DEFAULT_AND_IGNORE: Final = (None, 1)  # SIG_DFL and SIG_IGN as pointers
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
        ("flags", ctypes.c_uint),
        ("restorer", ctypes.c_void_p),
    )


_HandlerFunction: Final = ctypes.CFUNCTYPE(None, ctypes.c_int, ctypes.c_void_p, ctypes.c_void_p)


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


class _Handler:
    """The signal handler of all guards. It is never freed, because a later handler of the host may call it."""

    def __init__(self) -> None:
        self._callback = _HandlerFunction(self._handle)
        self._address = ctypes.cast(self._callback, ctypes.c_void_p).value
        self._previous = _SignalAction()
        self._is_installed = False

    def install(self) -> None:
        # If the host has since put its handler in front of this one, the two would call each other forever.
        if not self._is_installed or _sigaction(None).handler in _DEFAULT_AND_IGNORE:
            self._previous = _sigaction(None)
            _sigaction(_SignalAction(handler=self._address, flags=_SA_SIGINFO))
            self._is_installed = True

    def uninstall(self) -> None:
        if _sigaction(None).handler == self._address:
            _sigaction(self._previous)
            self._is_installed = False

    def _handle(self, number: int, info_address: int, context: int) -> None:
        is_handled = False
        try:
            is_handled = _try_make_space(_SignalInfo.from_address(info_address))
        finally:
            if not is_handled:
                self._pass_on(number, info_address, context)

    def _pass_on(self, number: int, info_address: int, context: int) -> None:
        previous = self._previous
        if previous.handler not in _DEFAULT_AND_IGNORE and not previous.flags & _SA_RESETHAND:
            # A handler that takes only the number ignores the other arguments.
            _HandlerFunction(previous.handler)(number, info_address, context)
            return
        _sigaction(previous)  # only the kernel can apply this action
        self._is_installed = False
        if _SignalInfo.from_address(info_address).code not in _REPEATING_CODES:
            signal.raise_signal(signal.SIGBUS)  # delivered when this handler returns


_guards: Final[list[_Guard]] = []
_guards_lock: Final = threading.Lock()
_handler: Final = _Handler()


@contextmanager
def guard_mapped_writes(space: Space, *, may_wait: Callable[[], bool] = lambda: False) -> Iterator[None]:
    """Let writes to mapped files below ``space.directory`` use the reserve during the ``with`` block.

    Once the reserve is exhausted, the writing thread waits for free space as long as ``may_wait`` returns True. After
    that, the process exits with status 1. Any other SIGBUS has its usual effect.
    """
    if not _needs_guard(space.directory):
        yield
        return
    guard = _Guard(space, may_wait)
    with _guards_lock:
        _handler.install()
        _guards.append(guard)
    try:
        yield
    finally:
        with _guards_lock:
            _guards.remove(guard)
            if not _guards:
                _handler.uninstall()


def _needs_guard(directory: Path) -> bool:
    if sys.platform != "linux" or os.uname().machine.startswith(_MACHINES_WITH_OTHER_STRUCTURES):
        return False
    try:
        mounts = read_mounts()
    except OSError:  # without /proc, the handler could not find the file of a fault either
        return False
    path = directory.resolve()
    mount = next((mounts[one] for one in (path, *path.parents) if one in mounts), None)
    return mount is None or mount.type in _COPY_ON_WRITE_FILE_SYSTEMS  # a chroot can hide its mount


def _sigaction(action: _SignalAction | None) -> _SignalAction:
    """Set the action for SIGBUS, if one is given, and return the one before."""
    before = _SignalAction()
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.sigaction(signal.SIGBUS, None if action is None else ctypes.byref(action), ctypes.byref(before)):
        raise OSError(ctypes.get_errno(), "cannot set the handler of SIGBUS")
    return before


def _try_make_space(info: _SignalInfo) -> bool:
    if info.code != _BUS_ADRERR or (file := _find_writable_mapping(info.address)) is None:
        return False
    guard = next((one for one in _guards.copy() if file.is_relative_to(one.directory)), None)
    return guard is not None and guard.try_make_space(file)


def _find_writable_mapping(address: int) -> Path | None:
    """Return the file that has a shared, writable mapping at ``address``, if any."""
    for line in Path("/proc/self/maps").read_bytes().splitlines():
        addresses, permissions, *_, name = line.split(maxsplit=5)
        start, end = (int(number, 16) for number in addresses.split(b"-"))
        if start <= address < end and permissions == b"rw-s":
            return Path(os.fsdecode(name))
    return None
