"""Maps paths in the store to local paths. Some names are invalid on Windows, and some file systems treat different
names as the same file, as macOS and Windows usually do for ``README`` and ``readme``."""

from __future__ import annotations

import re
import sys
import tempfile
import unicodedata
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from raftfs import paths
from raftfs.errors import InvalidPath

_INVALID_ON_WINDOWS: Final = re.compile(
    r'[\x00-\x1f<>:"\\|?*]|[. ]$|^(con|prn|aux|nul|conin\$|conout\$|(com|lpt)[0-9\xb9\xb2\xb3]) *(\.|$)', re.IGNORECASE
)
"""Matches what Windows forbids or reinterprets: reserved characters, a trailing dot or space, and device names."""


def safe_local_path(top: Path, relative: str) -> Path:
    """Return the local path below ``top`` for a relative path in the store. Raises InvalidPath if the path would escape
    from ``top`` or would be misinterpreted on Windows."""
    names = paths.components(paths.normalize(relative))
    if sys.platform == "win32":
        for name in names:
            if _INVALID_ON_WINDOWS.search(name):
                raise InvalidPath(
                    f"{name!r} is not a valid file name on Windows: rename it in the store, or download it under "
                    "a different name"
                )
    return top.joinpath(*names)


def ancestor_paths(name: str) -> list[str]:
    """Return the ancestors of a path: ``["a/b", "a"]`` for ``a/b/c``."""
    parts = name.split("/")
    return ["/".join(parts[:length]) for length in range(len(parts) - 1, 0, -1)]


def casefold_name(name: str) -> str:
    """Return a key that is equal for all names that a file system may treat as the same."""
    return unicodedata.normalize("NFD", unicodedata.normalize("NFD", name).casefold())


def check_name_collisions(top: Path, names: Iterable[str]) -> None:
    """Raise InvalidPath unless all these relative paths can coexist below ``top``. Blocks briefly. Raises OSError."""
    seen: dict[str, str] = {}
    for name in names:
        if sys.platform == "win32":
            safe_local_path(top, name)
        other = seen.setdefault(casefold_name(name), name)
        if other != name and _file_system_conflates_names(top, other, name):
            raise InvalidPath(
                f"{other!r} and {name!r} would be the same file in {top}: rename one of them in the store, or "
                "download them into different directories"
            )


def _file_system_conflates_names(top: Path, *names: str) -> bool:
    """Return True if the file system at ``top`` (or its nearest existing ancestor) treats two names as the same."""
    one, other = next(pair for pair in zip(*(name.split("/") for name in names), strict=True) if len({*pair}) == 2)
    nearest = next(path for path in (top, *top.absolute().parents) if path.is_dir())
    with tempfile.TemporaryDirectory(prefix=".raftfs-", dir=nearest) as trial:
        Path(trial, one).touch()
        return Path(trial, other).exists()
