"""The S3 gateway: authenticates each request, dispatches it to its operation, and turns errors into S3 responses."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final, TypeVar

from raftfs import http
from raftfs.client.http.pending_read import BegunRead
from raftfs.errors import RaftfsError
from raftfs.http import HttpMetrics, Response
from raftfs.http.header_names import quote_detail
from raftfs.s3 import cors
from raftfs.s3.auth import signature_v2, signature_v4
from raftfs.s3.auth.access_keys import Keys
from raftfs.s3.auth.signature_v4 import NOBODY, UNSIGNED, SecretOf, Signer
from raftfs.s3.bucket_settings import Buckets
from raftfs.s3.call import Call, Settings, bucket_path
from raftfs.s3.fast_path import ObjectLane
from raftfs.s3.notify.position import PositionFile
from raftfs.s3.operations import post_forms
from raftfs.s3.operations.table import find
from raftfs.s3.protocol import xml
from raftfs.s3.protocol.errors import S3Error, from_store
from raftfs.s3.protocol.request import Request, new_id

log = logging.getLogger(__name__)

_T = TypeVar("_T")
_LATER_MAX: Final = 100
_LIVENESS: Final = ("/livez", "/minio/health/live")
_HEALTH: Final = (*_LIVENESS, "/readyz", "/minio/health/ready", "/minio/health/cluster", "/minio/health/cluster/read")
_READY_S_MAX: Final = 1.0
_FOR_EVERYBODY: Final = ("GetObject", "HeadObject", "ListObjects", "ListObjectsV2", "HeadBucket", "GetBucketLocation")
"""The operations that need no signature on publicly readable paths."""


class Gateway:
    """The HTTP application that serves S3 requests from a cluster. ``deadline_s`` limits the duration of a request."""

    audited = False

    def __init__(
        self, keys: Keys, settings: Settings, deadline_s: float, receivers: Mapping[str, PositionFile]
    ) -> None:
        self._receivers = receivers
        self.metrics, self.deadline_s = HttpMetrics(), deadline_s
        self._keys, self._settings, self._buckets = keys, settings, Buckets(keys.own)
        self.lane = ObjectLane(keys, self._buckets, settings.domains, self.respond)
        self._later: set[asyncio.Task[None]] = set()

    async def respond(self, asked: http.Request, begun: BegunRead | None = None) -> Response:
        """Handle a request, turning every error except the client's ConnectionError into a response. ``pending_read``
        is the object read that the fast path has already started, if any."""
        request, id = None, new_id()
        try:
            request = Request(asked, self._settings.domains, begun)
            response = await self._answer(request)
        except S3Error as error:
            response = _refusal(asked, error, id)
        except RaftfsError as error:
            response = _refusal(asked, from_store(error), id)
        except ConnectionError:
            raise
        except Exception:
            log.exception("internal error while handling %s", asked.method)
            response = _refusal(asked, S3Error("InternalError"), id)
        await _settle(asked, response)
        if request is not None and "Origin" in request.headers:
            response.headers.update(await self._cors(request))
        response.headers["x-amz-request-id"] = id
        return response

    async def _answer(self, request: Request) -> Response:
        now = datetime.now(UTC)
        if request.path in _HEALTH and _is_health_check(request):
            return await self._answer_health(request.path)
        if request.method == "OPTIONS":
            return await self._answer_preflight(request)
        if request.method == "POST" and request.bucket and not request.key and _has_form(request):
            return await self._answer_form(request, now)
        is_old = signature_v2.is_presigned(request)
        if not is_old and not _is_signed(request) and request.method in ("GET", "HEAD"):
            return await self._answer_everybody(request)
        how = signature_v2 if is_old else signature_v4
        signer, payload = await self._authenticate(lambda secret_of: how.authenticate(request, secret_of, now))
        request.restore_headers()
        operation, call = find(request), self._call(request, signer, payload)
        call.check()
        return await operation.answer(call)

    async def _authenticate(self, verify: Callable[[SecretOf], Awaitable[_T]]) -> _T:
        """Verify a signature. If the cached secret does not match, the key may have been replaced: read it again."""
        try:
            return await verify(self._keys.secret_of)
        except S3Error as error:
            if error.code != "SignatureDoesNotMatch":
                raise
        return await verify(self._keys.current_secret)

    async def _answer_everybody(self, request: Request) -> Response:
        """Handle an unsigned request. The nodes decide whether its path is publicly readable."""
        request.restore_headers()
        operation = find(request)
        if operation.name not in _FOR_EVERYBODY or "versionId" in request.query:
            raise S3Error("AccessDenied", f"{operation.name} requires a signed request.")
        if any(name.lower().startswith("response-") for name in request.query):
            raise S3Error(
                "InvalidRequest", "Request specific response headers cannot be used for anonymous GET requests."
            )
        call = self._call(request, NOBODY, UNSIGNED)
        call.check()
        try:
            return await operation.answer(call)
        except S3Error as error:
            if error.code == "InvalidAccessKeyId":  # the nodes require a token for this path
                raise S3Error("AccessDenied") from None
            raise

    def _call(self, request: Request, signer: Signer, payload: str) -> Call:
        everybody = self._keys.everybody
        store = everybody if signer is NOBODY else self._keys.store_of(signer.secret)
        return Call(
            request, store, everybody, signer, payload, self._buckets, self._settings, self._do_later, self._receivers
        )

    async def _answer_health(self, path: str) -> Response:
        """Report liveness or readiness. Readiness requires a linearizable read, and therefore a quorum."""
        if path not in _LIVENESS:
            try:
                await self._keys.own.stat("/", timeout=_READY_S_MAX)
            except RaftfsError as error:
                return Response(f"{error.detail}\n".encode(), status=503, content_type="text/plain; charset=utf-8")
        return Response(b"ok\n", content_type="text/plain; charset=utf-8")

    async def _answer_form(self, request: Request, now: datetime) -> Response:
        form = post_forms.Form(request)
        await form.read()
        how = signature_v2 if "awsaccesskeyid" in form.fields else signature_v4
        signer = await self._authenticate(lambda secret_of: how.authenticate_form(form.fields, secret_of))
        return await post_forms.post_object(
            self._call(post_forms.as_request(request, form), signer, UNSIGNED), form, now
        )

    async def _answer_preflight(self, request: Request) -> Response:
        if not await self._cors(request):
            raise S3Error(
                "AccessForbidden", "CORSResponse: no rule of the bucket allows this origin, method and headers."
            )
        return Response()

    async def _cors(self, request: Request) -> dict[str, str]:
        """Return the CORS response headers, or no headers if no rule of the bucket allows the request."""
        if not request.bucket:
            return {}
        try:
            settings = await self._buckets.read(bucket_path(request.bucket))
        except S3Error:
            return {}
        return dict(cors.headers(cors.load(settings.cors), request)) if settings.cors else {}

    def _do_later(self, work: Coroutine[None, None, None]) -> None:
        """Run cleanup in the background. Skip it if too much is pending: the data it would delete also expires."""
        if len(self._later) >= _LATER_MAX:
            work.close()
            return

        async def run() -> None:
            with suppress(RaftfsError, S3Error):
                await work

        task = asyncio.create_task(run())
        self._later.add(task)
        task.add_done_callback(self._later.discard)

    async def close(self) -> None:
        """Cancel all deferred cleanup."""
        for task in list(self._later):
            task.cancel()
        await asyncio.gather(*self._later, return_exceptions=True)


def _is_health_check(request: Request) -> bool:
    """Return True if a request to a health check path does not address a bucket or object of that name."""
    is_object = not request.in_path and request.path.startswith("/minio/")
    return request.method in ("GET", "HEAD") and not _is_signed(request) and not is_object


def _has_form(request: Request) -> bool:
    return request.header("Content-Type").lower().startswith("multipart/form-data")


def _is_signed(request: Request) -> bool:
    return any(("Authorization" in request.headers, "X-Amz-Algorithm" in request.query, "Signature" in request.query))


async def _settle(asked: http.Request, response: Response) -> None:
    """Keep the connection consistent if the request body was not read.

    A client that sent ``Expect: 100-continue`` receives the 100 before a success response. After an error the
    connection is closed instead, because botocore would attribute a later response on it to the wrong request.
    """
    if response.status >= 300 and not asked.body.complete:
        response.ends = True
    elif "Expect" in asked.headers and not asked.body.read_bytes:
        if response.status < 300:
            await asked.body.pull()
        else:
            response.ends = True


def _refusal(asked: http.Request, error: S3Error, id: str) -> Response:
    if error.status == 304:
        return Response(status=304)
    place = {"Resource": asked.target.partition("?")[0], "RequestId": id}
    content = {"Code": error.code, "Message": error.message, **error.fields, **place}
    body = b"" if asked.is_head else xml.render("Error", content, namespace=False)
    headers = error.headers | ({"Retry-After": "1"} if error.status == 503 else {})
    if asked.is_head and error.status >= 500:
        headers["x-amz-error-message"] = quote_detail(error.message)
    return Response(body, status=error.status, headers=headers, content_type="application/xml")
