"""Closes what a program has left open, but only after all of its ``atexit`` functions, which may still use it.

``weakref.finalize`` runs before the functions that were registered earlier, such as the one that flushes log handlers.
"""

import atexit
import sys
import threading
import time
import weakref
from collections.abc import Callable
from contextlib import ExitStack
from contextvars import ContextVar
from typing import Final

from raftfs.common.native_threads import thread_owner

_pending: Final[dict[Finalizer, Callable[[], object]]] = {}
_PARK_S: Final = 3600.0
_is_exiting = False
_runs_the_exit: Final = ContextVar("runs_the_exit", default=False)  # unlike a thread's ID, it tells greenlets apart


def park_if_exiting() -> None:
    """Never return to a daemon thread once its client is being closed at exit. It would report an error that is none,
    and Python aborts if it stops a thread that is printing."""
    if _is_exiting and not sys.is_finalizing() and not _runs_the_exit.get() and thread_owner() is None:
        while True:
            time.sleep(_PARK_S)


class Finalizer:
    """Calls ``close`` once: on ``run``, when ``owner`` is garbage collected, or at exit. A forked child also does."""

    def __init__(self, owner: object, close: Callable[[], object]) -> None:
        self._owner: weakref.ref[object] | None = weakref.ref(owner, self._on_collected)
        _pending[self] = close

    def _on_collected(self, _: object, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if not is_finalizing():  # threads have stopped by then, and the globals of modules may be None
            self.run()

    def run(self) -> None:
        close = _pending.pop(self, None)
        self._owner = None  # Python would discard a KeyboardInterrupt that arrives in the callback
        if close is not None:
            close()

    def cancel(self) -> None:
        _pending.pop(self, None)
        self._owner = None


class _AfterExitFunctions:
    """``atexit`` drops its references when it has called all functions, and before daemon threads stop."""

    def __call__(self) -> None:
        pass

    def __del__(self) -> None:
        global _is_exiting
        # Only at exit: multiprocessing also clears the functions, when a child starts. A frame remains at exit if
        # Python code has started the host, as with pyuwsgi.
        if sys._getframe().f_back is None or not threading.main_thread().is_alive():
            _runs_the_exit.set(True)
            _is_exiting = True
            with ExitStack() as stack:
                for finalizer in _pending.copy():
                    stack.callback(finalizer.run)


atexit.register(_AfterExitFunctions())
