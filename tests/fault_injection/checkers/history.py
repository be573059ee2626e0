"""A history of client operations with their times and results: the input of the linearizability checker.

All times come from the same clock. An operation whose outcome the client never learned has no result and no end: it may
take effect at any time after it began, or never. A write that was rejected without effect (``outcome: not_applied``) is
omitted, so a later read of its value is an error. History files hold one JSON operation per line.
"""

import math
from collections.abc import Iterable
from pathlib import Path

import msgspec

NEVER = math.inf
"""The end time of an operation whose outcome is unknown."""


class _Call(msgspec.Struct, frozen=True, tag_field="do"):
    """The base class of all calls. A ``value`` stands for the bytes of one write and is unique to that write."""


class Write(_Call, frozen=True, tag="write"):
    """Create or replace a file. Results: CREATED, REPLACED."""

    path: str
    value: str


class Create(_Call, frozen=True, tag="create"):
    """Create a file unless the path exists. Results: CREATED, EXISTS."""

    path: str
    value: str


class Swap(_Call, frozen=True, tag="swap"):
    """Compare-and-swap: replace the file if it still has the value ``expected``. Results: REPLACED, MISMATCH."""

    path: str
    expected: str
    value: str


class Delete(_Call, frozen=True, tag="delete"):
    """Remove a file. Results: DELETED, MISSING."""

    path: str


class Rename(_Call, frozen=True, tag="rename"):
    """Rename a file, overwriting the target only if ``replace``. Results: MOVED, MISSING (source), EXISTS (target)."""

    source: str
    target: str
    replace: bool = False


class Read(_Call, frozen=True, tag="read"):
    """Read a file. Result: its value, or MISSING."""

    path: str


class Names(_Call, frozen=True, tag="list"):
    """List the files directly below a directory. Result: their paths and values, as ``format_listing`` encodes them."""

    path: str


class Transaction(_Call, frozen=True, tag="transaction"):
    """Apply all changes in ``then`` atomically if each path in ``when`` has the given value (None: no file). Results:
    DONE, or MISMATCH if a condition fails or a change is impossible, such as deleting a missing file."""

    when: tuple[tuple[str, str | None], ...]
    then: tuple[Write | Create | Swap | Delete | Rename, ...]


Call = Write | Create | Swap | Delete | Rename | Read | Names | Transaction

CREATED, REPLACED, EXISTS, MISMATCH = "+created", "+replaced", "-exists", "-mismatch"
DELETED, MISSING, MOVED, DONE = "+deleted", "-missing", "+moved", "+done"


def format_listing(files: Iterable[tuple[str, str]]) -> str:
    """Return the result string of a ``Names`` call that listed these (path, value) pairs."""
    return " ".join(f"{path}={value}" for path, value in sorted(files))


class Operation(msgspec.Struct, frozen=True):
    """A call with its result and its start and end times in seconds.

    If the outcome is unknown, ``result`` is None and ``end`` is NEVER. ``revision`` is the revision in the response, if
    any. ``client`` and ``note`` are only for display.
    """

    call: Call
    result: str | None
    begin: float
    end: float
    client: str = ""
    revision: int | None = None
    note: str = ""

    @property
    def has_result(self) -> bool:
        return self.result is not None

    @property
    def is_acknowledged_change(self) -> bool:
        return self.result is not None and self.result.startswith("+")

    def __str__(self) -> str:
        end = f"{self.end:.6f}" if self.has_result else "?"
        result = self.result if self.has_result else "unknown"
        revision = "" if self.revision is None else f" at revision {self.revision}"
        return f"[{self.begin:.6f}, {end}] {self.client}: {self.call} -> {result}{revision} {self.note}".rstrip()


class _JsonOperation(msgspec.Struct):
    """An operation as stored in a history file. JSON has no infinity, so NEVER is stored as null."""

    call: Call
    result: str | None
    begin: float
    end: float | None
    client: str = ""
    revision: int | None = None
    note: str = ""


_encode = msgspec.json.Encoder().encode
_decode = msgspec.json.Decoder(_JsonOperation).decode


def save(history: Iterable[Operation], path: Path) -> None:
    with path.open("wb") as file:
        for one in sorted(history, key=lambda operation: operation.begin):
            end = one.end if one.has_result else None
            file.write(
                _encode(_JsonOperation(one.call, one.result, one.begin, end, one.client, one.revision, one.note))
                + b"\n"
            )


def load(path: Path) -> list[Operation]:
    """Read a history from a file. Raise ``msgspec.DecodeError`` if the file is invalid."""
    return [_parse_operation_line(_decode(line)) for line in path.read_bytes().splitlines()]


def _parse_operation_line(line: _JsonOperation) -> Operation:
    end = NEVER if line.end is None else line.end
    return Operation(line.call, line.result, line.begin, end, line.client, line.revision, line.note)
