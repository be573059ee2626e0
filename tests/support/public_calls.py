"""Calls every public method of an object with plausible arguments, so that a test also covers methods added later."""

import inspect
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import partial
from typing import Any


def public_calls(
    target: object, values: Mapping[str, Any], *, without: Collection[str] = ()
) -> Iterator[tuple[str, Callable[[], Any]]]:
    """Yield the name of each public method, and a function that calls it. A required argument gets the value of
    ``METHOD.NAME`` or of ``NAME`` in ``values``, or else a word that is valid as a name and as a path."""
    for name, _ in inspect.getmembers(type(target), inspect.isroutine):
        if name.startswith("_") or name in without:
            continue
        method = getattr(target, name)
        arguments = {
            one.name: values.get(f"{name}.{one.name}", values.get(one.name, "word"))
            for one in inspect.signature(method).parameters.values()
            if one.default is one.empty and one.kind not in (one.VAR_POSITIONAL, one.VAR_KEYWORD)
        }
        yield name, partial(method, **arguments)
