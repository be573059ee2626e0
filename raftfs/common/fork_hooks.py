"""Resets state in a forked child, also if the host has forked in C without Python's hooks, as uWSGI does.

Such a fork only shows in the process ID. Code must therefore call ``notice_fork`` before it uses or adds to state that
a hook resets.
"""

import atexit
import os
import threading
from collections.abc import Callable
from typing import Final

from raftfs.common.native_threads import native_reentrant_lock

_hooks: Final[list[Callable[[], object]]] = []
_locks: Final[dict[int, threading.RLock]] = {}  # by process ID, because a thread of the parent may have held its lock
_pid = os.getpid()  # of the process that the state belongs to


def after_fork(hook: Callable[[], object]) -> None:
    """Call ``hook`` in each later fork. If a signal handler interrupts the hooks, they may be called again."""
    notice_fork()
    _hooks.append(hook)


def notice_fork() -> None:
    """Call the hooks if this process is a new fork."""
    pid = os.getpid()
    if pid == _pid:
        return
    with _locks.setdefault(pid, native_reentrant_lock()):
        if pid != _pid:
            _call_hooks()


def never_finalize(inherited: object) -> None:
    """Keep an object of the parent alive, even at exit, when Python clears global variables."""
    import ctypes

    ctypes.pythonapi.Py_IncRef(ctypes.py_object(inherited))


def _call_hooks() -> None:
    global _pid
    for hook in _hooks:
        hook()
    _pid = os.getpid()  # last, so that other threads wait for the hooks


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_call_hooks)
atexit.register(notice_fork)  # before the parent's objects are finalized
