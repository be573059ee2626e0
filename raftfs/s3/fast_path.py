"""The S3 gateway's fast path: forwards a HEAD, or the GET of a small object, in one frame, and adds S3 headers.

See ``raftfs.http.fast_path``. Only correctly signed requests are accepted. Signatures and headers are handled by the
slow path's own functions, and the slow path takes over any leader response other than a file's complete response.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from datetime import UTC, datetime
from functools import lru_cache, partial
from typing import Final, NamedTuple, TypeAlias

from raftfs import http, limits
from raftfs.client.http.encoding import file_url_path
from raftfs.client.http.pending_read import PendingRead
from raftfs.client.http.responses import parse_entry, parse_int_header
from raftfs.errors import RaftfsError
from raftfs.http import Response
from raftfs.http.connections.multiplexed_connection import FramedResponse
from raftfs.http.fast_path import Continuation, FastPathCall
from raftfs.http.http11 import encode_response_head
from raftfs.http.slow_call_timer import SlowCallTimer
from raftfs.net.overload import AdaptiveTimeout
from raftfs.outgoing.buffered_response import split_raw_response
from raftfs.s3.auth import signature_v4
from raftfs.s3.auth.access_keys import AccessKeyCache
from raftfs.s3.bucket_settings import BucketSettingsCache
from raftfs.s3.call import bucket_path, object_path
from raftfs.s3.operations.objects import is_checksum_requested, object_headers
from raftfs.s3.protocol import parameters
from raftfs.s3.protocol.errors import S3Error
from raftfs.s3.protocol.request import S3Request, new_request_id

SlowPath: TypeAlias = Callable[[http.Request, PendingRead], Awaitable[Response]]
_KNOWN_HEADERS: Final = frozenset({
    "host", "user-agent", "accept", "accept-encoding", "connection", "content-length",  # do not affect the response
    "amz-sdk-invocation-id", "amz-sdk-request",
    "authorization", "date", "x-amz-date", "x-amz-content-sha256", "x-amz-checksum-mode",
})  # fmt: skip
_OPERATIONS: Final = {"GET": "GetObject", "HEAD": "HeadObject"}


class _VerifiedGet(NamedTuple):
    """A GetObject or HeadObject request whose signature has been verified."""

    access_key: str
    secret: str
    path: str
    bucket_path: str
    with_sums: bool


class S3FastPath:
    """The fast path for GetObject and HeadObject requests whose access key and bucket settings are cached."""

    def __init__(
        self, keys: AccessKeyCache, buckets: BucketSettingsCache, domains: Sequence[str], slow_path: SlowPath
    ) -> None:
        self._keys, self.bucket_cache, self._domains, self._slow_path = keys, buckets, domains, slow_path
        self.adaptive_timeout = AdaptiveTimeout(time.monotonic)
        self.slow_call_timer = SlowCallTimer(self.adaptive_timeout)

    def __repr__(self) -> str:
        return f"<S3FastPath, {self.slow_call_timer!r}>"

    def take(self, call: FastPathCall) -> Continuation | None:
        request = call.request
        if (
            request.method not in _OPERATIONS
            or request.body.size != 0
            or len(self.slow_call_timer) >= limits.UPSTREAM_REQUESTS_MAX
        ):
            return None
        if (verified := self._verify_if_eligible(request)) is None:
            return None
        get, client = _PendingGet(self, call, verified), self._keys.client_for_secret(verified.secret)
        read = client.start_read(request.method, file_url_path(verified.path), get.on_response)
        if read is None:
            return None
        get.sent_s = read.sent_s
        if not self._keys.nodes_check_tokens:
            get.secret_read = self._keys.start_secret_read(verified.access_key)
        self.slow_call_timer.add(call, read.sent_s)
        return partial(self._slow_path, request, read)

    def _verify_if_eligible(self, raw: http.Request) -> _VerifiedGet | None:
        """Return the verified request, or None if it is not eligible for the fast path or its signature is wrong."""
        operation = _OPERATIONS[raw.method]
        if not _are_headers_eligible(operation, tuple(raw.headers)):
            return None
        try:
            request = S3Request(raw, self._domains)
            if not _is_request_eligible(request, operation):
                return None
            path = object_path(request.bucket, request.key)
            claim = signature_v4.parse_signature(request, datetime.now(UTC))
            access_key = claim.credential.access_key
            secret = self._keys.cached_secret(access_key)
            if secret is None:
                return None
            claim.verify(request, secret)
            parameters.check_and_filter_request(request, operation)  # logs the ignored names
        except S3Error:  # the slow path reports it
            return None
        return _VerifiedGet(access_key, secret, path, bucket_path(request.bucket), is_checksum_requested(request))


class _PendingGet:
    """A fast-path GET or HEAD that is waiting for the leader's response."""

    __slots__ = ("_call", "_fast_path", "_verified", "secret_read", "sent_s")

    def __init__(self, fast_path: S3FastPath, call: FastPathCall, verified: _VerifiedGet) -> None:
        self._fast_path, self._call, self._verified = fast_path, call, verified
        self.sent_s = 0.0  # event loop time
        self.secret_read: asyncio.Task[str | None] | None = None  # detects a revoked key if the nodes do not

    def on_response(self, result: FramedResponse | Exception) -> None:
        """Relay the leader's response to the client, or hand the request to the slow path."""
        if self.secret_read is not None and not self.secret_read.done():
            self.secret_read.add_done_callback(lambda _: self.on_response(result))
            return
        self._fast_path.slow_call_timer.discard(self._call)
        data = None
        if not isinstance(result, Exception) and result.is_raw and result.status == 200 and self._is_key_valid():
            data = self._build_response(result.body)
        if data is None:
            self._call.fall_back_to_slow_path()
        else:
            self._fast_path.adaptive_timeout.record_delay(self._call.request.clock() - self.sent_s)
            self._call.relay_raw_response(200, data)

    def _is_key_valid(self) -> bool:
        if (read := self.secret_read) is None:
            return True
        return not read.cancelled() and read.exception() is None and read.result() == self._verified.secret

    def _build_response(self, payload: bytes) -> bytes | None:
        """Convert the leader's response into a serialized S3 response, or return None if the slow path must do it."""
        verified, path = self._verified, self._verified.path
        settings = self._fast_path.bucket_cache.get_cached(verified.bucket_path)
        if settings is None:
            return None
        stable, _, body = split_raw_response(payload)
        try:
            size = parse_int_header(stable, "Content-Length", path) if self._call.request.is_head else len(body)
            if stable.get("Content-Length") != str(size):
                return None
            entry = parse_entry(path, stable, path, size)
            headers = object_headers(entry, with_sums=verified.with_sums)
            headers.update(settings.version_header(entry))
            headers.update({"Content-Length": str(size), "x-amz-request-id": new_request_id()})
            return encode_response_head(Response(headers=headers), length=size) + body
        except (RaftfsError, ValueError):  # the slow path reports it
            return None


@lru_cache(1024)
def _are_headers_eligible(operation: str, headers: tuple[str, ...]) -> bool:
    """Return True if every header is known or ignored, and none is repeated."""
    found = set(map(str.lower, headers))
    are_ignored = all(parameters.classify_header(operation, name, True) == "ignore" for name in found - _KNOWN_HEADERS)
    return are_ignored and len(found) == len(headers)


def _is_request_eligible(request: S3Request, operation: str) -> bool:
    """Return True if the request reads a whole object and its query has at most a signature or the operation name."""
    if not request.key or request.key.endswith("/") or request.header("x-amz-checksum-mode") not in ("", "ENABLED"):
        return False
    if "Authorization" in request.headers:
        return request.query_text in ("", f"x-id={operation}")  # some SDKs name the operation in each request
    return signature_v4.has_only_presign_parameters(request.query)
