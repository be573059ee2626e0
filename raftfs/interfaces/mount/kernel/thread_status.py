"""Reads the state of a calling thread from /proc: its user, signals, system call and PID namespace.

A thread is unknown if it is outside the mount's PID namespace (the kernel then reports it as 0), or if /proc hides it.
Every function then gives the answer that is safe without it.
"""

import errno
import logging
import os
import signal
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

_log = logging.getLogger(__name__)

_SIGKILL_MASK: Final = 1 << (signal.SIGKILL - 1)  # the kernel sends SIGKILL to every thread after any fatal signal
_PF_EXITING: Final = 1 << 2  # the thread is exiting and closing its files
_FLAGS_FIELD: Final = 6  # the index after the name in /proc/PID/stat
_AT_EMPTY_PATH: Final = 0x1000


class _SyscallNumbers(NamedTuple):
    """``creating``: the variants of bind, mkdir, mknod, link and symlink. ``querying``: those of stat and access."""

    creating: tuple[int, ...]
    querying: tuple[int, ...]
    fstat: int
    fstatat: int
    statx: int


_X86_64: Final = _SyscallNumbers((49, 83, 86, 88, 133, 258, 259, 265, 266), (4, 6, 21, 262, 269, 332, 439), 5, 262, 332)
_GENERIC: Final = _SyscallNumbers((33, 34, 36, 37, 200), (48, 79, 291, 439), 80, 79, 291)
_SYSCALLS: Final = {
    "x86_64": _X86_64,
    "aarch64": _GENERIC,
    "riscv64": _GENERIC,
    "loongarch64": _GENERIC,
}.get(os.uname().machine)


class _Syscall(NamedTuple):
    number: int
    arguments: list[int]


@cache
def _has_own_proc() -> bool:
    """Return False if /proc is missing, or shows another PID namespace, in which the same IDs mean other threads."""
    try:
        return os.readlink("/proc/self") == str(os.getpid())
    except FileNotFoundError:
        return False


def proc_directory(thread: int) -> Path:
    """Return a thread's directory in /proc. Raise OSError if it cannot be there."""
    if not thread or not _has_own_proc():
        raise FileNotFoundError(errno.ENOENT, f"/proc does not show thread {thread}")
    return Path(f"/proc/{thread}")


@cache
def log_denied_inspection_once() -> None:
    _log.info(
        "this mount may not inspect some programs in /proc, so their shell redirections may save an empty version "
        "first; to inspect all programs, run it as root with CAP_SYS_PTRACE"
    )


def _read_syscall(thread: int) -> _Syscall | None:
    """Return the system call in which a thread waits for its reply, or None if that is unknown."""
    try:  # reading it requires permission to trace the thread
        number, *arguments = (proc_directory(thread) / "syscall").read_text().split()
    except PermissionError:
        log_denied_inspection_once()
        return None
    except OSError:
        return None
    if not number.isdigit():  # it has not gone to sleep yet, or is in no system call
        return None
    return _Syscall(int(number), [int(argument, 16) for argument in arguments])


def is_in_create_syscall(thread: int) -> bool:
    """Return True if a thread is known to be in a system call that creates a name, other than ``open``."""
    call = _read_syscall(thread)
    return call is not None and _SYSCALLS is not None and call.number in _SYSCALLS.creating


def is_in_query_syscall(thread: int) -> bool:
    """Return True if a thread is known to be in a system call that only inspects a path."""
    call = _read_syscall(thread)
    return call is not None and _SYSCALLS is not None and call.number in _SYSCALLS.querying


def is_in_fstat_syscall(thread: int) -> bool:
    """Return True if a thread is known to be requesting the attributes of a descriptor, not of a path."""
    call = _read_syscall(thread)
    if call is None or _SYSCALLS is None:
        return False
    if call.number == _SYSCALLS.fstatat:
        return bool(call.arguments[3] & _AT_EMPTY_PATH)
    if call.number == _SYSCALLS.statx:
        return bool(call.arguments[2] & _AT_EMPTY_PATH)
    return call.number == _SYSCALLS.fstat


def _read_status(thread: int) -> dict[bytes, bytes]:
    lines = (proc_directory(thread) / "status").read_bytes().split(b"\n")
    return {name: value for name, _, value in (line.partition(b":") for line in lines)}


def file_system_uid(thread: int) -> int | None:
    """Return the user as whom a thread accesses files, before any ID mapping of a mount, or None if it is unknown."""
    with suppress(OSError):
        return int(_read_status(thread)[b"Uid"].split()[-1])  # after the real, effective and saved IDs
    return None


def shares_pid_namespace(thread: int) -> bool:
    """Return True if a thread is known to be in the PID namespace of this process, and not in a container below it."""
    try:
        return os.readlink(proc_directory(thread) / "ns/pid") == os.readlink("/proc/self/ns/pid")
    except OSError:
        return False


def is_dying(thread: int) -> bool:
    """Return True if a thread was killed or has exited."""
    try:
        status = _read_status(thread)
        if b"VmSize" in status:
            return bool(int(status[b"SigPnd"], 16) & _SIGKILL_MASK)
        # Only for a thread without memory: reading ``stat`` waits for an ``execve``, which may be waiting for FLUSH.
        fields = (proc_directory(thread) / "stat").read_bytes().rpartition(b")")[2].split()
    except FileNotFoundError, ProcessLookupError:
        return not _exists(thread)
    except OSError:  # for example, this process has no free descriptor
        return False
    return bool(int(fields[_FLAGS_FIELD]) & _PF_EXITING)


def _exists(thread: int) -> bool:
    try:
        os.kill(thread, 0)
    except OSError as error:
        return error.errno != errno.ESRCH
    return True
