"""The messages between an application and its node's process. Both run the same release.

The *channel* is a stream with one JSON message per line: ``Start`` and later ``STOP`` to the node, and events from it.
The *request socket* carries datagrams to the node, each with a socket for its ``Report``. All threads and forks of the
application can therefore share it without a lock.
"""

import json
from typing import Any, Final, Self, TypeAlias

import msgspec

from raftfs.errors import BY_CODE, RaftfsError
from raftfs.server.node_status import NodeStatus

STOP: Final = b"stop\n"
STATUS_REQUEST: Final = b"s"
RELOAD_REQUEST: Final = b"r"


class Start(msgspec.Struct):
    config: dict[str, Any]
    probe_delay_s: float
    log_levels: dict[str, int]


class Started(msgspec.Struct, tag=True):
    url: str


class Logged(msgspec.Struct, tag=True):
    record: dict[str, Any]


class Failed(msgspec.Struct, tag=True):
    """An error of raftfs with its ``code``, or else an OSError."""

    detail: str
    code: str | None = None
    errno: int | None = None
    filename: str | None = None

    @classmethod
    def from_error(cls, error: Exception) -> Self:
        if isinstance(error, RaftfsError):
            return cls(error.detail, error.code)
        if isinstance(error, OSError):
            filename = None if error.filename is None else str(error.filename)
            return cls(error.strerror or str(error), errno=error.errno, filename=filename)
        return cls(repr(error), RaftfsError.code)

    def to_error(self) -> Exception:
        if self.code is not None:
            return BY_CODE[self.code](self.detail)
        if self.errno is None:
            return OSError(self.detail)
        return OSError(self.errno, self.detail, self.filename)


Event: TypeAlias = Started | Logged | Failed


class Report(msgspec.Struct):
    status: NodeStatus
    description: str


def encode(message: msgspec.Struct) -> bytes:
    # Unlike msgspec's JSON, Python's can hold infinity, and file names that are not UTF-8.
    return json.dumps(msgspec.to_builtins(message, enc_hook=str)).encode() + b"\n"


def decode(line: bytes, kind: Any) -> Any:
    return msgspec.convert(json.loads(line), kind)
