"""Route declarations. The ``operation`` decorator states what a handler accepts and returns. Declarations drive
dispatch, the rejection of unknown query parameters, the OpenAPI document and the HTTP reference.

The method and path must be in ``common.protocol.routes.ROUTES``. A coroutine handler responds directly, on any node.
Any other handler validates the request and returns a ``PreparedWrite``, which the leader executes. Use ``json_writes``
for writes whose body is JSON or empty, and ``parameters`` for shared parameters.

These are added automatically: HEAD for each GET, ``Raftfs-Timeout``, the errors common to all routes, writes or bodies,
and the redirect for ``forward=never``.
"""

from collections.abc import Callable, Iterator, Mapping
from inspect import iscoroutinefunction
from types import MethodType
from typing import Any, Final, NamedTuple, TypeAlias

import msgspec
from pydantic import BaseModel

from raftfs import errors
from raftfs.common.http.header_names import WRITE_METHODS
from raftfs.common.http.request import Schema
from raftfs.common.protocol.routes import ROUTES, RequiredAccess
from raftfs.errors import RaftfsError
lazy from raftfs.server.service.service import Service

BodyFormat: TypeAlias = type[BaseModel] | str
"""A pydantic model, for JSON, or a media type, for opaque bytes."""


class Parameter(msgspec.Struct, frozen=True):
    """The declaration of a query parameter, path parameter or header. ``schema`` is a JSON schema."""

    name: str
    text: str
    schema: Schema = msgspec.field(default_factory=lambda: {"type": "string"})
    required: bool = False


class ResponseSpec(msgspec.Struct, frozen=True):
    text: str
    content: BodyFormat | None = None
    headers: tuple[Parameter, ...] = ()


class ApiOperation(msgspec.Struct, frozen=True):
    """One HTTP method of one route, as declared with ``operation``."""

    handler: Callable[..., Any]
    route: str
    method: str
    path: str
    summary: str
    text: str
    query: tuple[Parameter, ...]
    headers: tuple[Parameter, ...]
    body: tuple[BodyFormat, ...]
    responses: Mapping[int, ResponseSpec]
    raises: tuple[type[RaftfsError], ...]

    @property
    def required_access(self) -> RequiredAccess:
        return ROUTES[self.route].methods[self.method]

    def errors_by_status(self) -> dict[int, list[type[RaftfsError]]]:
        """Return the errors that this operation declares, plus those common to all operations of its kind."""
        found: set[type[RaftfsError]] = {errors.InvalidRequest, errors.HeadersTooLarge, *self.raises}
        if self.required_access is not RequiredAccess.NOTHING:
            found |= {errors.Unauthorized, errors.Forbidden, errors.TooManyRequests}
            found |= {errors.Unavailable, errors.DeadlineExceeded}
        if self.method in WRITE_METHODS:
            found |= {errors.UnknownOutcome, errors.StorageFull, errors.UpgradeUnfinished}
        if self.body:
            found |= {errors.TooLarge, errors.IncompleteBody}
        if any(header.name == "Idempotency-Key" for header in self.headers):
            found.add(errors.KeyReused)
        by_status: dict[int, list[type[RaftfsError]]] = {}
        for error in sorted(found, key=lambda error: (error.status, error.code)):
            by_status.setdefault(error.status, []).append(error)
        return by_status


_operations_by_route: Final[dict[tuple[str, str], ApiOperation]] = {}
_ROUTE_NAME_BY_PATH: Final = {route.path: name for name, route in ROUTES.items()}


def operation[Function: Callable[..., Any]](
    target: str,
    summary: str,
    *,
    text: str = "",
    query: tuple[Parameter, ...] = (),
    headers: tuple[Parameter, ...] = (),
    body: BodyFormat | tuple[BodyFormat, ...] = (),
    responses: Mapping[int, ResponseSpec],
    raises: tuple[type[RaftfsError], ...] = (),
) -> Callable[[Function], Function]:
    """Declare the decorated function as the handler of ``target``, a method and path from ``ROUTES``. ``summary`` is
    one sentence, and ``text`` adds detail. ``raises``: the errors specific to this operation."""
    method, path = target.split(" ")
    route = _ROUTE_NAME_BY_PATH.get(path)
    if route is None or method not in ROUTES[route].methods:
        raise ValueError(f"raftfs.common.protocol.routes.ROUTES has no {target}")
    contents = body if isinstance(body, tuple) else (body,)

    def register(handler: Function) -> Function:
        _operations_by_route[route, method] = ApiOperation(
            handler, route, method, path, summary, text, query, headers, contents, responses, raises
        )
        return handler

    return register


def all_operations() -> Iterator[ApiOperation]:
    """Yield all declared operations in route order."""
    for name, route in ROUTES.items():
        for method in route.methods:
            if (found := _operations_by_route.get((name, method))) is not None:
                yield found
            elif method == "HEAD" and (get := _operations_by_route.get((name, "GET"))) is not None:
                bare = {status: msgspec.structs.replace(spec, content=None) for status, spec in get.responses.items()}
                yield msgspec.structs.replace(
                    get, method=method, text="Returns the same headers as `GET`, without a body.", responses=bare
                )


class BoundHandler(NamedTuple):
    """A handler method bound to its ``RouteGroup``, with whether it writes and which parameters it accepts."""

    run: Callable[..., Any]  # takes a Request
    is_write: bool  # ``run`` returns a ``PreparedWrite`` instead of a response
    query_schemas: Mapping[str, Schema]  # of the allowed query parameters, by name
    allows_conditions: bool  # such as If-Match


class RouteGroup:
    """Base class for a group of route handlers that call the service of one node."""

    def __init__(self, service: Service) -> None:
        self.service = service

    def handlers(self) -> dict[tuple[str, str], BoundHandler]:
        """Return the methods that this class declares with ``operation``, by route and HTTP method."""
        own = {id(each) for each in vars(type(self)).values()}
        return {(one.route, one.method): self._bind_handler(one) for one in all_operations() if id(one.handler) in own}

    def _bind_handler(self, one: ApiOperation) -> BoundHandler:
        return BoundHandler(
            MethodType(one.handler, self),
            not iscoroutinefunction(one.handler),
            {parameter.name: parameter.schema for parameter in one.query},
            # Many clients repeat the headers that created an upload, including conditions, in every later request.
            one.route == "upload" or any(header.name.startswith("If-") for header in one.headers),
        )


def json_media_types(method: str) -> tuple[str, ...]:
    """Return the media types accepted for a JSON body with this HTTP method; the first is the default."""
    return ("application/merge-patch+json", "application/json") if method == "PATCH" else ("application/json",)
