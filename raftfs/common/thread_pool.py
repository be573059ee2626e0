"""Runs blocking functions for an event loop, without its default executor, which belongs to the host program."""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final, ParamSpec, TypeVar
from weakref import WeakKeyDictionary

P = ParamSpec("P")
T = TypeVar("T")

_pools: Final[WeakKeyDictionary[asyncio.AbstractEventLoop, ThreadPoolExecutor]] = WeakKeyDictionary()


async def to_thread(call: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Like ``asyncio.to_thread``. A function that has started keeps running if its caller is cancelled."""
    return await start_in_thread(call, *args, **kwargs)


def start_in_thread(call: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> asyncio.Future[T]:
    """Like ``to_thread``, but submit the function at once and return a future."""
    loop = asyncio.get_running_loop()
    if loop not in _pools:
        _pools[loop] = ThreadPoolExecutor(thread_name_prefix="raftfs")
    return loop.run_in_executor(_pools[loop], contextvars.copy_context().run, partial(call, *args, **kwargs))
