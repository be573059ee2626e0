"""Responses, whichever server sends them, and errors as RFC 9457 problems.

The problem of a write always has an outcome. If the error does not know it, the status decides, cautiously: what was
refused (4xx) or not accepted (503, 507) was not applied; everything else is unknown.
"""

from __future__ import annotations

import math
from collections.abc import AsyncGenerator, Mapping, Sequence
from email.utils import formatdate
from functools import lru_cache, partial
from types import SimpleNamespace
from typing import Any, Final

import msgspec
from multidict import CIMultiDict

from raftfs.errors import RaftfsError
from raftfs.http import header_names
from raftfs.net.file_parts import LocalPart, SocketPart
from raftfs.net.headers import TRANSFERRING

PROBLEM_TYPE: Final = "application/problem+json"
http_date: Final = lru_cache(1024)(partial(formatdate, usegmt=True))
"""Return the HTTP date for seconds since the epoch."""


def _fields(value: object) -> dict[str, Any]:
    """Return the fields of an object that msgspec cannot encode."""
    if isinstance(value, SimpleNamespace):
        return vars(value)
    raise NotImplementedError(f"{type(value).__name__} cannot be encoded as JSON")


_encode: Final = msgspec.json.Encoder(enc_hook=_fields).encode


class Response:
    """A response. ``body`` is the whole body, or an iterator over its pieces. In the second case, the headers have to
    contain ``Content-Length``, or the body ends with the last piece. Responses to HEAD, and those with the status 304,
    announce the length of the omitted body in the same way.

    The server reads the first piece before it sends anything, so that an error until then is answered as a problem, and
    it always closes ``body``. A piece can be a part of a file or, if the request's peer ``takes_sockets``, bytes that
    arrive on another connection. ``ends``: the connection is closed after the response.
    """

    __slots__ = ("body", "ends", "headers", "status")

    def __init__(
        self, body: bytes | AsyncGenerator[bytes | LocalPart | SocketPart, None] = b"", *, status: int = 200,
        headers: Mapping[str, str] | None = None, content_type: str | None = None,
    ) -> None:  # fmt: skip
        self.status, self.body, self.ends = status, body, False
        self.headers: CIMultiDict[str] = CIMultiDict(headers or ())
        if content_type is not None:
            self.headers["Content-Type"] = content_type


def json_response(value: Any, *, status: int = 200, headers: dict[str, str] | None = None) -> Response:
    """Return a value as JSON that caches must not store. Accepts everything that msgspec encodes, and plain objects."""
    headers = {"Cache-Control": "no-store", **(headers or {})}
    return Response(_encode(value), status=status, headers=headers, content_type="application/json")


def problem_response(
    error: RaftfsError, *, write: bool, status: int | None = None, headers: dict[str, str] | None = None
) -> Response:
    """Return the response for an error. ``status`` overrides the one of the error: a failed If-None-Match is always
    412."""
    status = status or error.status
    problem: dict[str, Any] = {
        "type": f"urn:raftfs:problem:{error.code}",
        "title": error.title,
        "status": status,
        # The detail may quote a header that is not UTF-8.
        "detail": error.detail.encode("utf-8", "backslashreplace").decode(),
        "code": error.code,
    }
    # A response to HEAD has no body, so a header has the code, too.
    all_headers = {header_names.ERROR: error.code, "Cache-Control": "no-store", **(headers or {})}
    if write:
        guess = "not_applied" if status < 500 or status in (503, 507) else "unknown"
        problem["outcome"] = all_headers[header_names.OUTCOME] = error.outcome or guess
    if status == 401:
        all_headers["WWW-Authenticate"] = 'Bearer realm="raftfs"'
    if status in (429, 503):
        all_headers["Retry-After"] = str(max(1, math.ceil(error.retry_after_s or 1)))
        if error.retry_after_s is not None:
            all_headers[header_names.RETRY_AFTER_MS] = str(round(error.retry_after_s * 1000))
    return Response(_encode(problem), status=status, headers=all_headers, content_type=PROBLEM_TYPE)


def health_response(checks: Sequence[tuple[str, bool, str]], *, verbose: bool, transferring: bool = False) -> Response:
    """Return the response of ``/livez`` and ``/readyz``: 200 if every check (name, passed, explanation) has passed,
    otherwise 503 with the failed ones. ``verbose``: show all checks, for people. ``transferring``: see
    ``TRANSFERRING``."""
    ok = all(good for _, good, _ in checks)
    lines = [f"[{'+' if good else '-'}] {name}: {text}" for name, good, text in checks if verbose or not good]
    lines.append("ok" if ok else "not ok")
    headers = {"Cache-Control": "no-store"} if ok else {"Cache-Control": "no-store", "Retry-After": "1"}
    if transferring:
        headers[TRANSFERRING] = "true"
    return Response(
        ("\n".join(lines) + "\n").encode(), status=200 if ok else 503, headers=headers,
        content_type="text/plain; charset=utf-8",
    )  # fmt: skip
