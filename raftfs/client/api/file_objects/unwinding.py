"""The rule that all written files share: a file that is closed while an exception unwinds is discarded.

Wrappers such as ``io.TextIOWrapper`` and ``fsspec.open`` call ``close`` in the same way after success and failure, so
only ``sys.exception()`` tells the two apart. It cannot tell a ``finally`` block from an ``except`` block that closes
the file on purpose.

Must never happen: a file is discarded, and there is neither an exception nor an error on standard error.
"""

import os
import sys
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple, NoReturn

from raftfs.client.finalizers import Finalizer
from raftfs.client.log import LOG

_TAG_ATTRIBUTE: Final = "_raftfs_tag"


class _Occurrence(NamedTuple):
    """Identifies one raise of an exception without a reference, which would keep its frames and their files alive.
    Built-in exceptions and tracebacks do not support weak references."""

    address: int  # a copy of the exception has the same tag
    tag: str | None  # a later exception often has the same address
    traceback_address: int  # this and the instruction change if the same object is raised again
    instruction: int | None

    @classmethod
    def of(cls, error: BaseException) -> _Occurrence:
        traceback = error.__traceback__
        instruction = None if traceback is None else traceback.tb_lasti
        return cls(id(error), vars(error).get(_TAG_ATTRIBUTE), id(traceback), instruction)


class UnwindingDetector:
    """Create it when a file is opened, on the caller's thread. The exceptions that are being handled then do not count,
    so that a program can write a whole file in an ``except`` block."""

    def __init__(self) -> None:
        self._known: set[_Occurrence] = set()
        error = sys.exception()
        while error is not None:  # the handlers of its context may outlast its own
            vars(error).setdefault(_TAG_ATTRIBUTE, os.urandom(8).hex())
            occurrence = _Occurrence.of(error)
            if occurrence in self._known:  # a program can link contexts in a cycle
                break
            self._known.add(occurrence)
            error = error.__context__

    def find_exception(self) -> BaseException | None:
        """Return the exception that this thread or task is handling, if it was raised after the file was opened."""
        error = sys.exception()
        if error is None or _Occurrence.of(error) in self._known:
            return None
        return error


def raise_for_discarded(path: str, error: BaseException | None = None) -> NoReturn:
    """Report that ``close`` has discarded a file, and raise ``error`` again, by default the current exception.

    Any other exception would replace one that is unwinding. The note alone is not enough: nothing prints SystemExit,
    GeneratorExit or a cancellation, and a wrapper may ignore the errors of ``close``.
    """
    if error is None:
        error = sys.exception()
    assert error is not None
    message = f"{path} was discarded, because it was closed while {type(error).__name__} was being handled"
    note = f"{message}. To keep a file, close it after the except or finally block."
    vars(error).setdefault("__notes__", []).append(note)  # ``add_note`` fails for a frozen dataclass
    if is_silent(type(error)):
        print_error(message)
    else:
        LOG.warning("%s", message)
    try:
        raise error
    finally:
        del error  # its traceback refers to this frame


def is_silent(kind: type[BaseException] | None) -> bool:
    """Return True for the exceptions that Python raises for ``sys.exit`` and in a dropped generator. They leave a
    ``with`` block like a failure, but nothing prints them."""
    return kind is not None and issubclass(kind, SystemExit | GeneratorExit)


def print_error(message: str) -> None:
    """Report lost data where no exception can be raised. A program may filter warnings and logs, but not this."""
    if sys.stderr is not None:
        with suppress(OSError, ValueError):  # it is closed
            sys.stderr.write(f"raftfs: error: {message}\n")
            sys.stderr.flush()


class UnclosedReport:
    """Prints an error for a written file once: on ``send``, when the file that holds it is garbage collected, or at
    exit, which also covers the files that Python never finalizes. ``dismiss`` it when the program knows the outcome."""

    def __init__(self, path: str) -> None:
        self._finalizer = Finalizer(self, partial(_print_unclosed, path, os.getpid()))

    def send(self) -> None:
        self._finalizer.run()

    def dismiss(self) -> None:
        self._finalizer.cancel()


def _print_unclosed(path: str, pid: int) -> None:
    if os.getpid() == pid:  # the parent of a forked child still has the file
        print_error(f"{path} was never closed, so the data written to it is discarded")


class OutlivesDroppedWrapper:
    """A mixin for blocking files. The finalizer of an ``io.TextIOWrapper`` or ``io.BufferedWriter`` closes the file
    below it, typically just after the handler of the exception that interrupted the writing. Such a call must not
    commit, so the file stays open until its owner closes or drops it."""

    _is_wrapper_dropped = False

    def _dealloc_warn(self, wrapper: object) -> None:
        """CPython's wrappers call this before they close the file in their finalizer. There is no public hook."""
        self._is_wrapper_dropped = True

    def _should_ignore_close(self) -> bool:
        """Return True once for each dropped wrapper."""
        is_dropped = self._is_wrapper_dropped
        self._is_wrapper_dropped = False
        return is_dropped
