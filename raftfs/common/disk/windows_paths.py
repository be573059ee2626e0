"""How Windows spells local paths and patterns. On other systems, each function leaves its argument as it is.

A backslash separates names, names ignore case, and the shell expands neither ``~`` nor wildcards. Whatever could be
read in two ways is rejected: a pattern that silently matches nothing would let ``sync --delete`` delete files.
"""

import errno
import os
import re
import sys
from typing import Final
lazy import glob

from raftfs.errors import InvalidPath, InvalidRequest

IGNORES_CASE: Final = sys.platform == "win32"
"""Whether exclude patterns ignore case."""

_INVALID_NAME: Final = (
    r'(?i)[\x00-\x1f<>:"\\|?*]|[. ]$|^(con|prn|aux|nul|conin\$|conout\$|(com|lpt)[0-9\xb9\xb2\xb3]) *(\.|$)'
)
"""Matches what Windows forbids or reinterprets: reserved characters, a trailing dot or space, and device names."""


def require_valid_name(name: str) -> None:
    """Raise InvalidPath if a name from the store cannot be that of a local file."""
    if sys.platform == "win32" and re.search(_INVALID_NAME, name):
        raise InvalidPath(
            f"{name!r} is not a valid file name on Windows: rename it in the store, or download it under a different "
            "name"
        )


def expand_home(word: str) -> str:
    """Expand ``~`` in a command's argument. Names such as ``~$report.docx`` are common, and name no user."""
    if sys.platform == "win32" and word[:2] in ("~", "~/", "~\\"):
        return os.path.expanduser(word)
    return word


def has_wildcards(word: str) -> bool:
    """Return True if a command's argument has wildcards that a Unix shell would have expanded."""
    if sys.platform == "win32":
        _, path = os.path.splitdrive(word)  # the prefix \\?\ is not a pattern
        return "*" in path or "?" in path
    return False


def expand_wildcards(word: str) -> list[str]:
    """Return the local paths that a command's argument matches. As in other Windows programs, only ``*`` and ``?`` are
    wildcards, they also match a leading dot, and ``*.*`` matches all names. Raises FileNotFoundError."""
    if not has_wildcards(word):
        return [word]
    drive, path = os.path.splitdrive(word)
    pattern = re.sub(r"(?<![^\\/])\*\.\*(?![^\\/])", "*", path).replace("[", "[[]")
    found = sorted(glob.glob(drive + pattern, include_hidden=True))
    if not found:
        raise FileNotFoundError(errno.ENOENT, "no files match", word)
    return found


def to_rsync_pattern(pattern: str) -> str:
    """Return an exclude pattern with slashes as separators. Raises InvalidRequest."""
    if sys.platform == "win32":
        if "\\[" in pattern or "\\]" in pattern:
            raise InvalidRequest(
                f"the pattern {pattern} is ambiguous on Windows: write / between names, and [[] for a literal [",
                outcome="not_applied",
            )
        translated = pattern.replace("\\", "/")
        if re.search(r"^[A-Za-z]:|^~/", translated):
            raise InvalidRequest(
                f"the pattern {pattern} cannot match any name: write it relative to the synced directory, such as "
                "build\\cache, or \\build for its top level only",
                outcome="not_applied",
            )
        return translated
    return pattern
