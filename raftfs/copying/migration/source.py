"""Read-only requests to the S3 store that is imported.

This does not use boto3, unlike replication to a bucket: boto3 spends about 3 ms of CPU time on a request, which would
limit an import to 300 objects per second, and it hides MinIO's extensions and the XML that the gateway can parse.
"""

import asyncio
import logging
import os
from collections.abc import AsyncGenerator, Mapping
from pathlib import Path
from typing import Final, NamedTuple, Self
from xml.etree import ElementTree

import aiohttp
from multidict import CIMultiDictProxy
from yarl import URL

from raftfs import errors, limits
from raftfs.common.backoff import Backoff
from raftfs.common.net import tls
from raftfs.common.outgoing.proxies import proxy_for
from raftfs.common.outgoing.sessions import ATTEMPT_ERRORS, NodeConnector, new_session, read_body
from raftfs.common.redaction import redact
from raftfs.interfaces.s3.auth.signature_v4 import sign_request

log = logging.getLogger(__name__)

IMPORT_ATTEMPTS: Final = 8  # at one request; the delays between them add up to about 20 s
IMPORT_STALL_S: Final = 60.0  # an attempt that receives nothing for this long is aborted
IMPORT_FAILURES_IN_A_ROW_MAX: Final = 100  # requests that fail all their attempts before the source counts as down

_RETRY_DELAYS: Final = Backoff(min_s=0.25, max_s=8.0)
_TRANSIENT_STATUSES: Final = frozenset({200, 408, 429, 500, 502, 503, 504})  # 200: it failed after its headers
_TRANSIENT_CODES: Final = frozenset({"RequestTimeout", "OperationAborted", "SlowDown", "InternalError"})
_CREDENTIAL_CODES: Final = frozenset(
    {"InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "InvalidToken", "RequestTimeTooSkewed"}
)


class SourceError(Exception):
    """The source rejected one request. Unlike a RaftfsError, this affects only one setting, object or bucket."""

    def __init__(self, status: int, code: str, message: str) -> None:
        super().__init__(": ".join(filter(None, (code or f"status {status}", message))))
        self.status = status
        self.code = code

    @property
    def is_denied(self) -> bool:
        return self.status in (401, 403) and self.code != "InvalidObjectState"  # that object is archived

    @property
    def is_transient(self) -> bool:
        return self.status in _TRANSIENT_STATUSES or self.code in _TRANSIENT_CODES

    @property
    def is_not_implemented(self) -> bool:
        return self.status in (405, 501) or self.code == "NotImplemented"


class SourceUnavailable(errors.Unavailable):
    code = "source_unavailable"
    title = "The source of the import is unavailable"


class SourceUnauthorized(errors.Unauthorized):
    code = "source_unauthorized"
    title = "The source of the import rejects the credentials"


class SourceResponse(NamedTuple):
    headers: CIMultiDictProxy[str]
    body: bytes


class S3Source:
    """An S3 store to import from, at a ``url`` such as ``https://minio.example.org:9000``. Use it with ``async with``.

    The credentials and the region default to ``AWS_ACCESS_KEY_ID``, ``AWS_SECRET_ACCESS_KEY``, ``AWS_SESSION_TOKEN``
    and ``AWS_REGION``. ``ca`` is a PEM file with the CA of the store's certificate. A request is retried if it makes no
    progress for ``timeout_s``, or fails for a transient reason, up to ``attempts`` in total. Only GET and HEAD
    requests are sent, and only to ``url``, through the proxy that the environment names. Raises ConfigError.
    """

    def __init__(
        self,
        url: str,
        *,
        access_key: str | None = None,
        secret: str | None = None,
        session_token: str | None = None,
        region: str | None = None,
        ca: str | os.PathLike[str] | None = None,
        timeout_s: float = IMPORT_STALL_S,
        attempts: int = IMPORT_ATTEMPTS,
    ) -> None:
        secret = redact(secret)
        session_token = redact(session_token)
        origin = _parse_origin(url)
        self.url = str(origin)
        self._proxy = proxy_for(origin)
        if access_key is None and secret is None:
            access_key = os.environ.get("AWS_ACCESS_KEY_ID")
            secret = redact(os.environ.get("AWS_SECRET_ACCESS_KEY"))
            session_token = redact(os.environ.get("AWS_SESSION_TOKEN"))
        if not access_key or not secret:
            raise errors.ConfigError(f"no access key for {self.url}: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
        if not all(text.isprintable() for text in (access_key, secret, session_token or "")):
            raise errors.ConfigError(f"the credentials for {self.url} contain a line break or a control character")
        self.access_key = access_key
        self._secret = secret
        self._session_token = session_token
        self._region = region or os.environ.get("AWS_REGION") or os.environ.get("AWS_DEFAULT_REGION") or "us-east-1"
        ca_path = None if ca is None else Path(ca)
        try:
            self._tls = tls.client_context(ca_path) if origin.scheme == "https" else None
        except OSError as error:
            raise errors.ConfigError(f"cannot use {ca} as a CA certificate: {error}") from None
        self._timeout = aiohttp.ClientTimeout(sock_connect=timeout_s, sock_read=timeout_s)
        self._attempts = attempts
        self._session: aiohttp.ClientSession | None = None
        self._has_responded = False
        self._failures_in_a_row = 0
        self.is_minio = False
        """Whether a response has named MinIO as its server."""
        self.is_seaweedfs = False

    async def __aenter__(self) -> Self:
        connector = NodeConnector(ssl=self._tls or True, limit=0)
        headers = {"Accept-Encoding": "identity"}
        self._session = new_session(connector, IMPORT_STALL_S, headers=headers, proxy=self._proxy)
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._session is not None:
            await self._session.close()

    async def request(
        self, method: str, path: str, query: Mapping[str, str], headers: Mapping[str, str] | None = None
    ) -> SourceResponse:
        """Return a successful response. Raises SourceError, or Unauthorized or Unavailable if no request can work."""
        failures = 0
        while True:
            try:
                async with await self._send(method, path, query, headers or {}) as response:
                    is_data = "ETag" in response.headers and query.keys() <= {"versionId"}
                    return SourceResponse(response.headers, await _read(response, is_data=is_data))
            except (SourceError, *ATTEMPT_ERRORS) as error:
                failures += 1
                await self._wait_or_raise(path, error, failures)

    async def stream(
        self, path: str, query: Mapping[str, str], etag: str, size: int, offset: int = 0
    ) -> AsyncGenerator[bytes]:
        """Yield the bytes of an object that has this ETag and size. After an interruption, continue where it was."""
        failures = 0
        while offset < size:
            headers = {"if-match": f'"{etag}"'}
            if offset:
                headers["range"] = f"bytes={offset}-"
            try:
                async with await self._send("GET", path, query, headers) as response:
                    if etag and "ETag" not in response.headers:
                        await _read(response, is_data=False)
                    is_same = response.headers.get("ETag", "").strip('"') == etag
                    if not is_same or response.content_length not in (None, size - offset):
                        raise SourceError(412, "PreconditionFailed", "the ETag or the size has changed")
                    async for piece in response.content.iter_any():
                        offset += len(piece)
                        if offset > size:
                            raise SourceError(412, "PreconditionFailed", "the size has changed")
                        failures = 0
                        yield piece
                if offset < size:
                    raise aiohttp.ClientPayloadError("the response ended early")
            except (SourceError, *ATTEMPT_ERRORS) as error:
                failures += 1
                await self._wait_or_raise(path, error, failures)

    async def _send(
        self, method: str, path: str, query: Mapping[str, str], headers: Mapping[str, str], *, finds_region: bool = True
    ) -> aiohttp.ClientResponse:
        if self._session is None:
            raise errors.ConfigError("an S3Source must be opened with `async with` first")
        signed = {**headers, "host": self.url.partition("://")[2]}
        if self._session_token:
            signed["x-amz-security-token"] = self._session_token
        region = self._region
        target = sign_request(method, path, query, signed, self.access_key, self._secret, region)
        url = URL(self.url + target, encoded=True)
        response = await self._session.request(
            method, url, headers=signed, allow_redirects=False, timeout=self._timeout
        )
        self._has_responded = True
        server = response.headers.get("Server", "")
        self.is_minio |= server.startswith("MinIO")
        self.is_seaweedfs |= server.startswith("SeaweedFS")
        if response.status in (200, 206):
            self._failures_in_a_row = 0
            return response
        async with response:
            fields = _parse_error(await read_body(response, limits.IMPORT_RESPONSE_BYTES_MAX, errors.BadAnswer))
        expected = response.headers.get("x-amz-bucket-region") or fields.get("Region") or region
        if response.status == 400 and expected != region and finds_region:
            self._region = expected
            return await self._send(method, path, query, headers, finds_region=False)
        message = fields.get("Message", "")
        if 300 <= response.status < 400:
            message = f"the bucket is at another address; use the endpoint of its region ({expected})"
        raise SourceError(response.status, fields.get("Code", ""), message)

    async def _wait_or_raise(self, path: str, error: BaseException, failures: int) -> None:
        if isinstance(error, SourceError) and error.code in _CREDENTIAL_CODES:
            advice = "check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and this machine's clock"
            raise SourceUnauthorized(f"{self.url} rejects the credentials ({error}); {advice}") from None
        if isinstance(error, SourceError) and not error.is_transient:
            raise error
        reason = tls.explain(error) or str(error) or "the request timed out"
        if isinstance(error, aiohttp.ClientHttpProxyError):  # its text can include the proxy's password
            reason = f"the proxy responds with status {error.status}"
        # If the source has never responded, its address is more likely wrong than briefly down.
        if self._has_responded and failures < self._attempts:
            delay_s = _RETRY_DELAYS.delay_at(failures - 1)
            log.warning("the request for %r failed (%r); retrying in %g s", path, reason, delay_s)
            await asyncio.sleep(delay_s)
            return
        # An object that the source cannot read must not prevent the import of the others.
        self._failures_in_a_row += 1
        if self._failures_in_a_row < IMPORT_FAILURES_IN_A_ROW_MAX:
            if isinstance(error, SourceError):
                raise error
            if isinstance(error, aiohttp.ClientPayloadError):
                raise SourceError(500, "IncompleteBody", "the response ends early") from None
        if self._has_responded:
            advice = "run the import again when it is back"
        elif tls.is_expiry(error):
            advice = "renew its certificate"
        elif isinstance(error, aiohttp.ClientConnectorCertificateError):
            advice = "pass its CA with --source-ca"
        else:
            advice = "check the URL" if self._proxy is None else f"check the URL and the proxy {self._proxy.host}"
        raise SourceUnavailable(f"cannot read from the source {self.url}: {reason}; {advice}") from None


def _parse_origin(text: str) -> URL:
    advice = "the source must be a URL such as https://minio.example.org:9000"
    try:
        url = URL(text)
    except ValueError:
        raise errors.ConfigError(advice) from None
    if url.user is not None or url.password is not None:  # do not repeat the secret
        raise errors.ConfigError(f"{advice}; put its credentials into AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
    if url.scheme not in ("http", "https") or not url.host or url.path_qs not in ("", "/"):
        raise errors.ConfigError(f"{advice}, without a path; name the buckets after it")
    return url.origin()


async def _read(response: aiohttp.ClientResponse, *, is_data: bool) -> bytes:
    """Return the body. Raises SourceError if that is an error document, unless it can be an object's data."""
    body = await read_body(response, limits.IMPORT_RESPONSE_BYTES_MAX, errors.BadAnswer)
    if not is_data and b"<Error" in body and (fields := _parse_error(body)):
        raise SourceError(response.status, fields.get("Code", ""), fields.get("Message", ""))
    return body


def _parse_error(body: bytes) -> dict[str, str]:
    try:
        document = ElementTree.fromstring(body.lstrip())  # S3 sends spaces to keep a connection alive
    except ElementTree.ParseError:  # a HEAD request, or a proxy's error page
        return {}
    is_error = document.tag.rpartition("}")[2] == "Error"
    return {child.tag.rpartition("}")[2]: child.text or "" for child in document if is_error}
