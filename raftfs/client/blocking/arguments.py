"""Prepares the arguments of a blocking call on the calling thread, so that the caller's code never runs on the event
loop. There it would stall all other calls and the renewal of leases, and could not use the client.

Files and iterables of bytes are not evaluated in advance. They get a relay, through which ``run_callers_code`` reads or
writes them block by block.
"""

import inspect
import os
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from pathlib import Path
from types import UnionType
from typing import IO, Any, Final, Union, get_args, get_origin

from raftfs.client.callbacks import CallbackRelay

_KINDS_WITH_CODE: Final = (Callable, os.PathLike, Mapping, Sequence, Collection, Iterable)
_PLAIN_TYPES: Final = (str, bytes, bytearray, memoryview, list, tuple, dict, set, frozenset, type(Path()))


class ArgumentPreparer:
    """Finds the parameters of a method that accept callbacks, local paths, mappings or iterables."""

    def __init__(self, signature: inspect.Signature) -> None:
        self._names = [name for name in signature.parameters if name != "self"]
        self._kinds: dict[str, Any] = {}
        self._content_name: str | None = None  # the parameter that accepts a file object
        for name in self._names:
            origins = _find_origins(signature.parameters[name].annotation)
            if IO in origins:
                self._content_name = name
            kind = next((kind for kind in _KINDS_WITH_CODE if kind in origins), None)
            if kind is not None:
                self._kinds[name] = kind

    def prepare(self, args: list[Any], kwargs: dict[str, Any]) -> CallbackRelay | None:
        """Replace such arguments in place. Return the relay for the caller's code, or None if there is none."""
        relay = None
        for name, kind in self._kinds.items():
            index = self._names.index(name)
            value = args[index] if index < len(args) else kwargs.get(name)
            if value is None or type(value) in _PLAIN_TYPES:
                continue
            if name == self._content_name and not isinstance(value, os.PathLike):
                from raftfs.client.async_files import reject_async_file  # kept out of a client's start-up

                reject_async_file(name, value)
                relay = relay or CallbackRelay()
                continue
            if not isinstance(value, kind):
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


def _find_origins(annotation: Any) -> list[Any]:
    alternatives = get_args(annotation) if get_origin(annotation) in (Union, UnionType) else (annotation,)
    return [get_origin(alternative) for alternative in alternatives]


def _evaluate(value: Any, kind: Any) -> Any:
    if kind is os.PathLike:
        return os.fspath(value)
    if kind is Mapping:
        return dict(value)
    if isinstance(value, str):  # a subclass, which must not be split into characters
        return value
    return list(value)
