"""Makes SIGTERM and SIGHUP run the same cleanup as Ctrl-C, so that no partial files are left behind."""

import asyncio
import os
import signal
import sys
import threading
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, Final, NoReturn

from raftfs_cli.process.startup import is_cli_process

_TERMINATION_SIGNALS = [signal.SIGTERM]  # not SIGQUIT, which is meant for a hung program
if sys.platform != "win32":
    _TERMINATION_SIGNALS.append(signal.SIGHUP)
_CLEANUP_S_MAX: Final = 5.0
"""The process exits after this time regardless: a thread blocked on standard input cannot be cancelled."""

_received_signal: int | None = None


@contextmanager
def cleanup_on_signal() -> Iterator[None]:
    """In a CLI process, run the block's cleanup on SIGTERM or SIGHUP, then exit by that signal, as parents expect."""
    if is_cli_process():
        for number in _TERMINATION_SIGNALS:
            if signal.getsignal(number) is signal.SIG_DFL:  # leave ignored signals alone, as under nohup
                signal.signal(number, _exit_on_signal)
    try:
        yield
    finally:
        if _received_signal is not None:
            os.kill(os.getpid(), _received_signal)


def _exit_on_signal(number: int, frame: object = None) -> NoReturn:
    global _received_signal
    _received_signal = number
    signal.signal(number, signal.SIG_DFL)  # a second signal kills the process immediately
    raise SystemExit(128 + number)


def run_cancelling_on_signal[T](work: Coroutine[Any, Any, T]) -> T:
    """Like ``asyncio.run``, but in a CLI process SIGINT, SIGTERM and SIGHUP cancel ``work``."""
    if not is_cli_process() or sys.platform == "win32":  # Windows event loops support only Ctrl-C
        return asyncio.run(work)
    before = {number: signal.getsignal(number) for number in (signal.SIGINT, *_TERMINATION_SIGNALS)}
    handled = {number: handler for number, handler in before.items() if handler is not signal.SIG_IGN}
    received: list[int] = []

    async def session() -> T:
        loop, task = asyncio.get_running_loop(), asyncio.current_task()
        assert task is not None

        def on_signal(number: int) -> None:
            received.append(number)
            exit_timer.start()
            for each in handled:
                loop.remove_signal_handler(each)
            task.cancel()

        for number in handled:
            loop.add_signal_handler(number, on_signal, number)
        return await work

    exit_timer = threading.Timer(_CLEANUP_S_MAX, lambda: os._exit(128 + received[0]))
    exit_timer.daemon = True
    try:
        done = asyncio.run(session())
    except asyncio.CancelledError:
        if not received:
            raise
        if received[0] == signal.SIGINT:
            raise KeyboardInterrupt from None
    finally:
        exit_timer.cancel()
        for number, handler in handled.items():
            signal.signal(number, handler)
    if received and received[0] != signal.SIGINT:
        _exit_on_signal(received[0])
    return done
