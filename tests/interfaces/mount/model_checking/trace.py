"""A log of random file operations and their results, for diagnosing a mismatch."""

import errno
import os
from collections.abc import Callable
from typing import Any, Final

_LINES_MAX: Final = 400


class Difference(AssertionError):
    """The mount deviated from the model. The message lists the operations that led there."""


class OperationTrace:
    """The most recent operations of a check. ``title`` says how to reproduce the run."""

    def __init__(self, title: str) -> None:
        self._title = title
        self._lines: list[str] = []
        self._number = 0

    def record(self, text: str) -> None:
        self._number += 1
        self._lines = [*self._lines[-_LINES_MAX:], f"{self._number:5} {text}"]

    def assert_equal(self, what: str, found: Any, expected: Any) -> None:
        """Raise Difference if ``found`` differs from ``expected``."""
        if found != expected:
            lines = "\n".join(self._lines)
            raise Difference(f"{self._title}\n{lines}\n{what}: {_describe_mismatch(found, expected)}")


def _describe_mismatch(found: Any, expected: Any) -> str:
    if not isinstance(found, bytes) or not isinstance(expected, bytes):
        return f"{found!r}, expected {expected!r}"
    both = zip(found, expected, strict=False)
    first = next((at for at, (one, other) in enumerate(both) if one != other), min(len(found), len(expected)))
    return (
        f"{len(found)} bytes, expected {len(expected)}; from byte {first} on {found[first : first + 20]!r}, "
        f"expected {expected[first : first + 20]!r}"
    )


def result_or_errno(call: Callable[[], Any]) -> Any:
    """Return the result of a call, or the name of its errno."""
    try:
        return call()
    except OSError as error:
        return errno.errorcode[error.errno or 0]


def read_all(descriptor: int) -> bytes:
    parts, offset = [], 0
    while part := os.pread(descriptor, 1 << 20, offset):
        parts.append(part)
        offset += len(part)
    return b"".join(parts)


def read_path(path: str) -> bytes:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        return read_all(descriptor)
    finally:
        os.close(descriptor)


def fsync_directory(folder: str | os.PathLike[str]) -> None:
    """Fsync a directory. With ``-o writeback``, this waits until all new files below it are in the store."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
