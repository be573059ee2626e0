"""Helpers that give wrapper functions the signature and docstring of the original, for users and for introspection."""

from __future__ import annotations

import functools
import inspect
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from typing import Any, ParamSpec, TypeVar, cast, get_args

P = ParamSpec("P")
T = TypeVar("T")


def copy_signature(wrapper: Callable[..., Any], call: Callable[..., Any], returns: Any = None) -> None:
    """Copy the signature and docstring of ``call`` to ``wrapper``. ``returns`` overrides the return type."""
    signature = inspect.signature(call, eval_str=True)  # the wrapper's module may not import the annotated types
    if returns is not None:
        signature = signature.replace(return_annotation=returns)
    types = {name: parameter.annotation for name, parameter in signature.parameters.items() if name != "self"}
    wrapper.__doc__ = call.__doc__
    wrapper.__annotations__ = types | {"return": signature.return_annotation}
    wrapper.__signature__ = signature  # type: ignore[attr-defined]


def call_with_usage_hint(call: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Call a function. If the arguments do not match its signature, add the valid parameter names to the TypeError."""
    try:
        return call(*args, **kwargs)
    except TypeError as error:
        _, is_about_arguments, wrong = str(error).partition("() ")
        if not is_about_arguments:
            raise
        name = "connect" if isinstance(call, type) else call.__name__
        known = ", ".join(each for each in inspect.signature(call).parameters if each != "self")
        raise TypeError(f"{name}() {wrong}; it takes {known}") from None


def flatten_batches(groups: Callable[P, AsyncIterator[list[T]]]) -> Callable[P, AsyncIterator[T]]:
    """Turn an async generator function that yields lists into one that yields their items. ``inspect.unwrap`` returns
    the original function, which the blocking client uses."""

    @functools.wraps(groups)
    async def items(*args: P.args, **kwargs: P.kwargs) -> AsyncIterator[T]:
        async with aclosing(cast("AsyncGenerator[list[T], None]", groups(*args, **kwargs))) as found:
            async for group in found:
                for item in group:
                    yield item

    (group,) = get_args(inspect.signature(groups, eval_str=True).return_annotation)
    copy_signature(items, groups, AsyncIterator[get_args(group)])  # type: ignore[misc]
    return items
