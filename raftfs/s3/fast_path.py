"""The lane of the S3 endpoint: the GET of a small object goes on to the leader in one frame, and the object back with
S3's headers.

``raftfs.http.fast_path`` explains lanes. This one takes only requests whose signature is right. It has no rules of its
own: it verifies signatures and describes objects with the functions of the general way. That goes on with the answer of
the leader if it is anything but a whole small file.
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
    "host", "user-agent", "accept", "accept-encoding", "connection", "content-length",  # change no answer here
    "amz-sdk-invocation-id", "amz-sdk-request",
    "authorization", "date", "x-amz-date", "x-amz-content-sha256", "x-amz-checksum-mode",
})  # fmt: skip
_QUERIES: Final = ("", "x-id=GetObject")  # some SDKs name the operation in each request
_ID: Final = "x-amz-request-id"
_URLS_MAX: Final = 1024


class _Wanted(NamedTuple):
    """The demand of a request with a right signature. ``begins`` and ``ends``: when the signature is valid."""

    access_key: str
    secret: str
    begins: datetime
    ends: datetime
    path: str
    target: str
    bucket: str
    with_sums: bool


class ObjectLane:
    """Takes requests with a key and a bucket that were used lately. ``answer``: the general way."""

    def __init__(self, keys: Keys, buckets: Buckets, domains: Sequence[str], answer: Answer) -> None:
        self._keys, self.buckets, self._domains, self._answer = keys, buckets, domains, answer
        self.lateness = Lateness(time.monotonic)
        self.waiting = WaitingCalls(self.lateness)
        self._urls: dict[tuple[str, Headers], _Wanted] = {}  # signed URLs, each with the headers that came with it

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
        """Return what a request asks for; None if it is not plain, or its signature is wrong."""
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
        except S3Error:  # the general way finds it, too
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
    """The GET of an object that the leader was asked for."""

    __slots__ = ("_call", "_lane", "_wanted", "secret", "sent_s")

    def __init__(self, lane: ObjectLane, call: Call, wanted: _Wanted) -> None:
        self._lane, self._call, self._wanted = lane, call, wanted
        self.sent_s = 0.0  # by the clock of the event loop
        self.secret: asyncio.Task[str | None] | None = None  # shows that the key is still valid, if the nodes do not

    def tell(self, found: FramedAnswer | Exception) -> None:
        """Answer the client, or leave it to the general way."""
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
        """Return the response as HTTP has it, from that of the leader; None if the general way has to make it."""
        wanted = self._wanted
        settings = self._lane.buckets.known(wanted.bucket)
        if settings is None:
            return None
        lasting, _, body = split_whole(found)
        try:
            head = _head(wanted.path, lasting, len(body), settings, wanted.with_sums)
        except (RaftfsError, ValueError):  # the general way finds it, too
            return None
        return b"".join((head, new_id().encode(), _end(int(time.time())), body))


@lru_cache(1024)
def _are_plain(headers: tuple[str, ...]) -> bool:
    """Return True if all headers are known here or ignored, and each is there once."""
    found = set(map(str.lower, headers))
    are_ignored = all(parameters.judge_header("GetObject", name, True) == "ignore" for name in found - _HEADERS)
    return are_ignored and len(found) == len(headers)


def _is_plain(request: Request) -> bool:
    """Return True for a request for a whole object that is signed in the usual way."""
    if not request.key or request.key.endswith("/") or request.header("x-amz-checksum-mode") not in ("", "ENABLED"):
        return False
    if "Authorization" in request.headers:
        return request.query_text in _QUERIES
    return signature_v4.is_alone(request.query)


@lru_cache(1024)
def _head(path: str, lasting: SentHeaders, size: int, settings: BucketSettings, with_sums: bool) -> bytes:
    """Return the head of the response with an object, up to the id of the request. ``lasting``: from ``split_whole``.
    Raises BadAnswer, and ValueError as ``write_head``."""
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
    """Return the end of a head, after the id of the request, as ``write_head`` has it."""
    return f"\r\nDate: {http_date(now_s)}\r\nServer: {SERVER}\r\n\r\n".encode()
