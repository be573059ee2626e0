"""All errors of raftfs, for the server, the client and the command line.

Each error has a stable ``code`` for scripts, the HTTP ``status`` of its answer, and, after a write, the write's
``outcome``. The server sends an error as an RFC 9457 problem, and the client raises the same class again from the
problem's ``code``. Errors also inherit from the matching exception of Python, if there is one, so that ``except
FileNotFoundError`` works.
"""

from __future__ import annotations

from typing import ClassVar, Literal

Outcome = Literal["applied", "not_applied", "unknown"]


class RaftfsError(Exception):
    """The base of all errors. ``detail`` says what was wrong, with which file or address, and what to do about it."""

    code: ClassVar[str] = "internal"
    status: ClassVar[int] = 500
    title: ClassVar[str] = "Internal error"
    way_out = ""
    """The argument or the call that helps a Python program. The library adds it, as servers write for all clients."""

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

    def __str__(self) -> str:
        return f"{self.detail}; {self.way_out}" if self.way_out else self.detail

    def __reduce__(self) -> tuple[object, ...]:
        # OSError's own __reduce__ drops keyword arguments; errors must cross process pools whole.
        return (_rebuild, (type(self), self.detail, self.outcome, self.retry_after_s, self.way_out))


def _rebuild(
    cls: type[RaftfsError], detail: str, outcome: Outcome | None, retry_after_s: float | None, way_out: str = ""
) -> RaftfsError:
    error = cls(detail, outcome=outcome, retry_after_s=retry_after_s)
    error.way_out = way_out
    return error


BY_CODE: dict[str, type[RaftfsError]] = {RaftfsError.code: RaftfsError}
"""Each stable problem ``code`` with its class. The classes below add themselves."""


class InvalidRequest(RaftfsError, ValueError, code="invalid_request", status=400):
    title = "The request is malformed"


class InvalidPath(InvalidRequest, code="invalid_path"):
    title = "The path is not allowed"


class TlsRequired(InvalidRequest, code="tls_required"):
    title = "This port speaks TLS: the URL must begin with https://"


class IncompleteBody(InvalidRequest, code="incomplete_body"):
    title = "The body ended before its announced length"


class DigestMismatch(InvalidRequest, code="digest_mismatch"):
    """For the upload protocol tus, the status is 460."""

    title = "The body does not match the digest that was sent with it"


class Unauthorized(RaftfsError, PermissionError, code="unauthorized", status=401):
    """The request has no token or client certificate, or one that is unknown, revoked or expired."""

    title = "Authentication is needed"


class Forbidden(RaftfsError, PermissionError, code="forbidden", status=403):
    """The client does not have this right here, or a web page of another site sent the request."""

    title = "Not allowed"


class NotFound(RaftfsError, FileNotFoundError, code="not_found", status=404):
    title = "Nothing is at this path"


class NoSuchRoute(RaftfsError, code="no_such_route", status=404):
    title = "The API has no such route"


class MethodNotAllowed(RaftfsError, code="method_not_allowed", status=405):
    """The header `Allow` lists the methods of this route."""

    title = "The method is not answered here"


class UploadNotFound(NotFound, code="upload_not_found"):
    title = "There is no such upload"


class SnapshotNotFound(NotFound, code="snapshot_not_found"):
    title = "There is no such snapshot"


class AlreadyExists(RaftfsError, FileExistsError, code="already_exists", status=409):
    """After `If-None-Match: *` the status is 412."""

    title = "Something is at this path already"


class NotADirectory(RaftfsError, NotADirectoryError, code="not_a_directory", status=409):
    title = "A component of the path is a file"


class IsADirectory(RaftfsError, IsADirectoryError, code="is_a_directory", status=409):
    title = "The path is a directory"


class DirectoryNotEmpty(RaftfsError, OSError, code="directory_not_empty", status=409):
    title = "The directory is not empty"


class Conflict(RaftfsError, code="conflict", status=409):
    title = "The change conflicts with the present state"


class LeaseHeld(Conflict, code="lease_held"):
    title = "Another client has this lease"


class Diverged(Conflict, code="diverged"):
    """A bookmark is not part of this store's history: the store was recovered or restored to an earlier state, or it is
    a different store."""

    title = "The store's history differs from the remembered one"

    @classmethod
    def at(cls, remembered: int, present: int) -> Diverged:
        """Return the error for a bookmark of revision ``remembered`` in a store that is at revision ``present``."""
        return cls(
            f"the remembered revision {remembered} is not part of the history of this store, which is at revision "
            f"{present}: it was recovered or restored to an earlier state, or it is a different store"
        )


class UpgradeUnfinished(RaftfsError, code="upgrade_unfinished", status=409):
    """Some members run an older release that does not support this request."""

    title = "The cluster's upgrade is not finished"


class PreconditionFailed(RaftfsError, code="precondition_failed", status=412):
    title = "A precondition does not hold"


class LeaseLost(PreconditionFailed, code="lease_lost"):
    """The lease named in the request has expired, was released, or belongs to another client."""

    title = "The lease is over"


class Pruned(RaftfsError, code="pruned", status=410):
    """The request needs history that the cluster no longer keeps."""

    title = "This part of the history was pruned"


class TooLarge(RaftfsError, code="too_large", status=413):
    title = "The request is over a limit"


class QuotaExceeded(TooLarge, OSError, code="quota_exceeded"):
    """The files or bytes below a directory would exceed its quota."""

    title = "The change is over a directory's quota"


class NoThumbnail(RaftfsError, code="no_thumbnail", status=415):
    """The file is no picture, or it is damaged or too large; or the node has no Pillow."""

    title = "There is no thumbnail of this file"


class HeadersTooLarge(TooLarge, code="headers_too_large", status=431):
    title = "The request line or a header is over a limit"


class RangeNotSatisfiable(RaftfsError, ValueError, code="range_not_satisfiable", status=416):
    """``size`` is the size of the file, None if it is not known."""

    size: int | None = None
    title = "The range lies outside the file"


class KeyReused(RaftfsError, code="idempotency_key_reused", status=422):
    title = "The idempotency key was used for a different request"


class BadAnswer(RaftfsError, code="bad_answer", status=502):
    """Raised by the client: the answer is not one of raftfs. The URL is wrong, a proxy answered, or the server is
    broken."""

    title = "The server's answer cannot be understood"


class Unavailable(RaftfsError, ConnectionError, code="unavailable", status=503):
    title = "The cluster cannot serve this now"


class NotTrusted(Unavailable, code="not_trusted"):
    """The client could not make a TLS connection that both it and the server trust. Nothing was sent."""

    title = "There is no TLS connection that can be trusted"


class NotLeader(Unavailable, code="not_leader"):
    """Sent only for requests that another server forwarded. All others are forwarded to the leader."""

    title = "This node is not the leader"


class Overloaded(Unavailable, code="overloaded"):
    title = "Too much is waiting already"


class TooManyRequests(Unavailable, code="too_many_requests", status=429):
    """The limit of this token or of this IP address. `Retry-After` says when to repeat the request."""

    title = "More requests than this caller may send"


class ChunkUnavailable(Unavailable, code="chunk_unavailable"):
    title = "No reachable node holds an undamaged copy of this part of the file"


class DeadlineExceeded(RaftfsError, TimeoutError, code="deadline_exceeded", status=504):
    title = "The deadline passed"


class UnknownOutcome(RaftfsError, code="unknown_outcome", status=504):
    """The write may or may not have been applied. It is only repeated automatically if it has an idempotency key."""

    title = "Whether the write was applied is not known"

    def __init__(
        self, detail: str = "", *, outcome: Outcome | None = "unknown", retry_after_s: float | None = None
    ) -> None:
        super().__init__(detail, outcome=outcome, retry_after_s=retry_after_s)


class StorageFull(RaftfsError, OSError, code="storage_full", status=507):
    title = "The disk is full"


class CorruptData(RaftfsError, code="corrupt_data"):
    """Data on this machine's disk are damaged; ``detail`` names the file and the offset. The node refuses to start or
    to serve them."""

    title = "Data on disk is damaged"


class ConfigError(RaftfsError, ValueError, code="config_error"):
    title = "The configuration is wrong"


class DataTooNew(RaftfsError, code="data_too_new"):
    title = "The data was written by a newer raftfs"


class DataTooOld(RaftfsError, code="data_too_old"):
    title = "The data was written by a raftfs that is too old for this one"
