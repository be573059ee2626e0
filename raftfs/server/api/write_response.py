"""The fast path's responses to a PUT. Thousands per second differ in only a few numbers, so HTTP has a template."""

import time
from functools import lru_cache
from typing import Final

import msgspec

from raftfs.common.http.http11 import encode_response, encode_response_head
from raftfs.common.protocol.headers import BUCKET_STAMP, VERSION_ID
from raftfs.common.revisions import FileRevision
from raftfs.server.api.files.writing import entry_response, revision_headers
from raftfs.server.api.protocol.bucket_headers import bucket_headers
from raftfs.server.api.protocol.entry_fields import entry_json
from raftfs.server.service.bucket_cache import BucketCache
from raftfs.server.state.commands import Code, Result, Stat

_REVISION_PLACEHOLDER: Final = 2**62  # values that no real response contains
_LENGTH_PLACEHOLDER: Final = 2**61
_VERSION_PLACEHOLDER: Final = "<version>"
_encode_json: Final = msgspec.json.Encoder().encode


def entry_response_fields(buckets: BucketCache, result: Result) -> tuple[int, dict[str, str], bytes]:
    """Return the status, headers and body of ``put_response``, without the headers that only HTTP clients need."""
    assert result.stat is not None, "the state machine answers a write with a stat"
    bucket = buckets.state_of(result.stat.path)
    stat = bucket.with_version_id(result.stat)
    headers = revision_headers(result)
    if bucket.stamp:
        headers[BUCKET_STAMP] = bucket.stamp
    if stat.version_id:
        headers[VERSION_ID] = stat.version_id
    status = 201 if result.code is Code.CREATED else 200
    return status, headers, _encode_json(entry_json(stat))


def encode_entry_response(buckets: BucketCache, result: Result) -> tuple[int, bytes]:
    """Return the status and the serialized bytes of ``put_response`` for an applied write."""
    assert result.stat is not None, "the state machine answers a write with a stat"
    bucket = buckets.state_of(result.stat.path)
    stat = bucket.with_version_id(result.stat)
    if result.replayed or stat.revision != result.revision:
        response = entry_response(msgspec.structs.replace(result, stat=stat))
        response.headers.update(bucket_headers(buckets, stat.path))
        return response.status, encode_response(response)
    status, head = _response_head_template(result.code, bucket.stamp, bool(stat.version_id), int(time.time()))
    body = _encode_json(entry_json(stat))
    values = {b"revision": result.revision, b"length": len(body), b"version": stat.version_id.encode()}
    return status, head % values + body


@lru_cache(256)
def _response_head_template(code: Code, stamp: str, has_version_id: bool, _second: int) -> tuple[int, bytes]:
    """Return the status and a %-template of the headers. ``_second`` is a cache key that keeps Date current."""
    version_id = _VERSION_PLACEHOLDER if has_version_id else ""
    stat = Stat("/", False, 0, 0, FileRevision(_REVISION_PLACEHOLDER), 0, 0, version_id=version_id)
    response = entry_response(Result(code, _REVISION_PLACEHOLDER, stat))
    if stamp:
        response.headers[BUCKET_STAMP] = stamp
    head = encode_response_head(response, length=_LENGTH_PLACEHOLDER).replace(b"%", b"%%")
    head = head.replace(b"%d" % _REVISION_PLACEHOLDER, b"%(revision)d")
    head = head.replace(b"%d" % _LENGTH_PLACEHOLDER, b"%(length)d")
    return response.status, head.replace(_VERSION_PLACEHOLDER.encode(), b"%(version)b")
