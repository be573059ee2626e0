"""Maps paths in the store to local paths. Some names are invalid on Windows, and some file systems treat different
names as the same file, as macOS and Windows usually do for ``README`` and ``readme``."""

import tempfile
import unicodedata
from collections.abc import Iterable
from pathlib import Path

from raftfs.common import paths
from raftfs.common.disk import windows_paths
from raftfs.errors import InvalidPath


def safe_local_path(top: Path, relative: str) -> Path:
    """Return the local path below ``top`` for a relative path in the store. Raises InvalidPath if the path would escape
    from ``top`` or would be misinterpreted on Windows."""
    names = paths.components(paths.normalize(relative))
    for name in names:
        windows_paths.require_valid_name(name)
    return top.joinpath(*names)


def ancestor_paths(name: str) -> list[str]:
    """Return the ancestors of a path: ``["a/b", "a"]`` for ``a/b/c``."""
    parts = name.split("/")
    return ["/".join(parts[:length]) for length in range(len(parts) - 1, 0, -1)]


def casefold_name(name: str) -> str:
    """Return a key that is equal for all names that a file system may treat as the same."""
    return unicodedata.normalize("NFD", unicodedata.normalize("NFD", name).casefold())


def find_name_collisions(top: Path, names: Iterable[str]) -> dict[str, InvalidPath]:
    """Return an error for each of these relative paths that would share a file below ``top`` with another one. Blocks
    briefly. Raises OSError."""
    seen: dict[str, str] = {}
    collisions = {}
    for name in names:
        first = seen.setdefault(casefold_name(name), name)
        if first != name and _file_system_conflates_names(top, first, name):
            for one, other in ((first, name), (name, first)):
                collisions[one] = InvalidPath(
                    f"{one!r} and {other!r} would be the same file in {top}: rename one of them in the store, or "
                    "download them into different directories"
                )
    return collisions


def _file_system_conflates_names(top: Path, *names: str) -> bool:
    """Return True if the file system at ``top`` (or its nearest existing ancestor) treats two names as the same."""
    one, other = next(pair for pair in zip(*(name.split("/") for name in names), strict=True) if len({*pair}) == 2)
    nearest = next(path for path in (top, *top.absolute().parents) if path.is_dir())
    with tempfile.TemporaryDirectory(prefix=".raftfs-", dir=nearest) as trial:
        Path(trial, one).touch()
        return Path(trial, other).exists()
