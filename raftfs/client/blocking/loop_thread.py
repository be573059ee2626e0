"""An event loop on a thread of its own, on which the blocking client runs the asynchronous one."""

from __future__ import annotations

import asyncio
import concurrent.futures
import sys
import threading
from collections.abc import Coroutine
from typing import Any, Final, TypeVar

T = TypeVar("T")

_WAIT_S: Final = 0.2


class LoopThread:
    """Runs coroutines for any number of other threads. The thread is a daemon, so it does not keep a program alive."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        # Reentrant, because the garbage collector may call ``post`` on a thread that is just submitting.
        self._lock = threading.RLock()
        self._stopped = False
        self._thread = threading.Thread(target=self._main, name="raftfs-client", daemon=True)
        self._thread.start()

    def _main(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop):  # at the end, it cancels the tasks that still run
            self._loop.run_forever()

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine to its end and return the result. If the waiting thread is interrupted, the coroutine is
        cancelled.

        Raises RuntimeError if the thread was stopped, before or meanwhile, and if called on the loop's own thread (from
        a callback), which would wait for itself.
        """
        if threading.current_thread() is self._thread:
            work.close()
            raise RuntimeError("a callback cannot call the raftfs client that invoked it: this would deadlock")
        future = self._submit(work)
        if future is None:
            raise RuntimeError("this raftfs client is closed; connect again")
        try:
            while sys.platform == "win32" and not future.done():  # there, Ctrl-C interrupts no wait, but comes after it
                concurrent.futures.wait([future], _WAIT_S)
            return future.result()
        except concurrent.futures.CancelledError:
            raise RuntimeError(
                "this raftfs client was closed during the call; the outcome of the call is unknown"
            ) from None
        except BaseException:
            future.cancel()
            raise

    def post(self, work: Coroutine[Any, Any, object]) -> None:
        """Start a coroutine without waiting for it, from any thread. Does nothing if the thread was stopped."""
        self._submit(work)

    def _submit(self, work: Coroutine[Any, Any, T]) -> concurrent.futures.Future[T] | None:
        # Under the lock, a coroutine is submitted either before ``stop``, which cancels it, or not at all. Otherwise
        # its caller might wait for ever.
        """Start a coroutine on the loop. Returns None if the thread was stopped."""
        with self._lock:
            if not self._stopped and self._thread.is_alive():
                return asyncio.run_coroutine_threadsafe(work, self._loop)
        work.close()
        return None

    def stop(self) -> None:
        """Cancel all coroutines, end the thread and wait for it."""
        with self._lock:
            if not self._stopped:
                self._stopped = True
                self._loop.call_soon_threadsafe(self._loop.stop)
        if threading.current_thread() is not self._thread:
            self._thread.join()
