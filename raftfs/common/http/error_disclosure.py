"""Limits what an error reveals to the visitor of a share.

An error's detail is written for a caller who knows the full path, or for an operator. A visitor gets a fixed text for
the error's class instead, so that no message, present or future, can reveal anything. The code, status and outcome stay
the same.
"""

from enum import Enum
from typing import Final

from raftfs import errors


class Disclosure(Enum):
    """Which errors keep their detail in the response to a request."""

    ALL = "the caller has credentials, or needs none"
    REQUEST_ERRORS = "the caller reads a public path: server errors may name the node's files, or other servers"
    NONE = "the caller visits a share link, and must not learn the shared path"


LINK_NOT_FOUND_DETAIL: Final = "this link is invalid or has expired, or the file is no longer available"

_VISITOR_DETAILS: Final = (
    (errors.NotFound, LINK_NOT_FOUND_DETAIL),
    (errors.PreconditionFailed, "the file has changed, so it fails the request's condition: download it again"),
    (errors.InvalidRequest, "a header or query parameter is malformed: check Range and the If-* headers"),
    (errors.TooLarge, "the directory has too many files for one ZIP download: download fewer files at a time"),
    (errors.CorruptData, "the file is corrupt on the server: tell the person who shared it"),
    (errors.ChunkUnavailable, "the file's content is temporarily unavailable: try again later"),
    (errors.Overloaded, "the server is busy: try again later"),
    (errors.TooManyRequests, "too many requests: try again later"),
    (errors.Unavailable, "the server is temporarily unavailable: try again later"),
    (errors.DeadlineExceeded, "the request timed out: try again later"),
)
"""The first matching class wins."""
_OTHER_DETAIL: Final = "the request failed: try again, or tell the person who shared the file"


def redact_error(error: errors.RaftfsError, disclosure: Disclosure) -> errors.RaftfsError:
    """Return the error as the caller may see it."""
    if disclosure is Disclosure.ALL:
        return error
    if disclosure is Disclosure.REQUEST_ERRORS and error.status < 500:
        return error
    detail = next((text for kind, text in _VISITOR_DETAILS if isinstance(error, kind)), _OTHER_DETAIL)
    return errors.BY_CODE[error.code](detail, outcome=error.outcome, retry_after_s=error.retry_after_s)
