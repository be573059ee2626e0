"""Declares write routes whose body is JSON or empty, and validates and parses their bodies."""

from collections.abc import Awaitable, Callable
from functools import wraps
from typing import Any, TypeAlias

from pydantic import BaseModel

from raftfs.common.http import Request, Response
from raftfs.errors import InvalidRequest, TooLarge
from raftfs.limits import JSON_BODY_BYTES_MAX
from raftfs.models.validation import parse_json_body
from raftfs.server.api.protocol.operations import Parameter, json_media_types, operation
from raftfs.server.api.protocol.options import parse_write_options
from raftfs.server.api.protocol.parameters import FORWARD, IDEMPOTENCY_KEY

PreparedWrite: TypeAlias = Callable[[], Awaitable[Response]]
"""A validated write for the leader to execute. It is retried with the same body if leadership has changed."""


def json_write_endpoint(
    target: str,
    summary: str,
    *,
    body: type[BaseModel] | None = None,
    bytes_max: int = JSON_BODY_BYTES_MAX,
    query: tuple[Parameter, ...] = (),
    headers: tuple[Parameter, ...] = (IDEMPOTENCY_KEY,),
    **declared: Any,
) -> Callable[[Callable[..., Awaitable[Response]]], Callable[[Any, Request], PreparedWrite]]:
    """Like ``operation``, but for a coroutine that executes a write on the leader. The coroutine receives ``(self,
    request, write_options)``, followed by the parsed model if ``body`` is set."""

    def decorate(handler: Callable[..., Awaitable[Response]]) -> Callable[[Any, Request], PreparedWrite]:
        @wraps(handler)
        def prepare(self: Any, request: Request) -> PreparedWrite:
            if body is None:
                check_no_body(request)
            else:
                check_json_headers(request, bytes_max)

            async def run() -> Response:
                parsed = () if body is None else (await read_json(request, body, bytes_max),)
                return await handler(self, request, parse_write_options(request), *parsed)

            return run

        return operation(target, summary, query=(FORWARD, *query), headers=headers, body=body or (), **declared)(
            prepare
        )

    return decorate


def check_no_body(request: Request) -> None:
    if request.body.size != 0:
        raise InvalidRequest(f"this {request.method} request must not have a body")


def check_json_headers(request: Request, bytes_max: int = JSON_BODY_BYTES_MAX) -> None:
    """Raise InvalidRequest if Content-Type is not JSON, and TooLarge if Content-Length exceeds ``bytes_max``."""
    types = json_media_types(request.method)
    given = request.headers.get("Content-Type", types[0]).partition(";")[0].strip().lower()
    if given not in types:
        raise InvalidRequest(f"Content-Type must be {' or '.join(types)}, not {given!r}")
    if request.body.size is not None and request.body.size > bytes_max:
        raise TooLarge(
            f"the request body is {request.body.size} bytes long; the limit for this request is {bytes_max} bytes"
        )


async def read_json[Model: BaseModel](
    request: Request, model: type[Model], bytes_max: int = JSON_BODY_BYTES_MAX
) -> Model:
    """Read and parse the body. Raises TooLarge, and InvalidRequest naming the invalid field."""
    return parse_json_body(model, await request.body.read_all(bytes_max))
