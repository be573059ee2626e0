"""``Namespace`` and ``call``, with which a method such as ``fs.snapshots.create`` is written once for both clients."""

import functools
from collections.abc import Callable, Coroutine, Iterator, Mapping
from contextlib import contextmanager
from importlib import import_module
from typing import Any, ClassVar, Concatenate, Self, overload

from pydantic import BaseModel

from raftfs.client.api import legacy
from raftfs.client.api.listing import ListingMixin
from raftfs.client.argument_types import blame_argument
from raftfs.client.http.request import Request, json_request
from raftfs.client.http.responses import read_response
from raftfs.common.redaction import redact_arguments, secret_positions
from raftfs.compatibility.earlier_methods import NAMESPACE_NAMES, add_method
from raftfs.compatibility.earlier_names import HIDDEN_NAMES, EarlierAsyncNames, EarlierBlockingNames
from raftfs.errors import NoSuchRoute, UpgradeUnfinished

CALLS: dict[str, Call[..., Any]] = {}
"""The methods of the namespaces that have been imported, by their names on the clients."""


class Namespace[C]:
    """A group of methods of the client ``C``. They always run on a namespace of the asynchronous client."""

    __slots__ = ("__dict__", "_client")
    _client: ListingMixin
    _upgrade_advice: ClassVar[str | None] = None  # the error message if the server is too old to have the routes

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

    async def _get_if_supported[Model: BaseModel](
        self, format: int, feature: str, target: str, model: type[Model], timeout: float | None, /, **query: object
    ) -> Model | None:
        """Like ``_get``, but return None if the cluster is older than the data format that introduced a feature."""
        try:
            return await Namespace(self._client)._get(target, model, timeout, **query)  # without upgrade advice
        except NoSuchRoute:
            await legacy.require_format_below(self._client, format, feature, timeout)
            return None

    async def _write[Model: BaseModel](
        self, method: str, target: str, body: BaseModel | Mapping[str, Any], model: type[Model], timeout: float | None
    ) -> Model:
        return await self._fetch(json_request(method, target, body, timeout), model)

    async def _delete(self, target: str, timeout: float | None, query: Mapping[str, str] | None = None) -> None:
        with advising_upgrade(self._upgrade_advice):
            await self._client._send_delete(target, timeout, query=query)

    async def _fetch[Model: BaseModel](self, request: Request, model: type[Model]) -> Model:
        with advising_upgrade(self._upgrade_advice):
            return await self._client._fetch_json(request, model)

    async def _send(self, request: Request) -> None:
        with advising_upgrade(self._upgrade_advice):
            await self._client._transport.send(request, read_response)


@contextmanager
def advising_upgrade(advice: str | None) -> Iterator[None]:
    """Report an unknown route as UpgradeUnfinished with this message, unless it is None."""
    try:
        yield
    except NoSuchRoute:
        if advice is None:
            raise
        raise UpgradeUnfinished(advice, outcome="not_applied") from None


class Call[**P, T]:
    """A method of a namespace. It resolves to the client's method ``client_name``, which is blocking or asynchronous
    like that client, and which a subclass may have overridden."""

    def __init__(self, function: Callable[..., Coroutine[Any, Any, T]], was: str | None) -> None:
        self.function = function
        self.client_name = was or f"_{function.__qualname__.replace('.', '_')}"

    def __set_name__(self, namespace: type[Namespace[Any]], name: str) -> None:
        function = self.function
        secrets = secret_positions(function)

        @functools.wraps(function)
        def start(client: object, /, *args: Any, **kwargs: Any) -> Coroutine[Any, Any, T]:
            return function(namespace(client), *args, **kwargs)

        @functools.wraps(function)
        async def run(client: object, /, *args: Any, **kwargs: Any) -> T:
            if secrets:
                args = redact_arguments(secrets, args, kwargs)
            try:
                return await start(client, *args, **kwargs)
            except (AttributeError, TypeError) as error:
                blame_argument(error, function, args, kwargs)
                raise

        self.namespace = namespace
        self.start = start  # unlike ``run``, it rejects wrong arguments before it is awaited
        self.run = run
        CALLS[self.client_name] = self
        declare_method(self.client_name, namespace.__module__)

    @overload
    def __get__(self, namespace: None, owner: type) -> Self: ...
    @overload
    def __get__(self, namespace: Namespace[EarlierBlockingNames], owner: type) -> Callable[P, T]: ...
    @overload
    def __get__(self, namespace: Namespace[object], owner: type) -> Callable[P, Coroutine[Any, Any, T]]: ...

    def __get__(self, namespace: Namespace[Any] | None, owner: type) -> Any:
        if namespace is None:
            return self
        method = getattr(namespace._client, self.client_name)
        return method.__call__ if isinstance(method, Namespace) else method  # type: ignore[operator]


def call[**P, T](
    was: str | None = None,
) -> Callable[[Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]], Call[P, T]]:
    """Declare a method of a namespace. ``was``: the name that it had on the client in a release, if any."""
    return lambda function: Call(function, was)


def declare_method(name: str, module: str) -> None:
    """Give both clients the method ``name``, which a namespace in ``module`` implements, without importing that."""
    if name not in NAMESPACE_NAMES:
        HIDDEN_NAMES.add(name)
    for base in (EarlierAsyncNames, EarlierBlockingNames):
        if name not in vars(base):
            setattr(base, name, _DeclaredMethod(base, name, module))


class _DeclaredMethod:
    """Replaces itself with the real method on first use. A blocking method evaluates its annotations, so creating all
    of them in advance would import all models."""

    def __init__(self, base: type, name: str, module: str) -> None:
        self._base = base
        self._name = name
        self._module = module

    def __get__(self, client: object, owner: Any) -> Any:
        method = self._load()
        function = method.run if self._base is EarlierAsyncNames else owner._blocking_method(method.start)
        add_method(self._base, self._name, function, method.namespace)
        return vars(self._base)[self._name].__get__(client, owner)

    def _load(self) -> Call[..., Any]:
        import_module(self._module)  # also waits for another thread that is in the middle of this import
        return CALLS[self._name]

    @property
    def __wrapped__(self) -> Callable[..., Any]:
        """``Mock(spec=...)`` finds coroutine functions without calling ``__get__``."""
        if self._base is not EarlierAsyncNames:
            raise AttributeError("__wrapped__")
        return self._load().run
