"""Declarations of routes: what each one takes and answers stands above its handler (:func:`operation`). The application
finds handlers by them, and refuses all other query parameters; the OpenAPI document and the reference in the
documentation are made of them.

Method and path have to be in ``raftfs.http.routes.ROUTES``. A coroutine function answers at once, on any node. Any
other function checks the request as far as it can, and returns the write (``raftfs.server.api.files.writing``), which
is carried out at the leader. Writes with a JSON body, or without one, are declared with
``raftfs.server.api.protocol.json_writes``.

Parameters of several routes are in ``raftfs.server.api.protocol.parameters``. What follows from the route is added
automatically: HEAD beside GET, ``Raftfs-Timeout``, the errors that every route (or every write, or every body) can
cause, and the redirect of ``forward=never``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from importlib import import_module
from inspect import iscoroutinefunction
from types import MethodType
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias, TypeVar

import msgspec

from raftfs import errors
from raftfs.errors import RaftfsError
from raftfs.http.header_names import WRITES
from raftfs.http.request import Schema
from raftfs.http.routes import ROUTES, Need

if TYPE_CHECKING:
    from pydantic import BaseModel

    from raftfs.server.service.service import Service

_Function = TypeVar("_Function", bound=Callable[..., Any])
Content: TypeAlias = "type[BaseModel] | str"
"""The content of a body: a model, which stands for JSON of that shape; the name of one in ``raftfs.models``, for routes
that a node needs at its start, when it does without pydantic; or a media type (a text with a slash), for bytes of any
shape."""


class Parameter(msgspec.Struct, frozen=True):
    """A parameter of a query or a path, or a header. ``schema``: a JSON schema. ``required``: it is always present."""

    name: str
    text: str
    schema: Schema = msgspec.field(default_factory=lambda: {"type": "string"})
    required: bool = False


class Answer(msgspec.Struct, frozen=True):
    """A response with a certain status."""

    text: str
    content: Content | None = None
    headers: tuple[Parameter, ...] = ()


class Operation(msgspec.Struct, frozen=True):
    """One method of one route, as :func:`operation` declares it."""

    handler: Callable[..., Any]
    route: str
    method: str
    path: str
    summary: str
    text: str
    query: tuple[Parameter, ...]
    headers: tuple[Parameter, ...]
    body: tuple[Content, ...]
    answers: Mapping[int, Answer]
    refuses: tuple[type[RaftfsError], ...]

    @property
    def need(self) -> Need:
        return ROUTES[self.route].methods[self.method]

    def refusals(self) -> dict[int, list[type[RaftfsError]]]:
        """Return the errors that this operation can cause, by status: those that it declares, and those of all such
        operations."""
        found: set[type[RaftfsError]] = {errors.InvalidRequest, errors.HeadersTooLarge, *self.refuses}
        if self.need is not Need.NOTHING:
            found |= {errors.Unauthorized, errors.Forbidden, errors.TooManyRequests}
            found |= {errors.Unavailable, errors.DeadlineExceeded}
        if self.method in WRITES:
            found |= {errors.UnknownOutcome, errors.StorageFull}
        if self.body:
            found |= {errors.TooLarge, errors.IncompleteBody}
        if any(header.name == "Idempotency-Key" for header in self.headers):
            found.add(errors.KeyReused)
        by_status: dict[int, list[type[RaftfsError]]] = {}
        for error in sorted(found, key=lambda error: (error.status, error.code)):
            by_status.setdefault(error.status, []).append(error)
        return by_status


_by_route: Final[dict[tuple[str, str], Operation]] = {}
_NAMES: Final = {route.path: name for name, route in ROUTES.items()}


def operation(
    target: str, summary: str, *, text: str = "", query: tuple[Parameter, ...] = (),
    headers: tuple[Parameter, ...] = (), body: Content | tuple[Content, ...] = (), answers: Mapping[int, Answer],
    refuses: tuple[type[RaftfsError], ...] = (),
) -> Callable[[_Function], _Function]:  # fmt: skip
    """Declare that the function below answers ``target``.

    ``target``: method and path, as in ``ROUTES``. ``summary``: one sentence; ``text``: more of them. ``body``: the
    content that it accepts. ``refuses``: errors that only this operation causes.
    """
    method, path = target.split(" ")
    route = _NAMES.get(path)
    if route is None or method not in ROUTES[route].methods:
        raise ValueError(f"raftfs.http.routes.ROUTES has no {target}")
    contents = body if isinstance(body, tuple) else (body,)

    def note(handler: _Function) -> _Function:
        _by_route[route, method] = Operation(
            handler, route, method, path, summary, text, query, headers, contents, answers, refuses
        )
        return handler

    return note


def operations() -> Iterator[Operation]:
    """Yield all declared operations, in the order of the routes."""
    import_module("raftfs.server.api.later")  # imports the modules that a node does not need at its start
    return _declared()


def _declared() -> Iterator[Operation]:
    """Yield the operations of the modules that are imported."""
    for name, route in ROUTES.items():
        for method in route.methods:
            if (found := _by_route.get((name, method))) is not None:
                yield found
            elif method == "HEAD" and (get := _by_route.get((name, "GET"))) is not None:
                bare = {status: msgspec.structs.replace(answer, content=None) for status, answer in get.answers.items()}
                yield msgspec.structs.replace(
                    get, method=method, text="Returns the same headers as `GET`, without a body.", answers=bare
                )


class Handler(NamedTuple):
    """A handler, as the application calls it."""

    run: Callable[..., Any]  # a function that takes a Request
    writes: bool  # whether ``run`` returns a write, which is carried out at the leader
    query: Mapping[str, Schema]  # the allowed query parameters and their schemas
    conditional: bool  # whether it supports conditions such as If-Match


class Routes:
    """The base of classes whose methods answer routes, from the use cases of one node."""

    def __init__(self, service: Service) -> None:
        self.service = service

    def handlers(self) -> dict[tuple[str, str], Handler]:
        """Return the methods of this class that are declared with :func:`operation`, by route and HTTP method."""
        own = {id(each) for each in vars(type(self)).values()}
        return {(one.route, one.method): self._bind(one) for one in _declared() if id(one.handler) in own}

    def _bind(self, one: Operation) -> Handler:
        return Handler(
            MethodType(one.handler, self), not iscoroutinefunction(one.handler),
            {parameter.name: parameter.schema for parameter in one.query},
            # Many clients repeat the headers that began an upload, conditions included, in every request for it.
            one.route == "upload" or any(header.name.startswith("If-") for header in one.headers),
        )  # fmt: skip


def json_types(method: str) -> tuple[str, ...]:
    """Return the media types that a JSON body may have with this HTTP method; the first is the default."""
    return ("application/merge-patch+json", "application/json") if method == "PATCH" else ("application/json",)
