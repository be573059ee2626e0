"""The local paths for paths of the store. Some names cannot exist on this machine, and some directories take two names
for one, as those of macOS and Windows usually do for ``README`` and ``readme``."""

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

_NOT_ON_WINDOWS: Final = re.compile(
    r'[\x00-\x1f<>:"\\|?*]|[. ]$|^(con|prn|aux|nul|conin\$|conout\$|(com|lpt)[0-9\xb9\xb2\xb3]) *(\.|$)', re.IGNORECASE
)
"""Characters that Windows does not allow or gives a meaning, ends that it drops, and names of devices."""


def local_path(top: Path, below: str) -> Path:
    """Return the local path, below ``top``, of a path of the store. Raises InvalidPath for one that would lead out of
    ``top``, or that Windows would understand in another way."""
    names = paths.components(paths.normalize(below))
    if sys.platform == "win32":
        for name in names:
            if _NOT_ON_WINDOWS.search(name):
                raise InvalidPath(
                    f"{name!r} is not a valid file name on Windows: rename it in the store, or download it under "
                    "a different name"
                )
    return top.joinpath(*names)


def parents_of(name: str) -> list[str]:
    """Return the directories above a path: ``["a/b", "a"]`` for ``a/b/c``."""
    parts = name.split("/")
    return ["/".join(parts[:length]) for length in range(len(parts) - 1, 0, -1)]


def folded(name: str) -> str:
    """Return a text that is the same for all names that a directory may take for one."""
    return unicodedata.normalize("NFD", unicodedata.normalize("NFD", name).casefold())


def check(top: Path, names: Iterable[str]) -> None:
    """Check that the files and directories with these names, relative to ``top``, can all be there at the same time.
    Blocks for a moment. Raises InvalidPath if not, and OSError."""
    seen: dict[str, str] = {}
    for name in names:
        if sys.platform == "win32":
            local_path(top, name)
        other = seen.setdefault(folded(name), name)
        if other != name and _are_one(top, other, name):
            raise InvalidPath(
                f"{other!r} and {name!r} would be the same file in {top}: rename one of them in the store, or "
                "download them into different directories"
            )


def _are_one(top: Path, *names: str) -> bool:
    """Return True if ``top``, or the nearest directory above it that exists, takes two names for one."""
    one, other = next(pair for pair in zip(*(name.split("/") for name in names), strict=True) if len({*pair}) == 2)
    nearest = next(folder for folder in (top, *top.absolute().parents) if folder.is_dir())
    with tempfile.TemporaryDirectory(prefix=".raftfs-", dir=nearest) as trial:
        Path(trial, one).touch()
        return Path(trial, other).exists()
