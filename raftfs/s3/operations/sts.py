"""``AssumeRoleWithWebIdentity`` of the AWS Security Token Service (STS), which exchanges a JWT for a temporary S3 key.

The key is a session, and its ID and secret are all that authenticates a request. The session token, which SDKs insist
on, only states the expiry, so that an expired key can be told from an unknown one after the cluster has deleted it.
"""

from __future__ import annotations

import re
import time
from datetime import UTC, datetime
from typing import Final

from raftfs import errors, limits
from raftfs.client import AsyncClient
from raftfs.http import Response
from raftfs.s3.protocol import xml
from raftfs.s3.protocol.errors import S3Error
from raftfs.s3.protocol.request import SESSION_TOKEN, S3Query, S3Request

_ACTION: Final = "AssumeRoleWithWebIdentity"
_NAMESPACE: Final = "https://sts.amazonaws.com/doc/2011-06-15/"
_DURATION_S_DEFAULT: Final = 3600
_SESSION_TOKEN_PREFIX: Final = "raftfsExpires"
_SESSION_TOKEN_PATTERN: Final = re.compile(rf"{_SESSION_TOKEN_PREFIX}([0-9]{{1,15}})")
_UNSUPPORTED_PARAMETERS: Final = ("policy", "policyarns", "providerid")
_ERROR_CODES: Final[tuple[tuple[type[errors.RaftfsError], str, int], ...]] = (
    (errors.JwtExpired, "ExpiredTokenException", 400),
    (errors.SignInFailed, "InvalidIdentityToken", 400),
    (errors.Forbidden, "AccessDenied", 403),
    (errors.ProviderUnavailable, "IDPCommunicationError", 400),
    (errors.TooManyRequests, "Throttling", 400),
    (errors.UpgradeUnfinished, "NotImplemented", 501),
    (errors.NoSuchRoute, "NotImplemented", 501),
    (errors.InvalidRequest, "ValidationError", 400),
    (errors.Unavailable, "ServiceUnavailable", 503),
    (errors.DeadlineExceeded, "ServiceUnavailable", 503),
)
"""Store error → STS error code and HTTP status; the first matching class wins."""


class _StsError(Exception):
    def __init__(self, code: str, message: str, status: int = 400) -> None:
        self.code, self.message, self.status = code, message, status


def is_sts_request(request: S3Request) -> bool:
    """Return True for a request of the STS query protocol, which names its action in the URL or in a form."""
    if request.bucket or request.key or request.method not in ("GET", "POST"):
        return False
    is_form = request.header("Content-Type").lower().startswith("application/x-www-form-urlencoded")
    return "Action" in request.query or (request.method == "POST" and is_form)


async def respond(request: S3Request, store: AsyncClient, request_id: str) -> Response:
    """Handle an STS request. Its errors have other codes and another document than those of S3."""
    try:
        result = await _assume_role(await _read_parameters(request), store)
    except S3Error as error:
        failure = _StsError("ValidationError", error.message)
    except errors.RaftfsError as error:
        known = (each[1:] for each in _ERROR_CODES if isinstance(error, each[0]))
        code, status = next(known, ("InternalFailure", 500))
        failure = _StsError(code, error.detail, status)
    except _StsError as error:
        failure = error
    else:
        content: xml.Value = {f"{_ACTION}Result": result, "ResponseMetadata": {"RequestId": request_id}}
        return _xml_response(f"{_ACTION}Response", content, 200)
    details = {
        "Type": "Sender" if failure.status < 500 else "Receiver", "Code": failure.code, "Message": failure.message,
    }  # fmt: skip
    return _xml_response("ErrorResponse", {"Error": details, "RequestId": request_id}, failure.status)


def has_expired_session_token(request: S3Request) -> bool:
    in_query = (value for name, value in request.query.pairs if name.lower() == SESSION_TOKEN)
    found = _SESSION_TOKEN_PATTERN.fullmatch(next(in_query, request.header(SESSION_TOKEN)))
    return found is not None and int(found[1]) <= time.time() * 1000


async def _read_parameters(request: S3Request) -> S3Query:
    form = b""
    async for piece in request.body:
        if len(form := form + piece) > limits.S3_FORM_BYTES_MAX:
            raise _StsError("ValidationError", f"The request is longer than {limits.S3_FORM_BYTES_MAX} bytes")
    return S3Query(f"{request.query_text}&{form.decode('utf-8', 'surrogateescape')}")


async def _assume_role(parameters: S3Query, store: AsyncClient) -> dict[str, xml.Value]:
    if not (action := parameters.get_text("Action")):
        raise _StsError("MissingAction", "The request has no Action")
    if action != _ACTION:
        raise _StsError("InvalidAction", f"The STS action {action[:100]} is not supported; only {_ACTION} is")
    for name, value in parameters.pairs:
        if value and name.partition(".")[0].lower() in _UNSUPPORTED_PARAMETERS:
            message = f"The parameter {name[:100]} is not supported: the cluster's bindings determine the permissions"
            raise _StsError("ValidationError", message)
    if not (jwt := parameters.get_text("WebIdentityToken").strip()):
        raise _StsError("MissingParameter", "The request has no WebIdentityToken")
    if not (duration_s := parameters.get_int("DurationSeconds", _DURATION_S_DEFAULT, limits.SESSION_S_MAX)):
        raise _StsError("ValidationError", "DurationSeconds must be at least 1")
    key = await store.sign_in_with_jwt(jwt, expires_s=duration_s, s3=True)
    assert key.expires_ms is not None, "every session expires"
    provider, _, subject = (key.person or "").partition(":")
    session = parameters.get_text("RoleSessionName") or key.name
    return {
        "Credentials": {
            "AccessKeyId": key.name,
            "SecretAccessKey": key.secret,
            "SessionToken": f"{_SESSION_TOKEN_PREFIX}{key.expires_ms}",
            "Expiration": datetime.fromtimestamp(key.expires_ms // 1000, UTC),
        },
        "SubjectFromWebIdentityToken": subject,
        "AssumedRoleUser": {
            "AssumedRoleId": f"{key.name}:{session}",
            "Arn": f"arn:aws:sts::000000000000:assumed-role/{provider}/{session}",
        },
        "Provider": provider,
    }


def _xml_response(root: str, content: xml.Value, status: int) -> Response:
    body = xml.render_document(root, content, namespace=_NAMESPACE)
    return Response(body, status=status, headers={"Cache-Control": "no-store"}, content_type="text/xml")
