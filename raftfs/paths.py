"""Paths in the store: which are allowed, and their normal form.

The normal form is absolute and without a trailing slash, such as ``/a/b``; the root is ``/``. A path that a client
sends is never joined to a path of the local file system.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import PurePosixPath
from typing import Final, TypeAlias

from raftfs.errors import InvalidPath
from raftfs.limits import COMPONENT_BYTES_MAX, PATH_BYTES_MAX

StorePath: TypeAlias = str | PurePosixPath
"""A path in the store, as callers may pass it."""

ROOT = "/"
_USUAL: Final = re.compile(r"(?:/[A-Za-z0-9_-][A-Za-z0-9._-]*)+")


def is_usual(path: str, bytes_max: int = COMPONENT_BYTES_MAX) -> bool:
    """Return True for most normal paths: those that are short, and have only characters that stay as they are in a
    URL."""
    return len(path) <= bytes_max and _USUAL.fullmatch(path) is not None


def normalize(
    path: StorePath, *, path_bytes_max: int = PATH_BYTES_MAX, component_bytes_max: int = COMPONENT_BYTES_MAX
) -> str:
    """Return the normal form of a path.

    A missing leading slash is added, and one trailing slash is removed. Raises InvalidPath that names the mistake: an
    empty component, ``.`` or ``..``, a NUL character, text that is not UTF-8, or a length over a limit.
    """
    path = str(path) if isinstance(path, PurePosixPath) else path
    if isinstance(path, str) and is_usual(path, min(path_bytes_max, component_bytes_max)):
        return path
    try:
        size = len(path.encode("utf-8"))
    except UnicodeEncodeError as error:
        raise InvalidPath(f"path {path!r} is not valid UTF-8: {error.reason}") from None
    except AttributeError:
        raise TypeError(f"a raftfs path must be a str or a PurePosixPath, not {type(path).__name__}") from None
    if size > path_bytes_max:
        raise InvalidPath(f"path is {size} bytes long, at most {path_bytes_max} are allowed")
    if path in ("", ROOT):
        return ROOT
    trimmed = path[1:] if path.startswith("/") else path
    trimmed = trimmed[:-1] if trimmed.endswith("/") else trimmed
    for component in trimmed.split("/"):
        _check_component(component, path, component_bytes_max)
    normal = "/" + trimmed
    if len(normal.encode("utf-8")) > path_bytes_max:
        raise InvalidPath(f"path is over {path_bytes_max} bytes long")
    return normal


def _check_component(component: str, path: str, bytes_max: int) -> None:
    if component == "":
        raise InvalidPath(f"path {path!r} has an empty component (two slashes in a row)")
    if component in (".", ".."):
        raise InvalidPath(f"path {path!r} has the component {component!r}; use the full path instead")
    if "\0" in component:
        raise InvalidPath(f"path {path!r} contains a NUL character")
    size = len(component.encode("utf-8"))
    if size > bytes_max:
        raise InvalidPath(f"a component of the path is {size} bytes long, at most {bytes_max} are allowed")


def split(path: str) -> tuple[str, str]:
    """Return the parent and the name of a normal path: ``/a/b`` gives ``("/a", "b")``, ``/a`` gives ``("/", "a")``."""
    parent, _, name = path.rpartition("/")
    return parent or ROOT, name


def components(path: str) -> list[str]:
    """Return the components of a normal path; the root has none."""
    return [] if path == ROOT else path[1:].split("/")


def join(parent: str, name: str) -> str:
    """Return the path of ``name`` inside the normal path ``parent``."""
    return f"/{name}" if parent == ROOT else f"{parent}/{name}"


def below(path: str, ancestor: str) -> str:
    """Return a normal path relative to its ``ancestor``: ``/a/b/c`` below ``/a`` is ``b/c``."""
    return path.removeprefix(ancestor).lstrip("/")


def is_inside(path: str, ancestor: str) -> bool:
    """Return True if ``path`` is ``ancestor`` or lies below it (both normal)."""
    return path == ancestor or ancestor == ROOT or path.startswith(ancestor + "/")


def above(path: str) -> Iterator[str]:
    """Yield the directories above a normal path, from the nearest one up."""
    while path != ROOT:
        path = split(path)[0]
        yield path


def with_note(path: str, note: str) -> str:
    """Return the path for another version of a file: ``report (note).txt``. A name that gets too long is shortened."""
    folder, slash, name = path.rpartition("/")
    stem, dot, ending = name.rpartition(".")
    rest = f" ({note}){dot}{ending}"
    if not stem or len(rest.encode()) >= COMPONENT_BYTES_MAX:
        stem, rest = name, f" ({note})"
    return f"{folder}{slash}{stem.encode()[: COMPONENT_BYTES_MAX - len(rest.encode())].decode('utf-8', 'ignore')}{rest}"
