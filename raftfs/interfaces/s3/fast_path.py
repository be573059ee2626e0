"""The S3 gateway's fast path for HeadObject, and for GetObject of an object or range that fits into a frame.

See ``raftfs.common.http.fast_path``. Only correctly signed requests are accepted. Signatures, conditions and headers
are handled by the slow path's own functions, and the slow path takes over unless the result is a hit or a miss.
"""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import lru_cache
from typing import Final, TypeAlias

from raftfs.client.gateway_client import GatewayClient
from raftfs.client.http.encoding import file_url_path
from raftfs.client.http.pending_request import StartedRead
from raftfs.common import http
from raftfs.common.http import Response
from raftfs.common.http.fast_path import Continuation, FastPathCall
from raftfs.common.http.http11 import encode_response_head
from raftfs.common.http.slow_call_timer import SlowCallTimer
from raftfs.common.net.overload import AdaptiveTimeout
from raftfs.common.protocol.local_reads import LocalResponse
from raftfs.common.protocol.misses import Miss, parse_miss
from raftfs.common.protocol.multiplexing_protocol import FramedEntry, FramedResponse
from raftfs.interfaces.s3.admin.routes import has_admin_path
from raftfs.interfaces.s3.auth import signature_v4
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.auth.signature_v4 import Signer
from raftfs.interfaces.s3.bucket_settings import BucketSettingsCache
from raftfs.interfaces.s3.call import S3GatewaySettings, bucket_path, object_path
from raftfs.interfaces.s3.conditions import evaluate_read_conditions
from raftfs.interfaces.s3.local_reads import LocalReads
from raftfs.interfaces.s3.operations import routing
from raftfs.interfaces.s3.operations.object_versions import error_for_miss
from raftfs.interfaces.s3.operations.objects import apply_range_to_response, object_headers, parse_range
from raftfs.interfaces.s3.operations.table import BY_NAME, S3Operation
from raftfs.interfaces.s3.protocol import minio_metadata
from raftfs.interfaces.s3.protocol.error_response import error_response
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.request import SESSION_TOKEN, TAGGING_DIRECTIVE, S3Request, new_request_id

LOCAL_READ_BUSY_S: Final = 0.05  # short reads stay local for this long after there were that many

SlowPath: TypeAlias = Callable[[http.Request, StartedRead | None], Awaitable[Response]]
_SLOW_PATH_HEADERS: Final = frozenset({"origin", "expect", "if-range"})
_KNOWN_S3_HEADERS: Final = frozenset(
    {"x-amz-date", "x-amz-content-sha256", "x-amz-checksum-mode", SESSION_TOKEN, TAGGING_DIRECTIVE}
)
_OPERATIONS: Final = {"GET": BY_NAME["GetObject"], "HEAD": BY_NAME["HeadObject"]}


class S3FastPath:
    """The fast path for GetObject and HeadObject requests whose access key and bucket settings are cached."""

    def __init__(
        self,
        keys: AccessKeyCache,
        buckets: BucketSettingsCache,
        settings: S3GatewaySettings,
        slow_path: SlowPath,
        local_reads: LocalReads | None,
    ) -> None:
        self._keys = keys
        self.bucket_cache = buckets
        self._domains = settings.domains
        self.slow_path = slow_path
        self._local_reads = local_reads
        self._busy_reads_min = settings.local_read_concurrency
        self._busy_until_s = -math.inf  # in event loop time
        self.adaptive_timeout = AdaptiveTimeout(time.monotonic)
        self.slow_call_timer = SlowCallTimer(self.adaptive_timeout)

    def __repr__(self) -> str:
        return f"<S3FastPath, {self.slow_call_timer!r}>"

    def take(self, call: FastPathCall) -> Continuation | None:
        raw = call.request
        operation = _OPERATIONS.get(raw.method)
        if operation is None or raw.body.size != 0 or not _are_headers_eligible(operation, tuple(raw.headers)):
            return None
        try:
            request = S3Request(raw, self._domains)
            if not _is_request_eligible(request, operation):
                return None
            path, signer = object_path(request.bucket, request.key), self._authenticate(request)
            routing.check_and_filter_request(request, operation)  # logs the ignored names
        except S3Error:  # the slow path reports it
            return None
        client = self._keys.client_for_key(signer.access_key, signer.secret)
        # A local read relies on the node to check the key at the barrier.
        local_reads = self._local_reads if self._keys.nodes_check_tokens else None
        get = _PendingGet(self, call, request, client, path, signer.secret, local_reads)
        prefers_local = local_reads is not None and self._prefers_local(local_reads, get.sent_s)
        if not get.try_start(prefers_local=prefers_local):
            return None
        if not self._keys.nodes_check_tokens:
            get.secret_read = self._keys.start_secret_read(signer.access_key)
        return get.continuation

    def _prefers_local(self, local_reads: LocalReads, now_s: float) -> bool:
        if self._busy_reads_min == 1:  # the operator wants all reads to be local
            return True
        if local_reads.is_starting_downloads:
            return True
        return now_s >= local_reads.prefers_leader_until_s and (self._is_busy(now_s) or local_reads.is_crowded)

    def _is_busy(self, now_s: float) -> bool:
        """Return True if reads have recently been concurrent enough to share barriers. A barrier costs more than a
        short read from the leader. The delay keeps both routes from serving small batches side by side."""
        if len(self.slow_call_timer) + 1 >= self._busy_reads_min:
            self._busy_until_s = now_s + LOCAL_READ_BUSY_S
        return now_s < self._busy_until_s

    def _authenticate(self, request: S3Request) -> Signer:
        """Raises S3Error if the signature is wrong, or if the key's secret is not cached."""
        claim = signature_v4.parse_signature(request, datetime.now(UTC))
        return claim.verify(request, self._keys.secret_for_fast_read(claim.credential.access_key))


@dataclass(slots=True)
class _SlowPathContinuation:
    """Continues a request with whatever ``read`` has been started for it by then."""

    slow_path: SlowPath
    request: http.Request
    read: StartedRead | None = None

    def __call__(self) -> Awaitable[Response]:
        read, self.read = self.read, None  # the request refers to this object, and must not keep the body in memory
        return self.slow_path(self.request, read)


class _PendingGet:
    """A fast-path GET or HEAD that is waiting for a local read or for the leader's response."""

    __slots__ = (
        "_call",
        "_client",
        "_fast_path",
        "_local_reads",
        "_part",
        "_path",
        "_range_header",
        "_request",
        "_secret",
        "continuation",
        "secret_read",
        "sent_s",
    )

    def __init__(
        self,
        fast_path: S3FastPath,
        call: FastPathCall,
        request: S3Request,
        client: GatewayClient,
        path: str,
        secret: str,
        local_reads: LocalReads | None,
    ) -> None:
        self._fast_path = fast_path
        self._call = call
        self._request = request
        self._client = client
        self._path = path
        self._secret = secret
        self._local_reads = local_reads  # None once they have been tried
        self._part = parse_range(request)
        self._range_header = None if self._part.range is None else self._part.range.header
        self.continuation = _SlowPathContinuation(fast_path.slow_path, call.request)
        self.sent_s = call.request.clock()  # event loop time
        self.secret_read: asyncio.Task[str | None] | None = None  # detects a revoked key if the nodes do not

    def try_start(self, *, prefers_local: bool) -> bool:
        if prefers_local:
            return self._try_read_locally() or self._try_send_to_leader()
        return self._try_send_to_leader() or self._try_read_locally()

    def _try_read_locally(self) -> bool:
        local_reads, self._local_reads = self._local_reads, None
        if local_reads is None:
            return False
        is_head = self._call.request.is_head
        if not local_reads.try_start(self._client, self._path, is_head, self._range_header, self._on_local_result):
            return False
        if local_reads.is_crowded or (not is_head and local_reads.is_starting_downloads):
            # It waits as long as its barrier. Sending such reads to a busy leader would make every barrier late.
            self._fast_path.slow_call_timer.discard(self._call)
        else:
            self._fast_path.slow_call_timer.add(self._call, self.sent_s)
        return True

    def _try_send_to_leader(self) -> bool:
        method = self._call.request.method
        read = self._client.start_read(method, file_url_path(self._path), self._range_header, self.on_response)
        self.continuation.read = read
        if read is not None:
            self._fast_path.slow_call_timer.add(self._call, self.sent_s)
        return read is not None

    def _on_local_result(self, local: LocalResponse | None) -> None:
        if local is not None:  # also if it is late or long, so that a busy node does not get the reads as well
            self._fast_path.adaptive_timeout.record_delay(self._call.request.clock() - self.sent_s)
        if not self._call.is_open:  # it took too long
            return
        if local is None:
            has_asked_leader = self.continuation.read is not None
            if has_asked_leader or not self._try_send_to_leader():
                self._finish(None)
            return
        self.continuation.read = local
        if local.miss is not None:
            self._finish(self._build_miss_response(local.miss))
        elif local.entry is None or local.stream is not None:
            self._finish(None)
        else:
            self._finish(self._build_response(local.entry, local.body))

    def on_response(self, result: FramedResponse | Exception) -> None:
        """Relay the leader's response to the client, or hand the request to the slow path."""
        if self.secret_read is not None and not self.secret_read.done():
            self.secret_read.add_done_callback(lambda _: self.on_response(result))
            return
        if self._local_reads is not None and not isinstance(result, Exception):
            if result.status:
                self._local_reads.count("concurrency")
            elif self._try_read_locally():  # too long for a frame, and therefore worth a barrier of its own
                return
        response = None
        if not isinstance(result, Exception) and self._is_key_valid():
            if result.entry is not None:
                response = self._build_response(result.entry, result.body)
            elif (miss := parse_miss(dict(result.headers))) is not None:
                response = self._build_miss_response(miss)
        if response is not None:
            self._fast_path.adaptive_timeout.record_delay(self._call.request.clock() - self.sent_s)
        self._finish(response)

    def _finish(self, response: tuple[int, bytes] | None) -> None:
        self._fast_path.slow_call_timer.discard(self._call)
        if response is None:
            self._call.fall_back_to_slow_path()
        else:
            self._call.relay_raw_response(*response)

    def _is_key_valid(self) -> bool:
        if (read := self.secret_read) is None:
            return True
        return not read.cancelled() and read.exception() is None and read.result() == self._secret

    def _build_miss_response(self, miss: Miss) -> tuple[int, bytes] | None:
        if miss.marker_id is None:  # the node may not have checked the action ``get``
            return None
        raw = self._call.request
        request_id = new_request_id()
        response = error_response(raw, error_for_miss(self._request, self._request.bucket, miss), request_id)
        response.headers["x-amz-request-id"] = request_id
        assert isinstance(response.body, bytes)
        head = encode_response_head(response, length=len(response.body), is_head=raw.is_head)
        return response.status, head + response.body

    def _build_response(self, entry: FramedEntry, body: bytes) -> tuple[int, bytes] | None:
        """Return the status and the serialized S3 response, or None if the slow path must build it."""
        request, length = self._request, entry.size if self._call.request.is_head else len(body)
        is_complete = length == entry.size if self._part.range is None else length > 0
        settings = self._fast_path.bucket_cache.get_if_current(bucket_path(request.bucket), entry.bucket_stamp)
        if settings is None or not is_complete:
            return None
        try:
            if evaluate_read_conditions(request.headers, entry):
                return None
            headers, start = object_headers(request, entry, settings), entry.start
            if "x-amz-tagging-count" in headers and minio_metadata.wants_tags(request):
                return None
            status = apply_range_to_response(request, headers, self._part, start, start + length, entry.size)
            headers["x-amz-request-id"] = new_request_id()
            return status, encode_response_head(Response(status=status, headers=headers), length=length) + body
        except S3Error, ValueError:  # the slow path reports it
            return None


@lru_cache(1024)
def _are_headers_eligible(operation: S3Operation, headers: tuple[str, ...]) -> bool:
    """Return True if none of the headers asks for something that only the slow path provides."""
    names = set(map(str.lower, headers)) - _KNOWN_S3_HEADERS
    if names & _SLOW_PATH_HEADERS or (operation.name == "HeadObject" and "range" in names):
        return False
    s3_names = (name for name in names if name.startswith("x-amz-"))
    return all(routing.classify_header(operation, name, True) == "ignore" for name in s3_names)


def _is_request_eligible(request: S3Request, operation: S3Operation) -> bool:
    """Return True if the request reads an object and its query has at most a signature or the operation name."""
    if not request.key or request.key.endswith("/") or has_admin_path(request):
        return False
    if "Authorization" in request.headers:
        return request.query_text in ("", f"x-id={operation.name}")  # some SDKs name the operation in each request
    return signature_v4.has_only_presign_parameters(request.query)
