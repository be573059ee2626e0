"""An event loop on a background thread, on which the blocking client runs the asynchronous client."""

from __future__ import annotations

import asyncio
import concurrent.futures
import queue
import threading
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, Final, Generic, TypeVar

from raftfs import limits
from raftfs.client.callbacks import CallbackRelay, QueuedCallback
from raftfs.client.http.cancellation import UNDO_ACTIONS

T = TypeVar("T")

_INTERRUPT_POLL_S: Final = 0.2  # a signal does not end a wait on Windows, nor if another thread has received it


class _Call(Generic[T]):
    """A coroutine that another thread waits for. The threads share only a SimpleQueue: a KeyboardInterrupt can leave
    the lock of a ``concurrent.futures.Future`` held, which would block the loop forever."""

    def __init__(self, work: Coroutine[Any, Any, T], relay: CallbackRelay | None) -> None:
        self._work = work
        self._relay = relay
        self._queue = queue.SimpleQueue[QueuedCallback | None]() if relay is None else relay.queue
        self._task: asyncio.Task[T] | None = None
        self._undo_actions: list[Callable[[], None]] = []

    def start(self) -> None:
        UNDO_ACTIONS.set(self._undo_actions)
        self._task = asyncio.create_task(self._work if self._relay is None else self._relay.run(self._work))
        self._task.add_done_callback(self._on_done)

    def _on_done(self, task: asyncio.Task[T]) -> None:
        if not task.cancelled():
            task.exception()  # asyncio would log it if the caller has left
        self._work.close()  # it never ran if the relay's task was cancelled early
        self._queue.put(None)

    def cancel(self) -> None:
        if self._relay is not None:
            self._relay.stop()
        for undo in self._undo_actions:
            undo()
        if self._task is None:
            self._work.close()
        if self._task is None or not self._task.cancel():
            self._queue.put(None)

    def wait(self) -> None:
        """Run the callbacks of the call until it ends."""
        while True:
            try:
                callback = self._queue.get(timeout=_INTERRUPT_POLL_S)
            except queue.Empty:
                continue
            if callback is None:
                return
            callback.returned.set_result(callback.run())

    def wait_for_cleanup(self) -> None:
        """Give a cancelled call time to end, so that the caller's next one does not overlap with it."""
        with suppress(queue.Empty):
            while self._queue.get(timeout=limits.CLIENT_LET_GO_S_MAX) is not None:
                pass

    def result(self) -> T:
        assert self._task is not None
        if self._task.cancelled():
            raise RuntimeError("this raftfs client was closed during the call; the outcome of the call is unknown")
        return self._task.result()


class EventLoopThread:
    """Runs coroutines on behalf of other threads. It is a daemon thread, so it does not keep the program alive."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._local = threading.local()  # ``is_own`` is set on the loop's thread and on its workers
        workers = concurrent.futures.ThreadPoolExecutor(thread_name_prefix="raftfs", initializer=self._mark_thread)
        self._loop.set_default_executor(workers)
        # Reentrant, because the garbage collector may call ``spawn`` on a thread that is inside ``_schedule``.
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
        call = _Call(work, relay)
        try:
            if not self._schedule(call.start):
                work.close()
                raise RuntimeError("this raftfs client is closed; connect again")
            call.wait()
        except BaseException:
            if self._schedule(call.cancel):
                call.wait_for_cleanup()
            raise
        return call.result()

    def spawn(self, work: Coroutine[Any, Any, object]) -> None:
        """Start a coroutine from any thread, without waiting for it. Does nothing if the loop has been stopped."""
        if not self._schedule(_Call(work, None).start):
            work.close()

    def _schedule(self, callback: Callable[[], None]) -> bool:
        """Schedule a callback, or return False if the loop has been stopped. The lock ensures that a coroutine is
        submitted either before ``stop``, which cancels it, or not at all; otherwise its caller could wait forever."""
        with self._lock:
            if self._stopped or not self._thread.is_alive():
                return False
            self._loop.call_soon_threadsafe(callback)
            return True

    def stop(self) -> None:
        """Cancel all coroutines, stop the loop and join the thread."""
        with self._lock:
            if not self._stopped:
                self._stopped = True
                self._loop.call_soon_threadsafe(self._loop.stop)
        if not self.is_current:
            self._thread.join()
