"""Keeps secrets out of error reports. Sentry, Django's debug page and pytest record the ``repr`` of
each local variable of a traceback.

Wrap a secret where it enters or is derived, and rebind the argument that brought it. Results of the public API are
plain strings, which callers may display or serialize.
"""

from collections.abc import Callable
from typing import Any, ClassVar, Final, cast
lazy import inspect

_SECRET_ARGUMENTS: Final = frozenset(
    {"code", "code_verifier", "device_code", "jwt", "password", "s3_secret", "secret", "token"}
)


class Redacted:
    """A mixin for a value or container whose ``repr`` must not show its contents."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "<redacted>"

    def __sentry_repr__(self) -> str:
        """Without this method, Sentry lists the items of a mapping or sequence."""
        return repr(self)


class Secret(Redacted, str):
    """``str(secret)`` and the results of all string operations are plain strings. msgspec encodes only those."""

    __slots__ = ()

    def __reduce__(self) -> tuple[Any, ...]:
        return str, (str(self),)  # another release may load the pickle


class SecretBytes(Redacted, bytes):
    __slots__ = ()


class RedactedDict(Redacted, dict[str, Any]):
    """For values that must stay plain, because other code derives a cache key from their ``repr``."""

    __slots__ = ()


class RedactedList[T](Redacted, list[T]):
    __slots__ = ()


class RedactedFields:
    """A mixin for a msgspec struct, whose ``repr`` omits the fields with "secret" or "password" in their names."""

    __slots__ = ()
    __struct_fields__: ClassVar[tuple[str, ...]]

    def __repr__(self) -> str:
        names = [name for name in self.__struct_fields__ if "secret" not in name and "password" not in name]
        fields = ", ".join(f"{name}={getattr(self, name)!r}" for name in names)
        return f"{type(self).__name__}({fields})"


def redact[T](value: T) -> T:
    """Return an equal value with a redacted ``repr``. Other types than str and bytes are left to their validation."""
    if type(value) is str:
        return cast(T, Secret(value))
    if type(value) is bytes:
        return cast(T, SecretBytes(cast(bytes, value)))
    return value


def reveal(value: Any) -> Any:
    """Undo ``redact``. Raises TypeError for other objects than strings and bytes, as msgspec's ``enc_hook`` must."""
    return bytes.__bytes__(value) if isinstance(value, bytes) else str.__str__(value)


def redact_keywords(keywords: dict[str, Any]) -> None:
    """Redact the secrets among a function's ``**keywords``, in place."""
    for name in _SECRET_ARGUMENTS.intersection(keywords):
        keywords[name] = redact(keywords[name])


def secret_positions(method: Callable[..., object]) -> list[int]:
    """Return the indexes of the secrets among a method's parameters after ``self``."""
    code = inspect.unwrap(method).__code__  # ``inspect.signature`` would import the modules that annotations name
    _, *parameters = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
    return [index for index, name in enumerate(parameters) if name in _SECRET_ARGUMENTS]


def redact_arguments[T](positions: list[int], arguments: T, keywords: dict[str, Any]) -> T:
    """Redact a wrapper's ``**keywords`` in place, and return the replacement of its ``*arguments``."""
    redact_keywords(keywords)
    values = RedactedList(cast("tuple[object, ...]", arguments))
    del arguments
    for index in positions:
        if index < len(values):
            values[index] = redact(values[index])
    return cast(T, tuple(values))
