"""Makes SIGTERM and SIGHUP run the same cleanup as Ctrl-C, so that no partial files are left behind."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import threading
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, Final, NoReturn, TypeVar

from raftfs_cli.process.startup import is_own_process

T = TypeVar("T")

_ASKING = [signal.SIGTERM]  # not SIGQUIT, which is meant for a hung program
if sys.platform != "win32":
    _ASKING.append(signal.SIGHUP)
_CLEAN_UP_S_MAX: Final = 5.0
"""The process exits after this time regardless: a thread blocked on standard input cannot be cancelled."""

_ended_by: int | None = None


@contextmanager
def in_order() -> Iterator[None]:
    """In a CLI process, unwind the block on a termination signal, then die by that signal so the parent sees it."""
    if is_own_process():
        for number in _ASKING:
            if signal.getsignal(number) is signal.SIG_DFL:  # leave ignored signals alone, as under nohup
                signal.signal(number, _end_by_signal)
    try:
        yield
    finally:
        if _ended_by is not None:
            os.kill(os.getpid(), _ended_by)


def _end_by_signal(number: int, frame: object = None) -> NoReturn:
    global _ended_by
    _ended_by = number
    signal.signal(number, signal.SIG_DFL)  # a second signal kills the process immediately
    raise SystemExit(128 + number)


def run(work: Coroutine[Any, Any, T]) -> T:
    """Like ``asyncio.run``, but signals cancel the work."""
    if not is_own_process() or sys.platform == "win32":  # Windows event loops support only Ctrl-C
        return asyncio.run(work)
    before = {number: signal.getsignal(number) for number in (signal.SIGINT, *_ASKING)}
    heard = {number: handler for number, handler in before.items() if handler is not signal.SIG_IGN}
    asked: list[int] = []

    async def session() -> T:
        loop, task = asyncio.get_running_loop(), asyncio.current_task()
        assert task is not None

        def ask(number: int) -> None:
            asked.append(number)
            late.start()
            for each in heard:
                loop.remove_signal_handler(each)
            task.cancel()

        for number in heard:
            loop.add_signal_handler(number, ask, number)
        return await work

    late = threading.Timer(_CLEAN_UP_S_MAX, lambda: os._exit(128 + asked[0]))
    late.daemon = True
    try:
        done = asyncio.run(session())
    except asyncio.CancelledError:
        if not asked:
            raise
        if asked[0] == signal.SIGINT:
            raise KeyboardInterrupt from None
    finally:
        late.cancel()
        for number, handler in heard.items():
            signal.signal(number, handler)
    if asked and asked[0] != signal.SIGINT:
        _end_by_signal(asked[0])
    return done
