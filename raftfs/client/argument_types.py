"""Types of arguments, and errors that name the argument whose type is wrong."""

import inspect
import os
import sys
import traceback
from collections.abc import AsyncIterable, Awaitable, Callable, Iterable, Mapping
from pathlib import Path
from types import NoneType, UnionType
from typing import IO, Any, Literal, Protocol, TypeAlias, Union, get_args, get_origin, runtime_checkable


@runtime_checkable
class BinaryReader(Protocol):
    """A file object such as ``gzip.GzipFile``, which type checkers do not regard as ``IO[bytes]``."""

    def read(self, size: int, /) -> bytes | None: ...


@runtime_checkable
class BinaryWriter(Protocol):
    def write(self, data: bytes, /) -> object: ...


@runtime_checkable
class AsyncBinaryReader(Protocol):
    """A file such as FastAPI's ``UploadFile``, an ``asyncio.StreamReader``, or one of aiofiles or anyio."""

    def read(self, size: int, /) -> Awaitable[bytes]: ...


@runtime_checkable
class HttpMessage(Protocol):
    """A request or response of aiohttp."""

    @property
    def content(self) -> Any: ...  # a stream, behind a descriptor that pyright does not match with a property

    def read(self) -> Awaitable[bytes]: ...


@runtime_checkable
class AsyncSender(Protocol):
    """A byte stream of anyio. Other asynchronous targets are a ``BinaryWriter``."""

    def send(self, data: bytes, /) -> Awaitable[object]: ...


AsyncSource: TypeAlias = AsyncBinaryReader | HttpMessage | AsyncIterable[bytes]


def wrong_type(name: str, expected: str, value: object) -> TypeError:
    return TypeError(f"{name} must be {expected}, not {type(value).__name__}")


def check_type(name: str, value: object, expected: type) -> None:
    if not isinstance(value, expected):
        raise wrong_type(name, expected.__name__, value)


def check_local_path(name: str, value: object) -> None:
    """Raise TypeError unless ``value``, the argument ``name``, is a path."""
    if not isinstance(value, str | os.PathLike):
        raise wrong_type(name, "a local path (str or PathLike)", value)


def local_path(name: str, value: str | os.PathLike[str]) -> Path:
    check_local_path(name, value)
    return Path(value)


def blame_argument(
    error: Exception, method: Callable[..., Any], arguments: Iterable[object], keywords: Mapping[str, object]
) -> None:
    """After a method has failed with ``error``, raise a TypeError for an argument that contradicts its annotation.
    Checking only then costs other calls nothing, and keeps accepting whatever works."""
    for frame, _ in traceback.walk_tb(error.__traceback__):
        package = frame.f_globals.get("__name__", "").partition(".")[0]
        if package != "raftfs" and package not in sys.stdlib_module_names:
            return  # an exception of the caller's code reaches the caller unchanged
    parameters = inspect.signature(method, eval_str=True).parameters
    _, *names = parameters
    for name, value in (*zip(names, arguments, strict=False), *keywords.items()):
        if name not in parameters or parameters[name].kind is inspect.Parameter.VAR_POSITIONAL:
            return
        classes = _classes_of(parameters[name].annotation)
        if _is_acceptable(value, classes):
            continue
        if str(error).startswith((f"{name} ", f"`{name}` ")):
            return
        expected = " or ".join(dict.fromkeys("None" if one is NoneType else one.__name__ for one in classes))
        raise TypeError(f"{wrong_type(name, expected, value)} ({error})") from error


def _classes_of(annotation: Any) -> tuple[type, ...]:
    """Return the classes that an annotation allows, regardless of their items."""
    origin = get_origin(annotation) or annotation
    if origin in (Union, UnionType):
        return tuple(one for alternative in get_args(annotation) for one in _classes_of(alternative))
    if origin is Literal:
        return tuple(map(type, get_args(annotation)))
    if origin is float:
        return (float, int)
    if origin is IO:  # no file is an instance of it
        return (BinaryReader, BinaryWriter)
    return (origin,)


def _is_acceptable(value: object, classes: tuple[type, ...]) -> bool:
    try:
        return isinstance(value, classes)
    except TypeError:  # an annotation such as Any
        return True
