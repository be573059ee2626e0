"""The event loop on which the blocking methods of a filesystem run."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from functools import cache, wraps
from typing import Any, Final

from fsspec import asyn
from fsspec.asyn import get_loop, reset_lock

from raftfs.client.blocking.loop_thread import EventLoopThread, keep_errors_of_signal_handlers
from raftfs.client.finalizers import park_if_exiting
from raftfs.common.fork_hooks import after_fork, notice_fork
from raftfs.common.native_threads import is_eventlet_active, is_gevent_active

after_fork(reset_lock)  # it also forgets the parent's loop; fsspec itself relies on Python's hooks


def background_loop() -> asyncio.AbstractEventLoop:
    """Return fsspec's loop, except under gevent: it would run in a greenlet, and reject the calls of all others."""
    notice_fork()
    if is_gevent_active() or is_eventlet_active():  # the latter is rejected there
        return _start_native_loop(os.getpid()).loop
    loop = get_loop()
    keep_errors_of_signal_handlers(loop)
    return loop


def parking_at_exit(call: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a blocking function with ``park_if_exiting``."""

    @wraps(call)
    def run(*arguments: Any, **options: Any) -> Any:
        try:
            return call(*arguments, **options)
        finally:  # some methods return their errors
            park_if_exiting()

    return run


sync: Final = parking_at_exit(asyn.sync)


def add_blocking_methods(fs: asyn.AsyncFileSystem) -> None:
    """Derive them from the coroutines, as fsspec otherwise does after ``__init__``."""
    before = set(vars(fs))
    asyn.mirror_sync_methods(fs)
    for name in vars(fs).keys() - before:
        setattr(fs, name, parking_at_exit(getattr(fs, name)))


@cache
def _start_native_loop(pid: int) -> EventLoopThread:
    return EventLoopThread()
