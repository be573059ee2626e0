"""Attribute replacement for planted bugs. An unknown name raises, so that a rename cannot silently disable a bug."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any


def override(target: object, **replacements: object) -> None:
    """Replace attributes of an object or class. Raises AttributeError if it lacks one of them."""
    for name, value in replacements.items():
        getattr(target, name)
        setattr(target, name, value)


@contextmanager
def overridden(target: object, **replacements: object) -> Iterator[None]:
    """Like ``override``, for something that outlives a run, such as a module."""
    originals = {name: getattr(target, name) for name in replacements}
    override(target, **replacements)
    try:
        yield
    finally:
        override(target, **originals)


class OverridingProxy:
    """A proxy that overrides some attributes of an object, without affecting the object's other users."""

    def __init__(self, wrapped: object, **replacements: object) -> None:
        self._wrapped = wrapped
        override(self, **replacements)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._wrapped, name)
