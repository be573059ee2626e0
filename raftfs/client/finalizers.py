"""Closes what a program has left open, but only after all of its ``atexit`` functions, which may still use it.

``weakref.finalize`` runs before the functions that were registered earlier, such as the one that flushes log handlers.
"""

from __future__ import annotations

import atexit
import sys
import weakref
from collections.abc import Callable
from contextlib import ExitStack
from typing import Final

_pending: Final[dict[Finalizer, Callable[[], object]]] = {}


class Finalizer:
    """Calls ``close`` once: on ``run``, when ``owner`` is garbage collected, or at exit. A forked child also does."""

    def __init__(self, owner: object, close: Callable[[], object]) -> None:
        self._owner = weakref.ref(owner, lambda _: self.run())
        _pending[self] = close

    def run(self) -> None:
        close = _pending.pop(self, None)
        if close is not None:
            close()


class _AfterExitFunctions:
    """``atexit`` drops its references when it has called all functions, and before daemon threads stop."""

    def __call__(self) -> None:
        pass

    def __del__(self) -> None:
        # Only if the interpreter is the caller: multiprocessing also clears the functions, when a child starts.
        if sys._getframe().f_back is None:
            with ExitStack() as stack:
                for finalizer in _pending.copy():
                    stack.callback(finalizer.run)


atexit.register(_AfterExitFunctions())
