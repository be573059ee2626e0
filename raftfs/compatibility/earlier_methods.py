"""Adds methods to the clients under their earlier names (see ``earlier_names``)."""

import inspect
from collections.abc import Callable
from types import MethodType
from typing import Any, Final, cast

from raftfs.compatibility.earlier_names import HIDDEN_NAMES, EarlierAsyncNames

MYPY = False
"""True only for mypy. Under this condition, a mixin declares an ``earlier_name`` that the client's own code calls."""

NAMESPACE_NAMES: Final = frozenset({"buckets", "history", "shares"})
"""The earlier names that are now also the names of namespaces."""

_METHOD_ATTRIBUTES: Final = frozenset(
    {"__code__", "__defaults__", "__func__", "__kwdefaults__", "__name__", "__qualname__", "__self__"}
)


def add_method(base: type, name: str, function: Callable[..., Any], namespace: type) -> None:
    """Make ``function``, which implements a method of ``namespace``, the method ``name`` of the clients."""
    function.__module__ = "raftfs"  # pickle finds the function by these names
    function.__name__ = name
    function.__qualname__ = f"{'AsyncClient' if base is EarlierAsyncNames else 'Client'}.{name}"
    if name in NAMESPACE_NAMES:
        setattr(base, name, _MethodAndNamespace(function, namespace))
    else:
        setattr(base, name, function)


def is_overridden(client: object, owner: type, name: str) -> bool:
    """Return True if a subclass or a patch has replaced a method of ``owner``. Where a release called that method, the
    library must then still call it, instead of sending a cheaper request."""
    return getattr(getattr(client, name), "__func__", None) is not getattr(owner, name)


def earlier_name[F](method: F) -> F:
    """Decorate a method that has no new name. It is defined as ``_name``, so that editors do not offer it, and becomes
    the method ``name`` of its class."""
    return cast(F, _Renamed(method))


class _Renamed:
    def __init__(self, function: Any) -> None:
        self._function = function

    def __set_name__(self, owner: type, private_name: str) -> None:
        name = private_name.removeprefix("_")
        function = getattr(self._function, "__func__", self._function)  # of a classmethod
        function.__name__ = name  # pickle finds a bound method by this name
        function.__qualname__ = f"{owner.__qualname__}.{name}"
        delattr(owner, private_name)
        setattr(owner, name, self._function)
        HIDDEN_NAMES.add(name)


class _MethodAndNamespace:
    """A plain function on the class, and a callable namespace on a client: ``fs.buckets()`` and ``fs.buckets.show``."""

    def __init__(self, function: Callable[..., Any], namespace: type) -> None:
        self._function = function
        attributes = {"__slots__": ("_method",), "__doc__": namespace.__doc__, "__module__": namespace.__module__}
        self._namespace = type(namespace.__name__, (_ActsAsMethod, namespace), attributes)

    def __get__(self, client: object, owner: type | None = None) -> Any:
        if client is None:
            return self._function
        namespace = self._namespace(client)
        namespace._method = MethodType(self._function, client)
        return namespace


class _ActsAsMethod:
    """Looks enough like the bound method ``_method`` for ``inspect``, ``pickle`` and ``unittest.mock``, which must see
    whether it is a coroutine function."""

    __slots__ = ()
    _method: MethodType

    @property
    def __call__(self) -> MethodType:
        return self._method

    @property
    def __signature__(self) -> inspect.Signature:
        return inspect.signature(self._method)

    def __getattr__(self, name: str) -> Any:
        if name in _METHOD_ATTRIBUTES:
            return getattr(self._method, name)
        raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}", name=name, obj=self)

    def __reduce__(self) -> Any:
        return self._method.__reduce__()

    def __eq__(self, other: object) -> bool:
        return self._method == (other._method if isinstance(other, _ActsAsMethod) else other)

    def __hash__(self) -> int:
        return hash(self._method)
