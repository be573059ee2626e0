"""The S3 gateway: authenticates each request, dispatches it to its operation, and turns errors into S3 responses."""

import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from typing import Final, NamedTuple

from raftfs.client.gateway_client import GatewayClient
from raftfs.client.http.pending_request import StartedRead
from raftfs.client.http.stamps import collecting_stamps
from raftfs.common import http
from raftfs.common.http import HttpMetrics, Response
from raftfs.common.http.fast_path import Continuation, FastPathCall
from raftfs.errors import RaftfsError
from raftfs.interfaces.s3 import anonymous_writes, audit, cors
from raftfs.interfaces.s3.admin.routes import AdminApi
from raftfs.interfaces.s3.auth import signature_v2, signature_v4
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.auth.signature_v4 import ANONYMOUS_SIGNER, UNSIGNED_PAYLOAD, SecretLookup, Signer
from raftfs.interfaces.s3.bucket_settings import BucketSettings, BucketSettingsCache, read_setting
from raftfs.interfaces.s3.call import S3Call, S3GatewaySettings, bucket_path
from raftfs.interfaces.s3.fast_path import S3FastPath
from raftfs.interfaces.s3.fast_writes import S3FastWrites
from raftfs.interfaces.s3.local_reads import LocalReads
from raftfs.interfaces.s3.notify.position import DeliveryPositionFile
from raftfs.interfaces.s3.operations import authorization, buckets, policies, post_forms, sts
from raftfs.interfaces.s3.operations.routing import find_operation
from raftfs.interfaces.s3.operations.settings import encryption
from raftfs.interfaces.s3.protocol.error_response import error_response
from raftfs.interfaces.s3.protocol.errors import S3Error, node_error, to_s3_error
from raftfs.interfaces.s3.protocol.request import PAYLOAD_HASH, S3Request, is_bucket_name, new_request_id
from raftfs.models import KeyRestriction

log = logging.getLogger(__name__)

_LIVENESS_PATHS: Final = ("/livez", "/minio/health/live")
_READINESS_PATHS: Final = ("/readyz", "/minio/health/ready", "/minio/health/cluster", "/minio/health/cluster/read")
HEALTH_PATHS: Final = (*_LIVENESS_PATHS, *_READINESS_PATHS)
_READINESS_TIMEOUT_S: Final = 1.0


class _FastPathsByMethod(NamedTuple):
    reads: S3FastPath
    writes: S3FastWrites

    def take(self, call: FastPathCall) -> Continuation | None:
        return (self.writes if call.request.method in ("PUT", "DELETE") else self.reads).take(call)


class S3Gateway:
    """The HTTP application that serves S3 requests from a cluster. ``deadline_s`` limits the duration of a request."""

    has_audit_log = False  # the nodes log changes; ``s3.audit`` logs the denials that they do not see

    def __init__(
        self,
        keys: AccessKeyCache,
        settings: S3GatewaySettings,
        deadline_s: float,
        receivers: Mapping[str, DeliveryPositionFile],
        local_reads: LocalReads | None = None,
    ) -> None:
        self._receivers = receivers
        self.metrics, self.deadline_s = HttpMetrics(), deadline_s
        self._keys, self._settings = keys, settings
        self._bucket_cache = BucketSettingsCache(keys.gateway_store, settings.lifecycle_day_s)
        self.fast_path = _FastPathsByMethod(
            S3FastPath(keys, self._bucket_cache, settings, self.respond, local_reads),
            S3FastWrites(keys, settings.domains, self._build_request_context, self._resume_write),
        )
        self._admin_api = AdminApi(keys.gateway_store)

    async def respond(self, raw: http.Request, pending_read: StartedRead | None = None) -> Response:
        """Handle a request, turning every error except the client's ConnectionError into a response. ``pending_read``
        is the object read that the fast path has already started, if any."""
        with collecting_stamps():
            return await self._respond(raw, pending_read)

    async def _respond(self, raw: http.Request, pending_read: StartedRead | None) -> Response:
        request, id = None, new_request_id()
        try:
            request = S3Request(raw, self._settings.domains, pending_read)
            response = await self._dispatch(request, id)
        except Exception as error:
            if isinstance(error, ConnectionError) and not isinstance(error, RaftfsError):
                raise
            failure = _as_s3_error(raw, error)
            if failure.code == "InvalidAccessKeyId" and request is not None and sts.has_expired_session_token(request):
                failure = node_error("ExpiredToken") if failure.is_from_node else S3Error("ExpiredToken")
            if request is not None:
                request.reported_errors.append(failure)
            response = error_response(raw, failure, id)
        if request is not None and request.reported_errors:
            audit.log_denials(raw, request, self._keys)
        await _handle_unread_body(raw, response)
        if request is not None and "Origin" in request.headers:
            with suppress(S3Error):  # the request has been handled; without these headers, browsers deny access
                response.headers.update(await self._cors_headers(request))
        response.headers["x-amz-request-id"] = id
        return response

    async def _resume_write(self, raw: http.Request, request: S3Request, finish: Continuation) -> Response:
        """Complete a write that the fast path has sent. It may have been applied, so it is not checked again."""
        id = new_request_id()
        try:
            with collecting_stamps():
                response = await finish()
        except Exception as error:
            failure = _as_s3_error(raw, error)
            request.reported_errors.append(failure)
            audit.log_denials(raw, request, self._keys)
            response = error_response(raw, failure, id)
        await _handle_unread_body(raw, response)
        response.headers["x-amz-request-id"] = id
        return response

    async def _dispatch(self, request: S3Request, id: str) -> Response:
        now = datetime.now(UTC)
        if request.path in HEALTH_PATHS and _is_health_check(request):
            return await self._handle_health_check(request.path)
        if request.method == "OPTIONS":
            return await self._handle_preflight(request)
        if await self._admin_api.is_addressed_by(request):
            return await self._admin_api.respond(request, partial(self._authenticate_admin, request, now), id)
        if sts.is_sts_request(request):
            authenticate = partial(self._authenticate_sts, request, now)
            return await sts.respond(request, self._keys.gateway_store, authenticate, id)
        if request.method == "POST" and request.bucket and not request.key and _has_multipart_form(request):
            return await self._handle_post_form(request, now)
        is_v2 = signature_v2.is_signed_with_v2(request)
        if not is_v2 and not _is_signed(request):
            return await self._handle_anonymous(request)
        scheme = signature_v2 if is_v2 else signature_v4
        signer, payload = await self._authenticate(lambda secret_of: scheme.authenticate(request, secret_of, now))
        request.copy_headers_from_query()
        operation, call = find_operation(request), self._build_request_context(request, signer, payload)
        call.reject_unsupported_headers()
        handle = partial(authorization.run_authorized, call, operation, self._restriction_of(signer))
        return await encryption.run_if_provided(call, handle)

    def _restriction_of(self, signer: Signer) -> KeyRestriction | None:
        return self._keys.restriction_of(signer.access_key, signer.secret)

    async def _authenticate[T](self, verify: Callable[[SecretLookup], Awaitable[T]]) -> T:
        """Run the signature check ``verify``. On a mismatch, retry with a fresh secret: the key may have changed."""
        try:
            return await verify(self._keys.get_secret)
        except S3Error as error:
            if error.code != "SignatureDoesNotMatch":
                raise
        return await verify(self._keys.fetch_secret)

    async def _authenticate_admin(self, request: S3Request, now: datetime) -> tuple[S3Call, Signer]:
        signer, payload = await self._authenticate(lambda secret_of: signature_v4.authenticate(request, secret_of, now))
        return self._build_request_context(request, signer, payload), signer

    async def _authenticate_sts(self, request: S3Request, now: datetime, body: bytes) -> GatewayClient:
        signer = await self._authenticate(
            lambda secret_of: signature_v4.authenticate_sts(request, body, secret_of, now)
        )
        request.client.name = signer.access_key
        return self._keys.client_for_key(signer.access_key, signer.secret)

    async def _handle_anonymous(self, request: S3Request) -> Response:
        """Handle an unsigned request. The nodes decide whether its path is public."""
        request.copy_headers_from_query()
        try:
            operation = find_operation(request)
        except S3Error:
            if request.method in ("GET", "HEAD"):
                raise
            raise S3Error("AccessDenied", "This request must be signed.") from None
        is_read = operation.unsigned == "public"
        is_allowed = is_read
        if operation.unsigned == "bucket policy":
            is_allowed = await anonymous_writes.is_allowed(self._keys.gateway_store, request, operation.actions)
        if not is_allowed or "versionId" in request.query:
            raise S3Error("AccessDenied", f"{operation.name} requires a signed request.")
        if any(name.lower().startswith("response-") for name in request.query):
            raise S3Error(
                "InvalidRequest", "Request specific response headers cannot be used for anonymous GET requests."
            )
        call = self._build_request_context(request, ANONYMOUS_SIGNER, request.header(PAYLOAD_HASH) or UNSIGNED_PAYLOAD)
        call.reject_unsupported_headers()
        if not is_read:
            call.store = call.key_store = self._keys.anonymous_writer(request.bucket)
            await authorization.authorize(call, operation, "policy")
        if operation.name == "GetBucketLocation" and await policies.reveals_location(self._keys.gateway_store, call):
            return buckets.location_response(self._settings.region)
        try:
            return await encryption.run_if_provided(call, partial(operation.handler, call))
        except S3Error as error:
            if error.code == "InvalidAccessKeyId":  # the nodes require a token for this path
                raise node_error("AccessDenied") from None
            raise

    def _build_request_context(self, request: S3Request, signer: Signer, payload: str) -> S3Call:
        request.claim_connection_share("anyone" if signer is ANONYMOUS_SIGNER else f"key {signer.access_key}")
        request.client.name = signer.access_key
        anonymous = self._keys.anonymous_store
        store = anonymous if signer is ANONYMOUS_SIGNER else self._keys.client_for_key(signer.access_key, signer.secret)
        return S3Call(
            request,
            store,
            anonymous,
            signer,
            payload,
            self._bucket_cache,
            self._settings,
            self._receivers,
            self._keys.gateway_store,
            self._keys.probe,
        )

    async def _handle_health_check(self, path: str) -> Response:
        """Report liveness or readiness. Readiness requires a linearizable read, and therefore a quorum."""
        if path not in _LIVENESS_PATHS:
            try:
                await self._keys.gateway_store.probe_readiness(_READINESS_TIMEOUT_S)
            except RaftfsError as error:
                return Response(f"{error.detail}\n".encode(), status=503, content_type="text/plain; charset=utf-8")
        return Response(b"ok\n", content_type="text/plain; charset=utf-8")

    async def _handle_post_form(self, request: S3Request, now: datetime) -> Response:
        request.operation = post_forms.OPERATION.name
        form = post_forms.PostForm(request)
        await form.read_fields()
        scheme = signature_v2 if "awsaccesskeyid" in form.fields else signature_v4
        signer = await self._authenticate(lambda secret_of: scheme.authenticate_form(form.fields, secret_of))
        call = self._build_request_context(post_forms.apply_form_to_request(request, form), signer, UNSIGNED_PAYLOAD)
        await authorization.authorize(call, post_forms.OPERATION, self._restriction_of(signer))
        return await encryption.run_if_provided(call, partial(post_forms.post_object, call, form, now))

    async def _handle_preflight(self, request: S3Request) -> Response:
        if not await self._cors_headers(request):
            raise S3Error(
                "AccessForbidden", "CORSResponse: no rule of the bucket allows this origin, method and headers."
            )
        return Response()

    async def _cors_headers(self, request: S3Request) -> dict[str, str]:
        """Return the CORS response headers, or no headers if no rule allows the request. The cluster's default applies
        only if the bucket has no rules. Raise S3Error if the rules cannot be read."""
        settings = BucketSettings()
        if request.bucket:
            if not is_bucket_name(request.bucket):
                return {}
            settings = await self._bucket_cache.read(bucket_path(request.bucket))
        rules = read_setting(settings.metadata, "cors")
        if rules is None:
            rules = [cors.default_rule(await self._bucket_cache.default_cors_origins(settings.stamp))]
        return dict(cors.response_headers(rules, request))

    def close(self) -> None:
        self._admin_api.close()


def _is_health_check(request: S3Request) -> bool:
    """Return True if a request for a health check path is an unsigned GET or HEAD that names no object."""
    is_object = not request.is_path_style and request.path.startswith("/minio/")
    return request.method in ("GET", "HEAD") and not _is_signed(request) and not is_object


def _has_multipart_form(request: S3Request) -> bool:
    return request.header("Content-Type").lower().startswith("multipart/form-data")


def _is_signed(request: S3Request) -> bool:
    return any(("Authorization" in request.headers, "X-Amz-Algorithm" in request.query, "Signature" in request.query))


async def _handle_unread_body(request: http.Request, response: Response) -> None:
    """Keep the connection consistent if the request body was not read.

    A client that sent ``Expect: 100-continue`` receives the 100 before a success response. After an error the
    connection is closed instead, because botocore would attribute a later response on it to the wrong request.
    """
    if response.status >= 300 and not request.body.is_complete:
        response.closes_connection = True
    elif "Expect" in request.headers and not request.body.read_bytes:
        if response.status < 300:
            await request.body.read_piece()
        else:
            response.closes_connection = True


def _as_s3_error(request: http.Request, error: Exception) -> S3Error:
    if isinstance(error, S3Error):
        return error
    if isinstance(error, RaftfsError):
        return to_s3_error(error)
    log.error("internal error while handling %s", request.method, exc_info=error)
    return S3Error("InternalError")
