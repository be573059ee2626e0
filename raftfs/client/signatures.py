"""Wrappers that keep the signature and docstring of a method, and explain a wrong use of it."""

import functools
import inspect
from collections.abc import Callable
from typing import Any, NoReturn, cast

lazy from raftfs.common.name_hints import missing_attribute


def copy_signature(wrapper: Callable[..., Any], call: Callable[..., Any], returns: Any = None) -> None:
    """Copy the signature and docstring of ``call`` to ``wrapper``. ``returns`` overrides the return type."""
    signature = inspect.signature(call, eval_str=True)  # the wrapper's module may not import the annotated types
    if returns is not None:
        signature = signature.replace(return_annotation=returns)
    types = {name: parameter.annotation for name, parameter in signature.parameters.items() if name != "self"}
    wrapper.__doc__ = call.__doc__
    wrapper.__annotations__ = types | {"return": signature.return_annotation}
    wrapper.__signature__ = signature  # type: ignore[attr-defined]


def call_with_usage_hint[**P, T](call: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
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


def listing_arguments[F: Callable[..., Any]](method: F) -> F:
    """Add the names of the parameters to the TypeError for a call that does not match the method's signature."""

    @functools.wraps(method)
    def call(*args: Any, **kwargs: Any) -> Any:
        try:
            return method(*args, **kwargs)
        except TypeError:
            signature = inspect.signature(method)
            try:
                signature.bind(*args, **kwargs)
            except TypeError as mismatch:
                known = ", ".join(name for name in signature.parameters if name != "self")
                raise TypeError(f"{call.__name__}() {mismatch}; it takes {known}") from None
            raise

    return cast("F", call)


class _Unentered:
    """Wraps the result of a ``contextlib`` decorator, whose class would mean nothing to the reader of an error."""

    def __init__(self, manager: Any, kind: str, usage: str) -> None:
        self._manager = manager
        self._kind = kind
        self._usage = usage

    def __repr__(self) -> str:
        return f"<{self._kind} that has not been entered>"

    def __call__(self, function: Callable[..., Any]) -> Any:
        """Decorate a function, so that each of its calls runs in such a block."""
        return self._manager(function)

    def __getattr__(self, name: str) -> NoReturn:
        if name.startswith("_"):
            raise AttributeError(name)
        raise missing_attribute(self._kind, name, self._usage)


class _Block(_Unentered):
    def __enter__(self) -> Any:
        return self._manager.__enter__()

    def __exit__(self, *error: object) -> Any:
        return self._manager.__exit__(*error)


class _AsyncBlock(_Unentered):
    def __await__(self) -> NoReturn:
        raise TypeError(f"a {self._kind} cannot be awaited; use {self._usage}")

    async def __aenter__(self) -> Any:
        return await self._manager.__aenter__()

    async def __aexit__(self, *error: object) -> Any:
        return await self._manager.__aexit__(*error)


def needing_with[F: Callable[..., Any]](usage: str) -> Callable[[F], F]:
    """Decorate a method that returns a context manager. ``usage`` is the ``with`` statement that errors suggest."""
    block = _AsyncBlock if usage.startswith("async ") else _Block

    def decorate(method: F) -> F:
        @functools.wraps(method)
        def call(*args: Any, **kwargs: Any) -> Any:
            return block(method(*args, **kwargs), method.__name__, f"it in a `with` block: `{usage}:`")

        return listing_arguments(cast("F", call))

    return decorate
