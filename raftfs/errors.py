"""All errors of raftfs, for the server, the client and the command line.

Each error has a stable ``code`` for scripts, the HTTP ``status`` of its response, and, after a write, the write's
``outcome``. The server sends an error as an RFC 9457 problem, and the client raises the same class again from the
problem's ``code``. Errors also inherit from the matching exception of Python, if there is one, so that ``except
FileNotFoundError`` works. Those that are an OSError have ``errno`` and ``strerror``, and the client sets ``filename``.
"""

import errno
import os
from typing import ClassVar, Literal

Outcome = Literal["applied", "not_applied", "unknown"]


class RaftfsError(Exception):
    """The base class of all errors. ``detail`` describes the problem, names the file or address involved, and says what
    to do about it."""

    code: ClassVar[str] = "internal"
    status: ClassVar[int] = 500
    title: ClassVar[str] = "Internal error"
    _errno: ClassVar[int] = 0  # of each class that is an OSError; never EIO, which a node takes for a failed disk
    way_out = ""
    """A hint that names the Python argument or call that avoids the error. The client library adds it, because the
    server's messages are the same for all clients."""

    def __init_subclass__(cls, *, code: str | None = None, status: int | None = None) -> None:
        super().__init_subclass__()
        cls.status = status or cls.status
        if code is not None:
            cls.code = code
            BY_CODE[code] = cls

    def __init__(self, detail: str = "", *, outcome: Outcome | None = None, retry_after_s: float | None = None) -> None:
        super().__init__(detail or self.title)
        self.detail = detail or self.title
        self.outcome: Outcome | None = outcome
        self.retry_after_s = retry_after_s
        _set_errno(self, self._errno)

    def __str__(self) -> str:
        return f"{self.detail}; {self.way_out}" if self.way_out else self.detail

    def __reduce__(self) -> tuple[object, ...]:
        # OSError.__reduce__ drops keyword arguments, but errors must pass through process pools intact.
        arguments = (type(self), self.detail, self.outcome, self.retry_after_s, self.way_out)
        if isinstance(self, OSError):
            return (_rebuild, arguments, {"filename": self.filename, "filename2": self.filename2})
        return (_rebuild, arguments)


def _set_errno(error: Exception, number: int) -> None:
    if isinstance(error, OSError):
        error.errno = number
        error.strerror = os.strerror(number)


def set_filenames(error: Exception, filename: str | None, filename2: str | None = None) -> None:
    """Name the paths that an OSError concerns. ``filename2`` is the target of a rename or copy."""
    if isinstance(error, OSError):
        error.filename = filename
        error.filename2 = filename2


def _rebuild(
    cls: type[RaftfsError], detail: str, outcome: Outcome | None, retry_after_s: float | None, way_out: str = ""
) -> RaftfsError:
    error = cls(detail, outcome=outcome, retry_after_s=retry_after_s)
    error.way_out = way_out
    return error


BY_CODE: dict[str, type[RaftfsError]] = {RaftfsError.code: RaftfsError}
"""Maps each stable problem ``code`` to its error class. Subclasses register themselves."""


class InvalidRequest(RaftfsError, ValueError, code="invalid_request", status=400):
    title = "The request is malformed"


class InvalidPath(InvalidRequest, code="invalid_path"):
    title = "The path is invalid"


class TlsRequired(InvalidRequest, code="tls_required"):
    title = "This port requires TLS: the URL must begin with https://"


class IncompleteBody(InvalidRequest, code="incomplete_body"):
    title = "The request body is shorter than its declared length"


class DigestMismatch(InvalidRequest, code="digest_mismatch"):
    """With the tus upload protocol, the status is 460."""

    title = "The request body does not match the digest that was sent with it"


class ObjectLockNotEnabled(InvalidRequest, code="object_lock_not_enabled"):
    """A retention or a legal hold was requested outside the directories in which object lock is enabled."""

    title = "Object lock is not enabled for this path"


class Unauthorized(RaftfsError, PermissionError, code="unauthorized", status=401):
    """The request has no access token or client certificate, or one that is unknown, revoked or expired."""

    is_session_ended = False
    """The client's stored session has expired or was revoked. ``detail`` then says how to sign in again."""
    title = "Authentication is required"
    _errno = errno.EACCES


class SignInFailed(Unauthorized, code="sign_in_failed"):
    """The identity provider rejected the authorization code, the device code or the cluster's client credentials."""

    title = "The sign-in failed"


class InvalidJwt(SignInFailed, code="invalid_jwt"):
    """``detail`` says which check failed: format, issuer, algorithm, signature, audience, validity period or nonce."""

    title = "The JWT is invalid"


class JwtExpired(InvalidJwt, code="jwt_expired"):
    title = "The JWT has expired"


class AuthorizationPending(RaftfsError, code="authorization_pending", status=400):
    """Poll again after the interval of the device flow. `Retry-After`, if present, must be added to that interval."""

    title = "The sign-in has not been approved yet"


class Forbidden(RaftfsError, PermissionError, code="forbidden", status=403):
    """The client lacks the required permission, or the request came from a web page of another origin."""

    title = "Permission denied"
    _errno = errno.EACCES


class NoBinding(Forbidden, code="no_binding"):
    """The identity provider confirmed who the caller is, but no binding gives the caller any permission."""

    title = "No binding matches"


class ObjectLocked(RaftfsError, PermissionError, code="object_locked", status=403):
    """The request would destroy a version that has a retention or a legal hold, weaken its retention, or move or delete
    a directory with object lock as a whole."""

    title = "Object lock forbids this change"
    _errno = errno.EPERM


class NotFound(RaftfsError, FileNotFoundError, code="not_found", status=404):
    title = "No such file or directory"
    _errno = errno.ENOENT


class NoSuchRoute(RaftfsError, code="no_such_route", status=404):
    title = "The API has no such route"


class MethodNotAllowed(RaftfsError, code="method_not_allowed", status=405):
    """The `Allow` header lists the methods that the route supports."""

    title = "This route does not support the HTTP method"


class UploadNotFound(NotFound, code="upload_not_found"):
    title = "There is no such upload"


class BucketNotFound(NotFound, code="bucket_not_found"):
    title = "The key's bucket does not exist"


class SnapshotNotFound(NotFound, code="snapshot_not_found"):
    title = "There is no such snapshot"


class AlreadyExists(RaftfsError, FileExistsError, code="already_exists", status=409):
    """If the request has `If-None-Match: *`, the status is 412."""

    title = "The path already exists"
    _errno = errno.EEXIST


class NotADirectory(RaftfsError, NotADirectoryError, code="not_a_directory", status=409):
    title = "A component of the path is a file"
    _errno = errno.ENOTDIR


class IsADirectory(RaftfsError, IsADirectoryError, code="is_a_directory", status=409):
    title = "The path is a directory"
    _errno = errno.EISDIR


class DirectoryNotEmpty(RaftfsError, OSError, code="directory_not_empty", status=409):
    title = "The directory is not empty"
    _errno = errno.ENOTEMPTY


class Conflict(RaftfsError, code="conflict", status=409):
    title = "The request conflicts with the current state"


class LeaseHeld(Conflict, code="lease_held"):
    title = "Another client holds this lease"


class Diverged(Conflict, code="diverged"):
    """A bookmark (a saved position in the history) is not part of this cluster's history: the cluster was recovered or
    restored to an earlier state, or it is a different cluster."""

    title = "The cluster's history has diverged from the bookmark"

    @classmethod
    def at(cls, remembered: int, present: int) -> Diverged:
        """Return the error for a bookmark of revision ``remembered`` in a store that is at revision ``present``."""
        return cls(
            f"the bookmarked revision {remembered} is not part of the history of this cluster, which is at revision "
            f"{present}: the cluster was recovered or restored to an earlier state, or it is a different cluster"
        )


class UpgradeUnfinished(RaftfsError, code="upgrade_unfinished", status=409):
    """Some members run an older release that does not support this request."""

    title = "The cluster's upgrade is not finished"


class PreconditionFailed(RaftfsError, code="precondition_failed", status=412):
    title = "A precondition failed"


class LeaseLost(PreconditionFailed, code="lease_lost"):
    """The lease named in the request has expired, was released, or belongs to another client."""

    title = "The lease is no longer held"


class Pruned(RaftfsError, code="pruned", status=410):
    """The request needs history that the cluster no longer retains."""

    title = "This part of the history was pruned"


class TooLarge(RaftfsError, code="too_large", status=413):
    title = "The request exceeds a limit"


class QuotaExceeded(TooLarge, OSError, code="quota_exceeded"):
    """The number of files or bytes under a directory would exceed its quota."""

    title = "A directory quota would be exceeded"
    _errno = errno.EDQUOT


class NoThumbnail(RaftfsError, code="no_thumbnail", status=415):
    """The file is not an image, is corrupt or is too large, or Pillow is not installed on the node."""

    title = "No thumbnail is available for this file"


class HeadersTooLarge(TooLarge, code="headers_too_large", status=431):
    title = "The request line or a header is too large"


class RangeNotSatisfiable(RaftfsError, ValueError, code="range_not_satisfiable", status=416):
    """``size`` is the size of the file, or None if it is unknown."""

    size: int | None = None
    title = "The requested range is outside the file"


class KeyReused(RaftfsError, code="idempotency_key_reused", status=422):
    title = "The idempotency key was used for a different request"


class BadAnswer(RaftfsError, code="bad_answer", status=502):
    """Raised by the client when a response is not a valid raftfs response: the URL is wrong, a proxy responded instead,
    or the server is faulty."""

    title = "The server's response is invalid"


class ProviderUnavailable(RaftfsError, code="provider_unavailable", status=502):
    """The node cannot reach the identity provider, or got an invalid response. Existing sessions keep working."""

    title = "The identity provider is unavailable"


class Unavailable(RaftfsError, ConnectionError, code="unavailable", status=503):
    unreachable_endpoint: str | None = None
    """The URL that the client could not connect to, if that is the cause."""
    title = "The cluster is temporarily unavailable"
    _errno = errno.ECONNABORTED


class NotTrusted(Unavailable, code="not_trusted"):
    """The client rejected the server's certificate, or the TLS handshake failed for another reason. The request was not
    sent."""

    title = "A trusted TLS connection could not be established"
    is_expired = False
    """True if the cause is an expired certificate."""


class NotLeader(Unavailable, code="not_leader"):
    """Returned only for requests that another server has already forwarded. A node forwards all other requests to the
    leader."""

    title = "This node is not the leader"


class Overloaded(Unavailable, code="overloaded"):
    title = "The server is overloaded"


class TooManyRequests(Unavailable, code="too_many_requests", status=429):
    """Rate limits apply per access token and per IP address. `Retry-After` says when to retry."""

    title = "The request rate limit was exceeded"


class ChunkUnavailable(Unavailable, code="chunk_unavailable"):
    title = "No reachable node has an intact replica of this part of the file"


class DeadlineExceeded(RaftfsError, TimeoutError, code="deadline_exceeded", status=504):
    title = "The request timed out"
    _errno = errno.ETIMEDOUT


class UnknownOutcome(RaftfsError, code="unknown_outcome", status=504):
    """The client retries such a write automatically only if it has an idempotency key."""

    title = "The write may or may not have been applied"

    def __init__(
        self, detail: str = "", *, outcome: Outcome | None = "unknown", retry_after_s: float | None = None
    ) -> None:
        super().__init__(detail, outcome=outcome, retry_after_s=retry_after_s)


class StorageFull(RaftfsError, OSError, code="storage_full", status=507):
    title = "The disk is full"
    _errno = errno.ENOSPC


class CorruptData(RaftfsError, code="corrupt_data"):
    """``detail`` names the corrupt file and the offset. The node refuses to start, or to serve the affected data."""

    title = "Data on disk is corrupt"


class ConfigError(RaftfsError, ValueError, code="config_error"):
    title = "The configuration is invalid"


class DataTooNew(RaftfsError, code="data_too_new"):
    title = "The data was written by a newer release of raftfs"


class DataTooOld(RaftfsError, code="data_too_old"):
    title = "The data format is too old for this release of raftfs"


# Facts that a server reports only in its message. All other code branches on types and fields, because wording can
# change. This wording cannot: released servers and data formats use it. tests/client/test_error_wording.py pins it.


def _split_item_index(message: str, section: str) -> tuple[int | None, str]:
    """Split ``do[3]: reason`` into 3 and the reason. Return None and the whole message if it has no such prefix."""
    prefix, separator, reason = message.partition("]: ")
    name, _, index = prefix.partition("[")
    if separator and name == section and index.isdecimal():
        return int(index), reason
    return None, message


def failed_condition(error: RaftfsError) -> int | None:
    """Return the index of the condition that made a transaction fail, or None if it failed for another reason."""
    index, _ = _split_item_index(error.detail, "if")
    return index


def failed_operation(error: RaftfsError) -> int | None:
    """Return the index of the operation that made a transaction fail, or None if it failed for another reason."""
    index, _ = _split_item_index(error.detail, "do")
    return index


def renumber_failed_item(error: RaftfsError, index: int) -> None:
    """Change the index of the failed condition or operation, for a caller who has numbered them differently."""
    section = "do" if failed_condition(error) is None else "if"
    _, reason = _split_item_index(error.detail, section)
    error.detail = f"{section}[{index}]: {reason}"


def without_operation_index(message: str) -> str:
    """Remove the index of the failed operation from a transaction's error, for a user who never saw the transaction."""
    _, reason = _split_item_index(message, "do")
    return reason


def is_directory_missing(error: RaftfsError) -> bool:
    """Return True if a request failed because a directory that it needs, such as a new file's parent, is missing."""
    return "there is no directory" in error.detail
