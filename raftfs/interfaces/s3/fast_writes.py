"""The S3 gateway's fast path for PutObject of up to 1 MiB and for DeleteObject: one frame to the leader each.

See ``raftfs.common.http.fast_path``. Requests are checked by the slow path's own functions, and declined if a check
fails. Once a write has been sent, the slow path adopts it as its first attempt, so retries and unknown outcomes are the
same.
"""

import time
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Final, TypeAlias

from raftfs import limits
from raftfs.client.http.pending_write import PendingWrite
from raftfs.common import http
from raftfs.common.http import Response
from raftfs.common.http.fast_path import Continuation, FastPathCall
from raftfs.common.http.http11 import encode_response
from raftfs.common.http.slow_call_timer import SlowCallTimer
from raftfs.common.net.overload import AdaptiveTimeout
from raftfs.common.protocol.headers import BUCKET_STAMP, VERSION_ID
from raftfs.common.protocol.multiplexing_protocol import FramedResponse
from raftfs.common.protocol.write_frames import FramedWrite
from raftfs.errors import RaftfsError
from raftfs.interfaces.s3.admin.routes import has_admin_path
from raftfs.interfaces.s3.auth import signature_v4
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.auth.signature_v4 import Signer
from raftfs.interfaces.s3.bucket_settings import ENCRYPTION_HEADER, BucketSettings, new_version_header
from raftfs.interfaces.s3.call import PUBLIC_READ, S3Call
from raftfs.interfaces.s3.operations import deleting, objects, writing
from raftfs.interfaces.s3.operations.public_access import requested_acl
from raftfs.interfaces.s3.operations.routing import find_operation
from raftfs.interfaces.s3.operations.writing import BufferedObject
from raftfs.interfaces.s3.protocol import attributes, lock_headers
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.request import FORCE_DELETE, SNOWBALL_EXTRACT, S3Request, new_request_id

CallFactory: TypeAlias = Callable[[S3Request, Signer, str], S3Call]
Resume: TypeAlias = Callable[[http.Request, S3Request, Continuation], Awaitable[Response]]
"""Completes a request with a continuation, and turns its errors into S3 responses."""
_SLOW_PATH_HEADERS: Final = (
    "Origin",
    "If-Match",
    "If-None-Match",
    "x-amz-if-match-size",
    "x-amz-if-match-last-modified-time",
    FORCE_DELETE,
    SNOWBALL_EXTRACT,
    ENCRYPTION_HEADER,
    *lock_headers.NAMES,
)
"""Headers that may need further requests to the cluster, or that a frame does not carry."""


class S3FastWrites:
    """The fast path for unconditional writes, if the access key's secret is cached and the nodes check the key."""

    def __init__(self, keys: AccessKeyCache, domains: Sequence[str], new_call: CallFactory, resume: Resume) -> None:
        self._keys, self._domains, self._new_call, self._resume = keys, domains, new_call, resume
        self._adaptive_timeout = AdaptiveTimeout(time.monotonic)
        self._slow_call_timer = SlowCallTimer(self._adaptive_timeout)

    def __repr__(self) -> str:
        return f"<S3FastWrites, {self._slow_call_timer!r}>"

    def take(self, call: FastPathCall) -> Continuation | None:
        raw = call.request
        if not self._keys.nodes_check_tokens or raw.body.read_bytes > limits.FRAMED_BODY_BYTES_MAX:
            return None
        try:
            if (s3_call := self._verify_if_eligible(raw)) is None:
                return None
            finish = self._start_put(call, s3_call) if raw.method == "PUT" else self._start_delete(call, s3_call)
        except S3Error, RaftfsError:  # nothing was sent, and the slow path reports the error
            return None
        if finish is None:
            return None
        self._slow_call_timer.add(call, raw.clock())
        return partial(self._resume, raw, s3_call.request, finish)

    def _verify_if_eligible(self, raw: http.Request) -> S3Call | None:
        request = S3Request(raw, self._domains)
        if not request.key or request.key.endswith("/") or "AWSAccessKeyId" in request.query:
            return None
        if "versionId" in request.query or "uploadId" in request.query or has_admin_path(request):
            return None
        claim = signature_v4.parse_signature(request, datetime.now(UTC))
        signer = claim.verify(request, self._keys.cached_secret(claim.credential.access_key))
        request.copy_headers_from_query()
        if find_operation(request).name not in ("PutObject", "DeleteObject"):
            return None
        if any(map(request.headers.__contains__, _SLOW_PATH_HEADERS)):
            return None
        call = self._new_call(request, signer, claim.payload)
        call.reject_unsupported_headers()
        return call

    def _start_put(self, call: FastPathCall, s3_call: S3Call) -> Continuation | None:
        request = s3_call.request
        if not s3_call.store.can_start_write(request.body.read_bytes):  # the slow path would hash the body again
            return None
        content = objects.open_object_body(s3_call)
        new = _result_without_waiting(
            writing.read_object(content, attributes.requested_type(request), attributes.requested_metadata(request))
        )
        if new is None:
            return None
        return self._send_put(call, s3_call, new)

    def _send_put(self, call: FastPathCall, s3_call: S3Call, new: BufferedObject) -> Continuation | None:
        def on_response(result: FramedResponse | Exception) -> None:
            response = None
            if not isinstance(result, Exception) and result.status in (200, 201):
                response = _put_response(s3_call, new, result)
            self._finish(call, pending, response)

        acl = requested_acl(s3_call)
        s3_call.writes_public = acl == PUBLIC_READ
        write = FramedWrite(s3_call.path, new.content_type, dict(new.metadata), "as_key", acl)
        pending = s3_call.store.start_write(write, new.data, on_response)
        return None if pending is None else partial(objects.finish_pending_put, s3_call, new, pending)

    def _start_delete(self, call: FastPathCall, s3_call: S3Call) -> Continuation | None:
        def on_response(result: FramedResponse | Exception) -> None:
            response = None
            if not isinstance(result, Exception) and result.status == 204:
                response = deleting.deletion_response(_header(result, VERSION_ID))
            self._finish(call, pending, response)

        pending = s3_call.store.start_key_deletion(s3_call.path, on_response)
        return None if pending is None else partial(deleting.finish_pending_delete, s3_call, pending)

    def _finish(self, call: FastPathCall, pending: PendingWrite | None, response: Response | None) -> None:
        """Send the response, or move the request to the slow path if there is none."""
        self._slow_call_timer.discard(call)
        if response is None or pending is None:
            call.fall_back_to_slow_path()
            return
        self._adaptive_timeout.record_delay(call.request.clock() - pending.sent_s)
        response.headers["x-amz-request-id"] = new_request_id()
        call.relay_raw_response(response.status, encode_response(response))


def _put_response(call: S3Call, new: BufferedObject, result: FramedResponse) -> Response | None:
    if (settings := _confirmed_settings(call, result)) is None:
        return None
    headers = objects.checksum_headers(new.sums) | settings.encryption_header
    if settings.is_versioned:
        headers |= new_version_header(_header(result, VERSION_ID))
    return Response(headers=headers | settings.lifecycle.expiration_header(call.key, len(new.data), new.metadata))


def _confirmed_settings(call: S3Call, result: FramedResponse) -> BucketSettings | None:
    return call.bucket_cache.get_if_current(call.bucket_path, _header(result, BUCKET_STAMP))


def _header(response: FramedResponse, name: str) -> str:
    """Return a header of a node's response, or ""."""
    for each, value in response.headers:
        if each == name:
            return value
    return ""


def _result_without_waiting[T](coroutine: Coroutine[object, None, T]) -> T | None:
    """Run a coroutine without a task. Return its result, or None if it would have to wait."""
    try:
        coroutine.send(None)
    except StopIteration as done:
        result: T = done.value
        return result
    coroutine.close()
    return None
