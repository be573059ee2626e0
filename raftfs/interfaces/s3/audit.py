"""The S3 gateway's part of the audit log: the denials that no node has logged.

Every denial is logged here unless it is marked ``is_from_node``, so a new check in the gateway cannot go unrecorded.
"""

import re
from typing import Final

from raftfs import limits
from raftfs.common import http
from raftfs.common.http.monitoring import audit
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.request import S3Request

_UNVERIFIED_KEY_CODES: Final = ("AccessDenied", "ExpiredToken", "RequestTimeTooSkewed", "SignatureDoesNotMatch")
_UNKNOWN_KEY_CODES: Final = ("AuthorizationHeaderMalformed", "AuthorizationQueryParametersError", "InvalidAccessKeyId")
"""Such a request's key ID is logged only if it is known to be one: the client may have swapped ID and secret."""
_DENIAL_CODES: Final = frozenset({"AccessForbidden", *_UNVERIFIED_KEY_CODES, *_UNKNOWN_KEY_CODES})
_KEY_IN_HEADER: Final = re.compile(r"Credential=([^/,\s]+)/|^AWS ([^:]+):")


def log_denials(raw: http.Request, request: S3Request, keys: AccessKeyCache) -> None:
    """Log the denials among the errors of a finished request."""
    for error in request.reported_errors:
        if error.code not in _DENIAL_CODES or (error.is_from_node and keys.nodes_have_audit_log):
            continue
        is_authenticated = bool(request.client.name)
        if not is_authenticated:
            claimed = _claimed_key(request, error)
            if error.code in _UNVERIFIED_KEY_CODES or keys.has_seen(claimed):
                raw.subject = claimed[: limits.QUOTED_CLAIM_CHARACTERS_MAX]
        path = error.denied_path or f"/{request.bucket}/{request.key}".rstrip("/") or "/"
        audit.log_gateway_denial(
            raw, path, error.status, is_authenticated=is_authenticated, operation=request.operation, reason=error.code
        )


def _claimed_key(request: S3Request, error: S3Error) -> str:
    """Return the ID of the key with which a request claims to be signed, or ""."""
    if "AWSAccessKeyId" in error.fields:
        return error.fields["AWSAccessKeyId"]
    if (found := _KEY_IN_HEADER.search(request.header("Authorization"))) is not None:
        return found[1] or found[2]
    query = request.query
    return query.get_text("X-Amz-Credential").partition("/")[0] or query.get_text("AWSAccessKeyId")
