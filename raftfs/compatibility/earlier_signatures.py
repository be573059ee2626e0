"""Lets type checkers accept an override that was written before its method gained arguments or a richer result."""

from collections.abc import Callable, Coroutine
from typing import Any, TypeAlias, overload

_NoResult: TypeAlias = Coroutine[Any, Any, None]


# A result of ``None | Any`` would reject ``return fs.remove(path)`` in a function without a result.
@overload
def extended_method[**P](method: Callable[P, None]) -> Callable[P, None] | Callable[..., None]: ...
@overload
def extended_method[**P](method: Callable[P, _NoResult]) -> Callable[P, _NoResult] | Callable[..., _NoResult]: ...
@overload
def extended_method[F: Callable[..., Any]](method: F) -> F | Any: ...
def extended_method[F: Callable[..., Any]](method: F) -> F:
    """Return ``method``, named without a leading underscore. A call must match both sides of the resulting union, so it
    is still checked, whereas an override needs to match only one. Assign the result to the public name: pyright would
    compare an override with a decorated ``def``."""
    owner, _, name = method.__qualname__.rpartition(".")
    method.__name__ = name.removeprefix("_")
    method.__qualname__ = f"{owner}.{method.__name__}"
    return method
