"""The event loop on which the blocking methods of a filesystem run."""

from __future__ import annotations

import asyncio
import os
from functools import cache

from fsspec.asyn import get_loop

from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.common.native_threads import is_gevent_active


def background_loop() -> asyncio.AbstractEventLoop:
    """Return fsspec's loop, except under gevent: it would run in a greenlet, and reject the calls of all others."""
    if is_gevent_active():
        return _start_native_loop(os.getpid()).loop
    return get_loop()


@cache
def _start_native_loop(pid: int) -> EventLoopThread:
    return EventLoopThread()
