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
from raftfs.errors import BadAnswer, RaftfsError
from raftfs.http import Response
from raftfs.http.connections.multiplexed_connection import FramedResponse
from raftfs.http.fast_path import Continuation, FastPathCall
from raftfs.http.http11 import SERVER_NAME, encode_response_head
from raftfs.http.interned_headers import InternedHeaders
from raftfs.http.proxies import Headers
from raftfs.http.response import http_date
from raftfs.http.slow_call_timer import SlowCallTimer
from raftfs.net.overload import AdaptiveTimeout
from raftfs.outgoing.buffered_response import split_raw_response
from raftfs.s3.auth import signature_v4
from raftfs.s3.auth.access_keys import AccessKeys
from raftfs.s3.bucket_settings import BucketSettings, BucketSettingsCache
from raftfs.s3.call import bucket_path, object_path
from raftfs.s3.operations.objects import object_headers, wants_checksum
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
_REQUEST_ID: Final = "x-amz-request-id"
_CACHED_URLS_MAX: Final = 1024


class _VerifiedGet(NamedTuple):
    """A GetObject or HeadObject request whose signature has been verified, with the signature's validity period."""

    access_key: str
    secret: str
    valid_from: datetime
    valid_until: datetime
    path: str
    node_target: str
    bucket_path: str
    with_sums: bool


class S3FastPath:
    """The fast path for GetObject and HeadObject requests whose access key and bucket settings are cached."""

    def __init__(
        self, keys: AccessKeys, buckets: BucketSettingsCache, domains: Sequence[str], slow_path: SlowPath
    ) -> None:
        self._keys, self.bucket_cache, self._domains, self._slow_path = keys, buckets, domains, slow_path
        self.adaptive_timeout = AdaptiveTimeout(time.monotonic)
        self.slow_call_timer = SlowCallTimer(self.adaptive_timeout)
        self._presigned_cache: dict[tuple[str, str, Headers], _VerifiedGet] = {}  # by method, URL and headers

    def __repr__(self) -> str:
        return f"<S3FastPath, {self.slow_call_timer!r}>"

    def take(self, call: FastPathCall) -> Continuation | None:
        request, now = call.request, datetime.now(UTC)
        if (
            request.method not in _OPERATIONS
            or request.body.size != 0
            or len(self.slow_call_timer) >= limits.UPSTREAM_REQUESTS_MAX
        ):
            return None
        verified = self._presigned_cache.get((request.method, request.target, request.headers))
        if verified is None or not verified.valid_from <= now <= verified.valid_until:
            verified = self._verify_request(request, now)
        if verified is None or self._keys.cached_secret(verified.access_key) != verified.secret:
            return None
        get = _PendingGet(self, call, verified)
        read = self._keys.client_for_secret(verified.secret).start_read(
            request.method, verified.node_target, get.on_response
        )
        if read is None:
            return None
        get.sent_s = read.sent_s
        if not self._keys.nodes_check_tokens:
            get.secret_read = self._keys.start_secret_read(verified.access_key)
        self.slow_call_timer.add(call, read.sent_s)
        return partial(self._slow_path, request, read)

    def _verify_request(self, raw: http.Request, now: datetime) -> _VerifiedGet | None:
        """Return the verified request, or None if it is not eligible for the fast path or its signature is wrong."""
        operation = _OPERATIONS[raw.method]
        if not _are_headers_eligible(operation, tuple(raw.headers)):
            return None
        try:
            request = S3Request(raw, self._domains)
            if not _is_request_eligible(request, operation):
                return None
            path, claim = object_path(request.bucket, request.key), signature_v4.parse_signature(request, now)
            secret = self._keys.cached_secret(claim.credential.access_key)
            if secret is None:
                return None
            claim.verify(request, secret)
            parameters.check_request(request, operation)  # logs the ignored names
        except S3Error:  # the slow path reports it
            return None
        found = _VerifiedGet(
            claim.credential.access_key, secret, claim.valid_from, claim.valid_until, path, file_url_path(path),
            bucket_path(request.bucket), wants_checksum(request),
        )  # fmt: skip
        if claim.is_presigned:
            if len(self._presigned_cache) >= _CACHED_URLS_MAX:
                self._presigned_cache.clear()
            self._presigned_cache[raw.method, raw.target, raw.headers] = found
        return found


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
            self._call.fall_back()
        else:
            self._fast_path.adaptive_timeout.record_delay(self._call.request.clock() - self.sent_s)
            self._call.relay(200, data)

    def _is_key_valid(self) -> bool:
        if (read := self.secret_read) is None:
            return True
        return not read.cancelled() and read.exception() is None and read.result() == self._verified.secret

    def _build_response(self, payload: bytes) -> bytes | None:
        """Convert the leader's response into a serialized S3 response, or return None if the slow path must do it."""
        verified = self._verified
        settings = self._fast_path.bucket_cache.get_cached(verified.bucket_path)
        if settings is None:
            return None
        headers, _, body = split_raw_response(payload)
        try:
            size = (
                parse_int_header(headers, "Content-Length", verified.path) if self._call.request.is_head else len(body)
            )
            head = _head_before_request_id(verified.path, headers, size, settings, verified.with_sums)
        except (RaftfsError, ValueError):  # the slow path reports it
            return None
        return b"".join((head, new_request_id().encode(), _head_after_request_id(int(time.time())), body))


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


@lru_cache(1024)
def _head_before_request_id(
    path: str, stable: InternedHeaders, size: int, settings: BucketSettings, with_sums: bool
) -> bytes:
    """Return the serialized response head up to the value of the request id. ``stable`` comes from the leader's
    response. Raise BadAnswer for a wrong length, and ValueError like ``encode_response_head``."""
    if stable.get("Content-Length") != str(size):
        raise BadAnswer("the length of the response does not match its Content-Length")
    entry = parse_entry(path, stable, path, size)
    headers = object_headers(entry, with_sums=with_sums)
    headers.update({**settings.version_header(entry), "Content-Length": str(size), _REQUEST_ID: ""})
    mark = f"{_REQUEST_ID}: ".encode()
    before, found, _ = encode_response_head(Response(headers=headers), length=size).rpartition(mark)
    return before + found


@lru_cache(1)
def _head_after_request_id(now_s: int) -> bytes:
    """Return the part of the response head that follows the request id, formatted as ``encode_response_head`` does."""
    return f"\r\nDate: {http_date(now_s)}\r\nServer: {SERVER_NAME}\r\n\r\n".encode()
