"""Validation, normalization and manipulation of paths in the store.

A normalized path is absolute and has no trailing slash, such as ``/a/b``; the root is ``/``. A path that a client sends
is never joined to a path of the local file system.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import PurePosixPath
from typing import Final, TypeAlias

from raftfs.errors import InvalidPath, IsADirectory, set_filenames
from raftfs.limits import COMPONENT_BYTES_MAX, PATH_BYTES_MAX

StorePath: TypeAlias = str | PurePosixPath
"""A path in the store, as callers may pass it."""

_ANY_ARGUMENT: Final = "a raftfs path"  # how a TypeError refers to a path, unless the caller names its argument
ROOT = "/"
_SIMPLE_PATH: Final = re.compile(r"(?:/[A-Za-z0-9_-][A-Za-z0-9._=-]*)+")


def is_simple(path: str, bytes_max: int = COMPONENT_BYTES_MAX) -> bool:
    """Return True if ``path`` is normalized, short and needs no URL escaping other than for ``=``, which names the
    partitions of data sets. This quick check covers most paths."""
    return len(path) <= bytes_max and _SIMPLE_PATH.fullmatch(path) is not None


def normalize(
    path: StorePath,
    *,
    path_bytes_max: int = PATH_BYTES_MAX,
    component_bytes_max: int = COMPONENT_BYTES_MAX,
    argument: str = _ANY_ARGUMENT,
) -> str:
    """Return the normalized form of a path: add a missing leading slash, and remove one trailing slash.

    Raise InvalidPath for an empty component, ``.`` or ``..``, a NUL character, invalid UTF-8, or an excessive length.
    """
    path = str(path) if isinstance(path, PurePosixPath) else path
    if isinstance(path, str) and is_simple(path, min(path_bytes_max, component_bytes_max)):
        return path
    try:
        size = len(path.encode("utf-8"))
    except UnicodeEncodeError as error:
        raise InvalidPath(f"path {path!r} is not valid UTF-8: {error.reason}") from None
    except AttributeError:
        raise TypeError(f"{argument} must be a str or a PurePosixPath, not {type(path).__name__}") from None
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


def normalize_target(path: StorePath, *, argument: str = _ANY_ARGUMENT) -> str:
    """Like ``normalize``, for a path that a client is about to create or write.

    On Windows, a backslash or a drive letter comes from a local path or from ``os.path.join``, and the name could not
    be downloaded again. Raise InvalidPath for those.
    """
    normal = normalize(path, argument=argument)
    if sys.platform == "win32" and re.search(r"\\|^/[A-Za-z]:|/[A-Za-z]:(/|$)", normal):
        raise InvalidPath(
            f"{path} has a backslash or a drive letter, but a path in the store is written as /DIR/FILE",
            outcome="not_applied",
        )
    return normal


def has_trailing_slash(path: object) -> bool:
    """Return True if ``path`` is spelled as a directory. A ``PurePosixPath`` has lost its slash."""
    return isinstance(path, str) and path.endswith("/")


def reject_trailing_slash(path: StorePath) -> None:
    """Raise IsADirectory, as open(2) does, if the path of a file that is about to be written ends with a slash."""
    if has_trailing_slash(path):
        error = IsADirectory(
            f"{path} ends with a slash, so it names a directory: add the name of the file", outcome="not_applied"
        )
        set_filenames(error, normalize(path))
        raise error


def normalize_file_target(path: StorePath, *, argument: str = _ANY_ARGUMENT) -> str:
    """Like ``normalize_target``, for a file. Also raises IsADirectory."""
    reject_trailing_slash(path)
    return normalize_target(path, argument=argument)


def normalize_move_target(path: StorePath, *, argument: str = _ANY_ARGUMENT) -> str:
    """Like ``normalize_target``, but keep a trailing slash, whose meaning depends on the type of the source."""
    normal = normalize_target(path, argument=argument)
    return join(normal, "") if has_trailing_slash(path) else normal


def into_directory(target: StorePath, name: str) -> str:
    """Return the normalized path of a file named ``name`` that is sent to ``target``: inside it if it ends with a
    slash, and otherwise ``target`` itself."""
    normal = normalize(target)
    return normalize(join(normal, name)) if has_trailing_slash(target) else normal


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
    """Split a normalized path into parent and name: ``/a/b`` gives ``("/a", "b")``, ``/a`` gives ``("/", "a")``."""
    parent, _, name = path.rpartition("/")
    return parent or ROOT, name


def components(path: str) -> list[str]:
    """Return the components of a normalized path; the root has none."""
    return [] if path == ROOT else path[1:].split("/")


def tree_order_key(path: str) -> str:
    """Return a sort key that orders a directory, then its descendants, then its next sibling, comparing names bytewise.
    Exports, recursive listings and backups have this order."""
    return path.replace("/", "\0")  # NUL sorts before every character of a name


def join(parent: str, name: str) -> str:
    return f"/{name}" if parent == ROOT else f"{parent}/{name}"


def relative_to(path: str, ancestor: str) -> str:
    """Return a normalized path relative to its ``ancestor``: ``/a/b/c`` relative to ``/a`` is ``b/c``."""
    return path.removeprefix(ancestor).lstrip("/")


def is_inside(path: str, ancestor: str) -> bool:
    """Return True if ``path`` is ``ancestor`` or one of its descendants. Both paths must be normalized."""
    return path == ancestor or ancestor == ROOT or path.startswith(ancestor + "/")


def ancestors(path: str) -> Iterator[str]:
    """Yield the ancestor directories of a normalized path, from its parent up to the root."""
    while path != ROOT:
        path = split(path)[0]
        yield path


def with_name_suffix(path: str, suffix: str) -> str:
    """Return the path for a conflicting copy of a file: ``report (suffix).txt``. Truncate a name that gets too long."""
    directory, slash, name = path.rpartition("/")
    stem, dot, extension = name.rpartition(".")
    rest = f" ({suffix}){dot}{extension}"
    if not stem or len(rest.encode()) >= COMPONENT_BYTES_MAX:
        stem, rest = name, f" ({suffix})"
    return (
        f"{directory}{slash}{stem.encode()[: COMPONENT_BYTES_MAX - len(rest.encode())].decode('utf-8', 'ignore')}{rest}"
    )
