"""Serializes fast-path PUT responses from a cached template: thousands per second differ only in a few numbers."""

from __future__ import annotations

import time
from functools import lru_cache
from typing import Final

import msgspec

from raftfs.http.http11 import encode_response, encode_response_head
from raftfs.revisions import FileRevision
from raftfs.server.api.files.writing import entry_response
from raftfs.server.api.protocol.entry_fields import entry_json
from raftfs.server.state import Code, Result, Stat

_REVISION_PLACEHOLDER: Final = 2**62  # values that no real response contains
_LENGTH_PLACEHOLDER: Final = 2**61
_encode_json: Final = msgspec.json.Encoder().encode


def encode_entry_response(result: Result) -> tuple[int, bytes]:
    """Return the status and the serialized bytes of ``entry_response(result)``."""
    stat = result.stat
    if stat is None or result.replayed or stat.revision != result.revision:
        response = entry_response(result)
        return response.status, encode_response(response)
    status, head = _response_head_template(result.code, int(time.time()))
    body = _encode_json(entry_json(stat))
    return status, head % {b"revision": result.revision, b"length": len(body)} + body


@lru_cache(16)
def _response_head_template(code: Code, _second: int) -> tuple[int, bytes]:
    """Return the status and a %-template of the headers. ``_second`` is a cache key that keeps Date current."""
    response = entry_response(
        Result(code, _REVISION_PLACEHOLDER, Stat("/", False, 0, 0, FileRevision(_REVISION_PLACEHOLDER), 0, 0))
    )
    head = encode_response_head(response, length=_LENGTH_PLACEHOLDER).replace(b"%", b"%%")
    head = head.replace(b"%d" % _REVISION_PLACEHOLDER, b"%(revision)d").replace(
        b"%d" % _LENGTH_PLACEHOLDER, b"%(length)d"
    )
    return response.status, head
