"""Prepares the arguments of a blocking call on the calling thread, so that the caller's code never runs on the event
loop. There it would stall all other calls and the renewal of leases, and could not use the client.

File contents are not handled here: worker threads read and write them.
"""

from __future__ import annotations

import inspect
import os
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from pathlib import Path
from types import UnionType
from typing import Any, Final, Union, get_args, get_origin

from raftfs.client.callbacks import CallbackRelay

_KINDS_WITH_CODE: Final = (Callable, os.PathLike, Mapping, Sequence, Collection, Iterable)
_PLAIN_TYPES: Final = (str, bytes, list, tuple, dict, set, frozenset, type(Path()))
_CONTENT_PARAMETER: Final = "data"


class ArgumentPreparer:
    """Finds the parameters of a method that accept callbacks, local paths, mappings or iterables."""

    def __init__(self, signature: inspect.Signature) -> None:
        self._names = [name for name in signature.parameters if name != "self"]
        self._kinds: dict[str, Any] = {}
        for name in self._names:
            kind = _find_kind_with_code(signature.parameters[name].annotation)
            if kind is not None and name != _CONTENT_PARAMETER:
                self._kinds[name] = kind

    def prepare(self, args: list[Any], kwargs: dict[str, Any]) -> CallbackRelay | None:
        """Replace such arguments in place. Return the relay of the callbacks, or None if there are none."""
        relay = None
        for name, kind in self._kinds.items():
            index = self._names.index(name)
            value = args[index] if index < len(args) else kwargs.get(name)
            if value is None or type(value) in _PLAIN_TYPES or not isinstance(value, kind):
                continue
            if kind is Callable:
                relay = relay or CallbackRelay()
                value = relay.wrap(value)
            else:
                value = _evaluate(value, kind)
            if index < len(args):
                args[index] = value
            else:
                kwargs[name] = value
        return relay


def _find_kind_with_code(annotation: Any) -> Any:
    alternatives = get_args(annotation) if get_origin(annotation) in (Union, UnionType) else (annotation,)
    origins = [get_origin(alternative) for alternative in alternatives]
    return next((kind for kind in _KINDS_WITH_CODE if kind in origins), None)


def _evaluate(value: Any, kind: Any) -> Any:
    if kind is os.PathLike:
        return os.fspath(value)
    if kind is Mapping:
        return dict(value)
    if isinstance(value, str):  # a subclass, which must not be split into characters
        return value
    return list(value)
