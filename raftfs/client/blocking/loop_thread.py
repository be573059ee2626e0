"""An event loop on a background thread, on which the blocking client runs the asynchronous client."""

from __future__ import annotations

import asyncio
import concurrent.futures
import queue
import sys
import threading
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any, Final, TypeVar

from raftfs.client.callbacks import CallbackRelay

T = TypeVar("T")

_INTERRUPT_POLL_S: Final = 0.2


class EventLoopThread:
    """Runs coroutines on behalf of other threads. It is a daemon thread, so it does not keep the program alive."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._local = threading.local()  # ``is_own`` is set on the loop's thread and on its workers
        workers = concurrent.futures.ThreadPoolExecutor(thread_name_prefix="raftfs", initializer=self._mark_thread)
        self._loop.set_default_executor(workers)
        # Reentrant, because the garbage collector may call ``spawn`` on a thread that is inside ``_submit``.
        self._lock = threading.RLock()
        self._stopped = False
        self._thread = threading.Thread(target=self._run_loop, name="raftfs-client", daemon=True)
        self._thread.start()

    def _mark_thread(self) -> None:
        self._local.is_own = True

    @property
    def is_current(self) -> bool:
        """True on the loop's thread and on its workers, which cannot wait for the loop to stop."""
        return hasattr(self._local, "is_own")

    def _run_loop(self) -> None:
        self._mark_thread()
        with asyncio.Runner(loop_factory=lambda: self._loop):  # cancels the remaining tasks on exit
            self._loop.run_forever()

    def run(self, work: Coroutine[Any, Any, T], relay: CallbackRelay | None = None) -> T:
        """Run a coroutine and return its result. If the waiting thread is interrupted, the coroutine is cancelled.
        Meanwhile, this thread runs the callbacks of ``relay``.

        Raises RuntimeError if the loop is stopped before or during the call, or if called from a callback on the loop's
        own thread, which would deadlock.
        """
        if threading.current_thread() is self._thread:
            work.close()
            raise RuntimeError("a callback cannot call the raftfs client that invoked it: this would deadlock")
        future = self._submit(work if relay is None else relay.run(work))
        if future is None:
            work.close()
            raise RuntimeError("this raftfs client is closed; connect again")
        if relay is not None:
            self._run_callbacks(relay, future)
        try:
            while sys.platform == "win32" and not future.done():  # on Windows, Ctrl-C does not interrupt a wait
                concurrent.futures.wait([future], _INTERRUPT_POLL_S)
            return future.result()
        except concurrent.futures.CancelledError:
            raise RuntimeError(
                "this raftfs client was closed during the call; the outcome of the call is unknown"
            ) from None
        except BaseException:
            future.cancel()
            raise

    def _run_callbacks(self, relay: CallbackRelay, future: concurrent.futures.Future[T]) -> None:
        """Run the callbacks of a call until it ends. If one raises, cancel the call and raise that exception."""
        future.add_done_callback(lambda _: relay.queue.put(None))
        try:
            while True:
                try:
                    callback = relay.queue.get(timeout=_INTERRUPT_POLL_S)
                except queue.Empty:
                    continue
                if callback is None:
                    return
                callback.returned.set_result(callback.run())
        except BaseException:
            with suppress(RuntimeError):  # the client was closed, which has cancelled the call
                self.run(relay.cancel())
            raise

    def spawn(self, work: Coroutine[Any, Any, object]) -> None:
        """Start a coroutine from any thread, without waiting for it. Does nothing if the loop has been stopped."""
        self._submit(work)

    def _submit(self, work: Coroutine[Any, Any, T]) -> concurrent.futures.Future[T] | None:
        """Schedule a coroutine, or return None if the loop has been stopped. The lock ensures that a coroutine is
        submitted either before ``stop``, which cancels it, or not at all; otherwise its caller could wait forever."""
        with self._lock:
            if not self._stopped and self._thread.is_alive():
                return asyncio.run_coroutine_threadsafe(work, self._loop)
        work.close()
        return None

    def stop(self) -> None:
        """Cancel all coroutines, stop the loop and join the thread."""
        with self._lock:
            if not self._stopped:
                self._stopped = True
                self._loop.call_soon_threadsafe(self._loop.stop)
        if not self.is_current:
            self._thread.join()
