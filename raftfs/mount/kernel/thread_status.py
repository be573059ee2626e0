"""Reads from /proc whether a thread that waits for a response was killed, and which system call it is in."""

from __future__ import annotations

import os
import signal
from typing import Final

_KILLED: Final = 1 << (signal.SIGKILL - 1)  # the kernel sends it to each thread of a program that any signal ends
_EXITING: Final = 1 << 2  # PF_EXITING of the kernel: the thread ends, and closes its files
_FLAGS, _PENDING = 6, 28  # places of the fields behind the name in /proc/PID/stat
_CREATING: Final = {
    "x86_64": ("49", "83", "86", "88", "133", "258", "259", "265", "266"),
    **dict.fromkeys(("aarch64", "riscv64", "loongarch64"), ("33", "34", "36", "37", "200")),
}.get(os.uname().machine, ())
"""The numbers of bind, mkdir, mknod, link and symlink, with their variants."""


def is_creating(thread: int) -> bool:
    """Return True if a thread is known to be in a system call that creates a name, other than ``open``."""
    try:
        with open(f"/proc/{thread}/syscall", encoding="ascii") as file:
            return file.read().partition(" ")[0] in _CREATING
    except OSError:  # reading it takes the permission to trace the thread
        return False


def is_dying(thread: int) -> bool:
    """Return True if a thread was killed or has ended."""
    try:
        with open(f"/proc/{thread}/stat", encoding="ascii", errors="replace") as file:
            fields = file.read().rpartition(")")[2].split()
    except OSError:
        return True
    return bool(int(fields[_FLAGS]) & _EXITING or int(fields[_PENDING]) & _KILLED)
