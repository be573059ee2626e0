"""Helpers that give wrapper functions the signature and docstring of the original, for users and for introspection."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any, ParamSpec, TypeVar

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
