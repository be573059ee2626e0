"""The S3 gateway's fast path: forwards the GET of a small object to the leader in one frame, and adds S3 headers.

See ``raftfs.http.fast_path``. Only correctly signed requests are accepted. Signatures and headers are handled by the
slow path's own functions, and the slow path takes over any leader response other than a complete small file.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from datetime import UTC, datetime
from functools import lru_cache, partial
from typing import Final, NamedTuple, TypeAlias

from raftfs import http, limits
from raftfs.client.http.encoding import file_target
from raftfs.client.http.pending_read import BegunRead
from raftfs.client.http.responses import entry_of
from raftfs.errors import BadAnswer, RaftfsError
from raftfs.http import Response
from raftfs.http.connection import SERVER, write_head
from raftfs.http.fast_path import Call, Resume
from raftfs.http.interned_headers import SentHeaders
from raftfs.http.multiplexed_connection import FramedAnswer
from raftfs.http.proxies import Headers
from raftfs.http.response import http_date
from raftfs.http.slow_call_timer import WaitingCalls
from raftfs.net.overload import Lateness
from raftfs.outgoing.multiplexing import split_whole
from raftfs.s3.auth import signature_v4
from raftfs.s3.auth.access_keys import Keys
from raftfs.s3.bucket_settings import Buckets, BucketSettings
from raftfs.s3.call import bucket_path, object_path
from raftfs.s3.operations.objects import describe, wants_sums
from raftfs.s3.protocol import parameters
from raftfs.s3.protocol.errors import S3Error
from raftfs.s3.protocol.request import Request, new_id

Answer: TypeAlias = Callable[[http.Request, BegunRead], Awaitable[Response]]
_HEADERS: Final = frozenset({
    "host", "user-agent", "accept", "accept-encoding", "connection", "content-length",  # do not affect the response
    "amz-sdk-invocation-id", "amz-sdk-request",
    "authorization", "date", "x-amz-date", "x-amz-content-sha256", "x-amz-checksum-mode",
})  # fmt: skip
_QUERIES: Final = ("", "x-id=GetObject")  # some SDKs name the operation in each request
_ID: Final = "x-amz-request-id"
_URLS_MAX: Final = 1024


class _Wanted(NamedTuple):
    """A GetObject request whose signature has been verified, with the signature's validity period."""

    access_key: str
    secret: str
    begins: datetime
    ends: datetime
    path: str
    target: str
    bucket: str
    with_sums: bool


class ObjectLane:
    """The fast path for GetObject requests whose access key and bucket settings are cached."""

    def __init__(self, keys: Keys, buckets: Buckets, domains: Sequence[str], answer: Answer) -> None:
        self._keys, self.buckets, self._domains, self._answer = keys, buckets, domains, answer
        self.lateness = Lateness(time.monotonic)
        self.waiting = WaitingCalls(self.lateness)
        self._urls: dict[tuple[str, Headers], _Wanted] = {}  # by URL and headers

    def __repr__(self) -> str:
        return f"<ObjectLane, {self.waiting!r}>"

    def take(self, call: Call) -> Resume | None:
        asked, now = call.request, datetime.now(UTC)
        if asked.method != "GET" or asked.body.size != 0 or len(self.waiting) >= limits.UPSTREAM_REQUESTS_MAX:
            return None
        wanted = self._urls.get((asked.target, asked.headers))
        if wanted is None or not wanted.begins <= now <= wanted.ends:
            wanted = self._find(asked, now)
        if wanted is None or self._keys.known_secret(wanted.access_key) != wanted.secret:
            return None
        get = _Get(self, call, wanted)
        begun = self._keys.store_of(wanted.secret).begin_read(wanted.target, get.tell)
        if begun is None:
            return None
        get.sent_s = begun.sent_s
        if not self._keys.nodes_check_tokens:
            get.secret = self._keys.begin_read(wanted.access_key)
        self.waiting.add(call, begun.sent_s)
        return partial(self._answer, asked, begun)

    def _find(self, asked: http.Request, now: datetime) -> _Wanted | None:
        """Return the verified request, or None if it is not eligible for the fast path or its signature is wrong."""
        if not _are_plain(tuple(asked.headers)):
            return None
        try:
            request = Request(asked, self._domains)
            if not _is_plain(request):
                return None
            path, claim = object_path(request.bucket, request.key), signature_v4.read_claim(request, now)
            secret = self._keys.known_secret(claim.credential.access_key)
            if secret is None:
                return None
            claim.verify(request, secret)
            parameters.check(request, "GetObject")  # logs the ignored names
        except S3Error:  # the slow path reports it
            return None
        found = _Wanted(
            claim.credential.access_key, secret, claim.begins, claim.ends, path, file_target(path),
            bucket_path(request.bucket), wants_sums(request),
        )  # fmt: skip
        if claim.in_url:
            if len(self._urls) >= _URLS_MAX:
                self._urls.clear()
            self._urls[asked.target, asked.headers] = found
        return found


class _Get:
    """A fast-path GET that is waiting for the leader's response."""

    __slots__ = ("_call", "_lane", "_wanted", "secret", "sent_s")

    def __init__(self, lane: ObjectLane, call: Call, wanted: _Wanted) -> None:
        self._lane, self._call, self._wanted = lane, call, wanted
        self.sent_s = 0.0  # event loop time
        self.secret: asyncio.Task[str | None] | None = None  # detects a revoked key if the nodes do not

    def tell(self, found: FramedAnswer | Exception) -> None:
        """Relay the leader's response to the client, or hand the request to the slow path."""
        if self.secret is not None and not self.secret.done():
            self.secret.add_done_callback(lambda _: self.tell(found))
            return
        self._lane.waiting.discard(self._call)
        data = None
        if not isinstance(found, Exception) and found.whole and found.status == 200 and self._is_key_valid():
            data = self._response(found.body)
        if data is None:
            self._call.leave()
        else:
            self._lane.lateness.note(self._call.request.clock() - self.sent_s)
            self._call.relay(200, data)

    def _is_key_valid(self) -> bool:
        if (read := self.secret) is None:
            return True
        return not read.cancelled() and read.exception() is None and read.result() == self._wanted.secret

    def _response(self, found: bytes) -> bytes | None:
        """Convert the leader's response into a serialized S3 response, or return None if the slow path must do it."""
        wanted = self._wanted
        settings = self._lane.buckets.known(wanted.bucket)
        if settings is None:
            return None
        lasting, _, body = split_whole(found)
        try:
            head = _head(wanted.path, lasting, len(body), settings, wanted.with_sums)
        except (RaftfsError, ValueError):  # the slow path reports it
            return None
        return b"".join((head, new_id().encode(), _end(int(time.time())), body))


@lru_cache(1024)
def _are_plain(headers: tuple[str, ...]) -> bool:
    """Return True if every header is known or ignored, and none is repeated."""
    found = set(map(str.lower, headers))
    are_ignored = all(parameters.judge_header("GetObject", name, True) == "ignore" for name in found - _HEADERS)
    return are_ignored and len(found) == len(headers)


def _is_plain(request: Request) -> bool:
    """Return True if the request reads a whole object and its query has at most a signature or the operation name."""
    if not request.key or request.key.endswith("/") or request.header("x-amz-checksum-mode") not in ("", "ENABLED"):
        return False
    if "Authorization" in request.headers:
        return request.query_text in _QUERIES
    return signature_v4.is_alone(request.query)


@lru_cache(1024)
def _head(path: str, lasting: SentHeaders, size: int, settings: BucketSettings, with_sums: bool) -> bytes:
    """Return the serialized response head up to the value of the request id. ``stable`` comes from the leader's
    response. Raise BadAnswer for a wrong length, and ValueError like ``write_head``."""
    if lasting.get("Content-Length") != str(size):
        raise BadAnswer("the length of the response does not match its Content-Length")
    entry = entry_of(path, lasting, path, size)
    headers = describe(entry, with_sums=with_sums)
    headers.update({**settings.version_header(entry), "Content-Length": str(size), _ID: ""})
    mark = f"{_ID}: ".encode()
    before, found, _ = write_head(Response(headers=headers), length=size).rpartition(mark)
    return before + found


@lru_cache(1)
def _end(now_s: int) -> bytes:
    """Return the part of the response head that follows the request id, formatted as ``write_head`` does."""
    return f"\r\nDate: {http_date(now_s)}\r\nServer: {SERVER}\r\n\r\n".encode()
