"""HTTP responses, and errors as RFC 9457 problems.

The problem for a write always states an outcome. If the error has none, the outcome is inferred conservatively from the
status: 4xx, 503 and 507 mean not applied, and anything else means unknown.
"""

import math
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from email.utils import formatdate
from functools import lru_cache, partial
from typing import Any, Final

import msgspec
from multidict import CIMultiDict
from pydantic import BaseModel

from raftfs.common.http import header_names
from raftfs.common.net.client_pace import ClientPace
from raftfs.common.net.file_parts import LocalPart, SocketPart
from raftfs.common.protocol.headers import TRANSFERRING
from raftfs.errors import RaftfsError

PROBLEM_CONTENT_TYPE: Final = "application/problem+json"
http_date: Final = lru_cache(1024)(partial(formatdate, usegmt=True))
"""Format seconds since the epoch as an HTTP date."""


def _dump_model(value: object) -> dict[str, Any]:
    if isinstance(value, BaseModel):
        return value.model_dump(by_alias=True)
    raise NotImplementedError(f"{type(value).__name__} cannot be encoded as JSON")


_encode_json: Final = msgspec.json.Encoder(enc_hook=_dump_model).encode


class Response:
    """An HTTP response. ``body`` is bytes or an iterator of pieces; an iterator without a ``Content-Length`` header is
    sent chunked. For HEAD and status 304, that header states the length of the omitted body.

    The server reads the first piece before it sends anything, so an early error still becomes a problem response, and
    it always closes ``body``. A piece may be part of a file or, if the peer ``supports_zero_copy``, of another socket.
    """

    __slots__ = ("body", "closes_connection", "headers", "on_sending", "status")

    def __init__(
        self,
        body: bytes | AsyncGenerator[bytes | LocalPart | SocketPart] = b"",
        *,
        status: int = 200,
        headers: Mapping[str, str] | None = None,
        content_type: str | None = None,
    ) -> None:
        self.status, self.body, self.closes_connection = status, body, False
        self.headers: CIMultiDict[str] = CIMultiDict(headers or ())
        self.on_sending: Callable[[ClientPace], None] | None = None
        """Called with the client's pace when a streaming body starts."""
        if content_type is not None:
            self.headers["Content-Type"] = content_type


class EndlessResponse(Response):
    """A gateway's response whose body never ends. A server that stops cancels it instead of waiting."""

    __slots__ = ()


def json_response(value: Any, *, status: int = 200, headers: dict[str, str] | None = None) -> Response:
    """Return a JSON response that caches must not store. Accepts pydantic models and whatever msgspec encodes."""
    headers = {"Cache-Control": "no-store", **(headers or {})}
    return Response(_encode_json(value), status=status, headers=headers, content_type="application/json")


def problem_response(
    error: RaftfsError, *, write: bool, status: int | None = None, headers: dict[str, str] | None = None
) -> Response:
    """Return an error as an RFC 9457 problem. ``status`` overrides the error's own, such as 412 for If-None-Match."""
    status = status or error.status
    problem: dict[str, Any] = {
        "type": f"urn:raftfs:problem:{error.code}",
        "title": error.title,
        "status": status,
        # The detail may quote a header that is not UTF-8.
        "detail": error.detail.encode("utf-8", "backslashreplace").decode(),
        "code": error.code,
    }
    # Repeat the code in a header, because a response to HEAD has no body.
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
    return Response(_encode_json(problem), status=status, headers=all_headers, content_type=PROBLEM_CONTENT_TYPE)


def health_response(checks: Sequence[tuple[str, bool, str]], *, verbose: bool, transferring: bool = False) -> Response:
    """Return the response for ``/livez`` or ``/readyz``: 200 if all checks (name, passed, explanation) passed, else 503
    with the failures. ``verbose`` lists every check. ``transferring`` sets the ``TRANSFERRING`` header."""
    ok = all(good for _, good, _ in checks)
    lines = [f"[{'+' if good else '-'}] {name}: {text}" for name, good, text in checks if verbose or not good]
    lines.append("ok" if ok else "not ok")
    headers = {"Cache-Control": "no-store"} if ok else {"Cache-Control": "no-store", "Retry-After": "1"}
    if transferring:
        headers[TRANSFERRING] = "true"
    return Response(
        ("\n".join(lines) + "\n").encode(),
        status=200 if ok else 503,
        headers=headers,
        content_type="text/plain; charset=utf-8",
    )
