"""The worker threads of the client library.

The thread of ``to_thread`` keeps running after its caller is cancelled. Use ``run_in_thread`` or ``open_in_thread`` for
work that changes local files, or uses something that the caller closes or unlocks. Do not use those two for work that
may block indefinitely, such as reading a pipe.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

from raftfs.common.thread_pool import ThreadPools


class _Closeable(Protocol):
    def close(self) -> object: ...


_THREADS_MAX: Final = 1024  # far more than a client's transfers, so that a stalled pipe or file delays no other call
CLIENT_THREADS: Final = ThreadPools("raftfs-client-worker", _THREADS_MAX)
to_thread: Final = CLIENT_THREADS.run


def is_from_signal_handler(error: OSError) -> bool:
    """Return True for an error that a local system call, made without a timeout, does not raise itself."""
    return error.errno is None or isinstance(error, TimeoutError | InterruptedError)


def call_soon_unless_closed(loop: asyncio.AbstractEventLoop, callback: Callable[..., object], *args: object) -> None:
    """Schedule a callback from any thread."""
    try:
        loop.call_soon_threadsafe(callback, *args)
    except RuntimeError:
        if not loop.is_closed():  # it comes from a signal handler
            raise


async def run_in_thread[**P, T](call: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Run a function in a thread. A cancellation takes effect only when it has returned."""
    return await _finish_despite_cancellation(partial(call, *args, **kwargs), lambda _: None)


async def open_in_thread[**P, R: _Closeable | None](call: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
    """Like ``run_in_thread``, but close the result if the caller was cancelled."""
    return await _finish_despite_cancellation(
        partial(call, *args, **kwargs), lambda result: None if result is None else result.close()
    )


async def _finish_despite_cancellation[T](call: Callable[[], T], discard: Callable[[T], object]) -> T:
    running = CLIENT_THREADS.start(call)

    def discard_result(_: object) -> None:
        if running.exception() is None:
            discard(running.result())

    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:
        running.add_done_callback(discard_result)  # also runs if a second cancellation ends the wait
        await asyncio.wait([running])
        raise
