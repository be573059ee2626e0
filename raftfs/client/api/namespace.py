"""``Namespace`` and ``call``, with which a method such as ``fs.snapshots.create`` is written once for both clients."""

import functools
import inspect
from collections.abc import Callable, Coroutine, Mapping
from typing import Any, Concatenate, Protocol, cast, overload

from pydantic import BaseModel

from raftfs.client.api.listing import ListingMixin
from raftfs.client.argument_types import blame_argument
from raftfs.client.http.request import Request, json_request
from raftfs.client.http.responses import read_response
from raftfs.common.redaction import redact_arguments, secret_positions


class Blocking:
    """The base class of ``Client``, by which type checkers know that the methods of its namespaces block."""


class NamespaceOwner:
    """A client or a namespace that has namespaces as its attributes."""

    __slots__ = ()

    @staticmethod
    def _namespace_class(namespace: type[Namespace[Any]]) -> type[Namespace[Any]]:
        """Return the class that this owner uses for a namespace. A blocking owner substitutes a subclass."""
        return namespace


class Namespace[C](NamespaceOwner):
    """A group of methods of the client ``C``. They are coroutines, which always run with an asynchronous client."""

    __slots__ = ("__dict__", "_client")
    _client: ListingMixin

    def __init__(self, client: C) -> None:
        self._client = client  # type: ignore[assignment]
        # A client that stored its namespaces would be in a reference cycle, and stay open after it is dropped. It
        # stores only their attributes, so that a patch of ``fs.snapshots.create`` lasts.
        self.__dict__ = vars(client).setdefault(f"_attributes_of_{type(self).__name__}", {})

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self._client,)

    async def _get[Model: BaseModel](
        self, target: str, model: type[Model], timeout: float | None, /, **query: object
    ) -> Model:
        """Send a GET. Query parameters that are None are omitted."""
        given = {name: str(value) for name, value in query.items() if value is not None}
        return await self._fetch(Request("GET", target, query=given, timeout_s=timeout), model)

    async def _write[Model: BaseModel](
        self, method: str, target: str, body: BaseModel | Mapping[str, Any], model: type[Model], timeout: float | None
    ) -> Model:
        return await self._fetch(json_request(method, target, body, timeout), model)

    async def _delete(self, target: str, timeout: float | None, query: Mapping[str, str] | None = None) -> None:
        await self._client._send_delete(target, timeout, query=query)

    async def _fetch[Model: BaseModel](self, request: Request, model: type[Model]) -> Model:
        return await self._client._fetch_json(request, model)

    async def _send(self, request: Request) -> None:
        await self._client._transport.send(request, read_response)


def bind(namespace: type[Namespace[Any]], client: NamespaceOwner) -> Namespace[Any]:
    """Return a client's instance of a namespace."""
    return client._namespace_class(namespace)(client)


def coroutine_methods(namespace: type[Namespace[Any]]) -> dict[str, Callable[..., Any]]:
    """Return the public methods of a namespace, in the order of their definitions."""
    return {
        name: value
        for base in reversed(namespace.__mro__)
        for name, value in vars(base).items()
        if not name.startswith("_") and inspect.iscoroutinefunction(value)
    }


class Call[**P, T](Protocol):
    """The type of a namespace's method, which is blocking or asynchronous like the client."""

    @overload
    def __get__(self, namespace: None, owner: type) -> Callable[Concatenate[Any, P], Any]: ...
    @overload
    def __get__(self, namespace: Namespace[Blocking], owner: type) -> Callable[P, T]: ...
    @overload
    def __get__(self, namespace: Namespace[object], owner: type) -> Callable[P, Coroutine[Any, Any, T]]: ...


def call[**P, T](function: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]) -> Call[P, T]:
    """Declare a method of a namespace. It redacts secrets, and names an argument that has the wrong type."""
    secrets = secret_positions(function)

    @functools.wraps(function)
    async def run(namespace: object, /, *args: P.args, **kwargs: P.kwargs) -> T:
        if secrets:
            args = redact_arguments(secrets, args, kwargs)
        try:
            return await function(namespace, *args, **kwargs)
        except (AttributeError, TypeError) as error:
            blame_argument(error, function, args, kwargs)
            raise

    return cast("Call[P, T]", run)
