"""The response to the write of a file as bytes, for the lane: it sends thousands in a second, and their heads differ
only in a few numbers."""

from __future__ import annotations

import time
from functools import lru_cache
from typing import Final

import msgspec

from raftfs.http.connection import write_head, write_whole
from raftfs.server.api.files.writing import entry_response
from raftfs.server.api.protocol.entry_fields import entry
from raftfs.server.state import Code, Result, Stat

_REVISION: Final = 2**62  # numbers that no response has
_LENGTH: Final = 2**61
_encode: Final = msgspec.json.Encoder().encode


def write_entry(result: Result) -> tuple[int, bytes]:
    """Return status and bytes of the response that ``entry_response`` returns."""
    stat = result.stat
    if stat is None or result.replayed or stat.revision != result.revision:
        found = entry_response(result)
        return found.status, write_whole(found)
    status, head = _model(result.code, int(time.time()))
    body = _encode(entry(stat))
    return status, head % {b"revision": result.revision, b"length": len(body)} + body


@lru_cache(16)
def _model(code: Code, _second: int) -> tuple[int, bytes]:
    """Return the status of such a response in this second, and its head with gaps for the numbers."""
    found = entry_response(Result(code, _REVISION, Stat("/", False, 0, 0, _REVISION, 0, 0)))
    head = write_head(found, length=_LENGTH).replace(b"%", b"%%")
    head = head.replace(b"%d" % _REVISION, b"%(revision)d").replace(b"%d" % _LENGTH, b"%(length)d")
    return found.status, head
