"""Threads of the operating system, and ways to wait for them, that also work in a program that gevent has patched.

There, a ``threading.Thread`` is a greenlet. An event loop in it would seem to run in all other greenlets, stop whenever
one of them computes, and keep running in a forked child. gevent may patch at any time, so nothing is decided at import.
"""

import _thread
import sys
import threading
from collections import deque
from collections.abc import Callable
from functools import partial
from types import ModuleType
from typing import Any, Final, cast


def unpatched(module: ModuleType, name: str) -> Any:
    """Return an attribute of a standard module as it was before gevent replaced it."""
    get_original = getattr(sys.modules.get("gevent.monkey"), "get_original", None)
    if get_original is None:
        return getattr(module, name)
    return get_original(module.__name__, name)


def is_gevent_active() -> bool:
    is_patched = getattr(sys.modules.get("gevent.monkey"), "is_module_patched", None)
    return is_patched is not None and bool(is_patched("socket") or is_patched("threading"))


def is_eventlet_active() -> bool:
    is_patched = getattr(sys.modules.get("eventlet.patcher"), "is_monkey_patched", None)
    return is_patched is not None and bool(is_patched("thread"))


def native_lock() -> threading.Lock:
    """Return a lock that native threads can share with the program. Its holder must not switch to another greenlet."""
    return cast("threading.Lock", _allocate_lock())


def native_reentrant_lock() -> threading.RLock:
    return cast("threading.RLock", unpatched(_thread, "RLock")())


_allocate_lock: Final = unpatched(_thread, "allocate_lock")
_local: Final = unpatched(_thread, "_local")()


def thread_owner() -> object:
    """Return the object that the current thread works for, or None on a thread of the program."""
    return getattr(_local, "owner", None)


def set_thread_owner(owner: object) -> None:
    """Set the owner of the current thread, which each ``NativeThread`` that it starts inherits."""
    _local.owner = owner


class CannotStartThread(RuntimeError):
    """The system's limit is reached, or the interpreter is shutting down after the ``atexit`` functions."""


class NativeThread:
    """A daemon thread that starts at once. Raises CannotStartThread."""

    def __init__(self, target: Callable[[], object], name: str) -> None:
        self._thread: threading.Thread | None = None  # None under gevent
        self._running = native_lock()
        self._running.acquire()
        arguments = (target, thread_owner())
        try:
            if is_gevent_active():
                unpatched(_thread, "start_new_thread")(self._run, arguments)
            else:
                self._thread = threading.Thread(target=self._run, args=arguments, name=name, daemon=True)
                self._thread.start()
        except RuntimeError as error:
            if self._thread in threading.enumerate() or not self.is_alive():
                raise  # the thread has started, so this comes from a signal handler
            raise CannotStartThread(str(error)) from None

    def _run(self, target: Callable[[], object], owner: object) -> None:
        set_thread_owner(owner)
        try:
            target()
        finally:
            try:
                if is_gevent_active():  # it gives each thread a hub, whose descriptors would outlive the thread
                    sys.modules["gevent"].get_hub().destroy()
            finally:
                self._running.release()

    def is_alive(self) -> bool:
        return self._running.locked()

    def join(self) -> None:
        """Wait for the thread to end. This blocks all greenlets, so the thread must be about to end."""
        if sys.is_finalizing():  # daemon threads no longer run
            return
        if self._thread is not None and not is_gevent_active():
            self._thread.join()
        else:
            with self._running:
                pass


class Mailbox[T]:
    """A queue from one sender to one receiver, which lets other greenlets run while it waits.

    A signal handler may raise anything in the receiver. So a timeout is no exception, and the sender never waits.
    """

    def __init__(self) -> None:
        self._items: deque[T] = deque()
        self._arrival = _allocate_lock()  # released after each item
        self._arrival.acquire()
        self._wake_greenlet: Callable[[], object] | None = None

    @property
    def is_empty(self) -> bool:
        return not self._items

    def put(self, item: T) -> None:
        self._items.append(item)
        if self._arrival.locked():
            self._arrival.release()
        wake = self._wake_greenlet
        if wake is not None:
            wake()

    def take(self) -> T:
        """Return the next item, which must have arrived."""
        return self._items.popleft()

    def wait(self, timeout_s: float) -> bool:
        """Return True once there is an item, or False after the timeout."""
        if is_gevent_active():
            gevent = sys.modules["gevent"]
            hub = gevent.get_hub()
            if gevent.getcurrent() is not hub:  # a finalizer or a signal handler in the hub cannot switch
                return self._wait_in_greenlet(hub, timeout_s)
        while not self._items:
            if not self._arrival.acquire(True, timeout_s):
                return False
        return True

    def _wait_in_greenlet(self, hub: Any, timeout_s: float) -> bool:
        arrived = sys.modules["gevent.event"].Event()
        self._wake_greenlet = partial(hub.loop.run_callback_threadsafe, arrived.set)
        try:
            while not self._items and arrived.wait(timeout_s):
                arrived.clear()
        finally:
            self._wake_greenlet = None
        return bool(self._items)
