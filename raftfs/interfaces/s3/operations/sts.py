"""The AWS Security Token Service (STS), which issues temporary S3 keys.

``AssumeRoleWithWebIdentity`` exchanges a JWT for a session. ``AssumeRole`` returns a key that depends on the key that
signed the request.

A temporary key's ID and secret are all that authenticates a request. The session token, which SDKs insist on, only
states the expiry, so that an expired key can be told from an unknown one after the cluster has deleted it.
"""

import re
import time
from collections.abc import Awaitable, Callable, Sequence
from datetime import UTC, datetime
from typing import Final, TypeAlias

from raftfs import errors, limits
from raftfs.client import AsyncClient
from raftfs.common.http import Response
from raftfs.common.thread_pool import to_thread
from raftfs.interfaces.s3.protocol import xml
from raftfs.interfaces.s3.protocol.errors import S3Error, to_s3_error
from raftfs.interfaces.s3.protocol.request import SESSION_TOKEN, S3Query, S3Request
from raftfs.models import Grant
from raftfs.models.bucket_policy import MalformedPolicy, UnsupportedPolicy
from raftfs.models.iam_policy import translate_policy

Authenticate: TypeAlias = Callable[[bytes], Awaitable[AsyncClient]]
"""Verifies the signature of the request with this body, and returns a client with the signer's token."""

_ASSUME_ROLE: Final = "AssumeRole"
_WITH_WEB_IDENTITY: Final = "AssumeRoleWithWebIdentity"
_NAMESPACE: Final = "https://sts.amazonaws.com/doc/2011-06-15/"
_DURATION_S_DEFAULT: Final = 3600
_SESSION_TOKEN_PREFIX: Final = "raftfsExpires"
_SESSION_TOKEN_PATTERN: Final = re.compile(rf"{_SESSION_TOKEN_PREFIX}([0-9]{{1,15}})")
_ERROR_CODES: Final[tuple[tuple[type[errors.RaftfsError], str, int], ...]] = (
    (errors.JwtExpired, "ExpiredTokenException", 400),
    (errors.SignInFailed, "InvalidIdentityToken", 400),
    (errors.Forbidden, "AccessDenied", 403),
    (errors.Unauthorized, "InvalidClientTokenId", 403),
    (errors.ProviderUnavailable, "IDPCommunicationError", 400),
    (errors.TooManyRequests, "Throttling", 400),
    (errors.UpgradeUnfinished, "NotImplemented", 501),
    (errors.NoSuchRoute, "NotImplemented", 501),
    (errors.InvalidRequest, "ValidationError", 400),
    (errors.Unavailable, "ServiceUnavailable", 503),
    (errors.DeadlineExceeded, "ServiceUnavailable", 503),
)
"""Store error → STS error code and HTTP status; the first matching class wins."""
_SIGNATURE_ERROR_CODES: Final = {
    "AccessDenied": "AccessDenied",
    "AuthorizationHeaderMalformed": "IncompleteSignature",
    "InvalidAccessKeyId": "InvalidClientTokenId",
    "RequestTimeTooSkewed": "RequestExpired",
    "SignatureDoesNotMatch": "SignatureDoesNotMatch",
}
"""S3 error code → STS error code."""


class _StsError(Exception):
    def __init__(self, code: str, message: str, status: int = 400) -> None:
        self.code, self.message, self.status = code, message, status


def is_sts_request(request: S3Request) -> bool:
    """Return True for a request of the STS query protocol, which names its action in the URL or in a form."""
    if request.bucket or request.key or request.method not in ("GET", "POST"):
        return False
    is_form = request.header("Content-Type").lower().startswith("application/x-www-form-urlencoded")
    return "Action" in request.query or (request.method == "POST" and is_form)


async def respond(request: S3Request, store: AsyncClient, authenticate: Authenticate, request_id: str) -> Response:
    """Handle an STS request. Its errors have other codes and another document than those of S3."""
    try:
        action, result = await _dispatch(request, store, authenticate)
    except S3Error as error:
        request.reported_errors.append(error)
        if error.code in _SIGNATURE_ERROR_CODES:
            failure = _StsError(_SIGNATURE_ERROR_CODES[error.code], error.message, error.status)
        else:
            failure = _StsError("ValidationError", error.message)
    except errors.RaftfsError as error:
        request.reported_errors.append(to_s3_error(error))
        known = (each[1:] for each in _ERROR_CODES if isinstance(error, each[0]))
        code, status = next(known, ("InternalFailure", 500))
        failure = _StsError(code, error.detail, status)
    except _StsError as error:
        failure = error
    else:
        content: xml.Value = {f"{action}Result": result, "ResponseMetadata": {"RequestId": request_id}}
        return _xml_response(f"{action}Response", content, 200)
    details = {
        "Type": "Sender" if failure.status < 500 else "Receiver",
        "Code": failure.code,
        "Message": failure.message,
    }
    return _xml_response("ErrorResponse", {"Error": details, "RequestId": request_id}, failure.status)


def has_expired_session_token(request: S3Request) -> bool:
    in_query = (value for name, value in request.query.pairs if name.lower() == SESSION_TOKEN)
    found = _SESSION_TOKEN_PATTERN.fullmatch(next(in_query, request.header(SESSION_TOKEN)))
    return found is not None and int(found[1]) <= time.time() * 1000


async def _dispatch(request: S3Request, store: AsyncClient, authenticate: Authenticate) -> tuple[str, xml.Value]:
    """Return the request's action and its result."""
    form = await _read_form(request)
    parameters = S3Query(f"{request.query_text}&{form.decode('utf-8', 'surrogateescape')}")
    action = parameters.get_text("Action")
    if action in (_ASSUME_ROLE, _WITH_WEB_IDENTITY):
        request.operation = action
    if action == _ASSUME_ROLE:
        return action, await _assume_role(parameters, await authenticate(form))
    if action == _WITH_WEB_IDENTITY:
        return action, await _assume_role_with_web_identity(parameters, store)
    if not action:
        raise _StsError("MissingAction", "The request has no Action")
    raise _StsError(
        "InvalidAction",
        f"The STS action {action[:100]} is not supported; only {_ASSUME_ROLE} and {_WITH_WEB_IDENTITY} are",
    )


async def _read_form(request: S3Request) -> bytes:
    form = b""
    async for piece in request.body:
        if len(form := form + piece) > limits.S3_FORM_BYTES_MAX:
            raise _StsError("ValidationError", f"The request is longer than {limits.S3_FORM_BYTES_MAX} bytes")
    return form


async def _assume_role(parameters: S3Query, store: AsyncClient) -> xml.Value:
    """``store`` has the token of the request's key. As in MinIO, there are no roles, so RoleArn is ignored."""
    _reject_parameters(parameters, ("policyarns",), "pass the document as Policy")
    _reject_parameters(parameters, ("serialnumber", "tokencode"), "there is no multi-factor authentication")
    duration_s = _parse_duration_s(parameters, limits.TEMPORARY_KEY_S_MAX)
    key = await store.auth.create_temporary_key(duration_s, await _session_grants(parameters, store))
    return {
        "Credentials": _credentials(key.name, key.secret, key.expires_ms),
        "AssumedRoleUser": _assumed_role_user(parameters, key.name, "raftfs"),
    }


async def _session_grants(parameters: S3Query, store: AsyncClient) -> list[Grant] | None:
    """Return the grants of the session policy, or None if there is none."""
    names = [name for name, _ in parameters.pairs if name.lower() == "policy"]
    if not names:
        return None
    if names != ["Policy"]:  # ignoring one would issue a key with more permissions than were requested
        raise _StsError("ValidationError", "A session policy must be given once, as the parameter Policy")
    try:
        translation = await to_thread(translate_policy, parameters.get_text("Policy"))
        if not translation.names_user:
            return translation.grants
        parent = await store.auth.whoami()
        if parent.name is None:
            raise UnsupportedPolicy("the policy names the user, but this key has no name")
        return translation.grants_for(parent.name)
    except (MalformedPolicy, UnsupportedPolicy) as error:
        raise _StsError("MalformedPolicyDocument", str(error)) from None


async def _assume_role_with_web_identity(parameters: S3Query, store: AsyncClient) -> xml.Value:
    unsupported = ("policy", "policyarns", "providerid")
    _reject_parameters(parameters, unsupported, "the cluster's bindings determine the permissions")
    if not (jwt := parameters.get_text("WebIdentityToken").strip()):
        raise _StsError("MissingParameter", "The request has no WebIdentityToken")
    key = await store.auth.login_with_jwt(jwt, expires_s=_parse_duration_s(parameters, limits.SESSION_S_MAX), s3=True)
    assert key.expires_ms is not None, "every session expires"
    provider, _, subject = (key.person or "").partition(":")
    return {
        "Credentials": _credentials(key.name, key.secret, key.expires_ms),
        "SubjectFromWebIdentityToken": subject,
        "AssumedRoleUser": _assumed_role_user(parameters, key.name, provider),
        "Provider": provider,
    }


def _reject_parameters(parameters: S3Query, unsupported: Sequence[str], reason: str) -> None:
    for name, value in parameters.pairs:
        if value and name.partition(".")[0].lower() in unsupported:
            raise _StsError("ValidationError", f"The parameter {name[:100]} is not supported: {reason}")


def _parse_duration_s(parameters: S3Query, longest_s: int) -> int:
    duration_s = parameters.get_int("DurationSeconds", _DURATION_S_DEFAULT, longest_s)
    if not duration_s:
        raise _StsError("ValidationError", "DurationSeconds must be at least 1")
    return duration_s


def _credentials(name: str, secret: str, expires_ms: int) -> xml.Value:
    return {
        "AccessKeyId": name,
        "SecretAccessKey": secret,
        "SessionToken": f"{_SESSION_TOKEN_PREFIX}{expires_ms}",
        "Expiration": datetime.fromtimestamp(expires_ms // 1000, UTC),
    }


def _assumed_role_user(parameters: S3Query, key_name: str, role: str) -> xml.Value:
    session = parameters.get_text("RoleSessionName") or key_name
    return {
        "AssumedRoleId": f"{key_name}:{session}",
        "Arn": f"arn:aws:sts::000000000000:assumed-role/{role}/{session}",
    }


def _xml_response(root: str, content: xml.Value, status: int) -> Response:
    body = xml.render_document(root, content, namespace=_NAMESPACE)
    return Response(body, status=status, headers={"Cache-Control": "no-store"}, content_type="text/xml")
