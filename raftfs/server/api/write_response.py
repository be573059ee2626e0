"""Serializes fast-path PUT responses from a cached template: thousands per second differ only in a few numbers."""

from __future__ import annotations

import time
from functools import lru_cache
from typing import Final

import msgspec

from raftfs.http.connection import write_head, write_whole
from raftfs.server.api.files.writing import entry_response
from raftfs.server.api.protocol.entry_fields import entry
from raftfs.server.state import Code, Result, Stat

_REVISION: Final = 2**62  # values that no real response contains
_LENGTH: Final = 2**61
_encode: Final = msgspec.json.Encoder().encode


def write_entry(result: Result) -> tuple[int, bytes]:
    """Return the status and the serialized bytes of ``entry_response(result)``."""
    stat = result.stat
    if stat is None or result.replayed or stat.revision != result.revision:
        found = entry_response(result)
        return found.status, write_whole(found)
    status, head = _model(result.code, int(time.time()))
    body = _encode(entry(stat))
    return status, head % {b"revision": result.revision, b"length": len(body)} + body


@lru_cache(16)
def _model(code: Code, _second: int) -> tuple[int, bytes]:
    """Return the status and a %-template of the response head. ``_second`` expires the cached Date header."""
    found = entry_response(Result(code, _REVISION, Stat("/", False, 0, 0, _REVISION, 0, 0)))
    head = write_head(found, length=_LENGTH).replace(b"%", b"%%")
    head = head.replace(b"%d" % _REVISION, b"%(revision)d").replace(b"%d" % _LENGTH, b"%(length)d")
    return found.status, head
