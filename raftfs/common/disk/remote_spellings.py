"""Recognizes the ways in which raftfs and other tools spell a remote location, so that none is mistaken for a path.

``s3://backups/nightly`` and ``nas:backups`` are valid relative paths, but whoever writes them does not want a directory
named ``s3:``. The decision depends only on the text. A path that starts with ``/`` or ``./`` is never remote.
"""

import os
import re
from pathlib import Path
from typing import Final

from raftfs.errors import InvalidPath

_REMOTE: Final = re.compile(
    r"""
      [\w.+@-]{2,} : (/ | \Z)                   # a URL, NAME:/PATH or NAME:; a single letter is a drive on Windows
    | [\w.+-]+ @ [\w.-]+ : (?! \d\d\b | \s)     # user@host:dir
    | ([\w.+-]+ @)? \[ [0-9a-fA-F:.]+ \] :      # an IPv6 address
    | \d{1,3} (\.\d{1,3}){3} :                  # an IPv4 address
    | : [a-z][a-z0-9]+ [:,]                     # rclone's :backend:path
    | [^\W\d] [\w.+-]+ :                        # host:dir, NAME:PATH or restic's s3:host/bucket,
      (?! \s )                                  # but not "Re: hello",
      (?! (?<= [\dT_.-] \d : ) [0-5]\d (?!\d) ) # or a time of day, as in backup-14:30
    """,
    re.VERBOSE,
)
_URL: Final = re.compile(r"[\w.+-]{2,}://")


def is_remote(text: str) -> bool:
    """Return True if ``text`` looks like a URL, or like a path after the name of a host or a connection."""
    return _REMOTE.match(text) is not None


def is_url(text: str) -> bool:
    return _URL.match(text) is not None


def require_local(path: str | os.PathLike[str], advice: str = "") -> Path:
    """Return a local path that a user has given. Raises InvalidPath, with ``advice``, if it looks remote."""
    text = os.fspath(path)
    if not is_remote(text):
        return unambiguous(Path(text))
    # A Path object drops a leading "./".
    literal = f"./{Path(text)}" if isinstance(path, str) else Path(text).absolute()
    if os.path.lexists(text):
        way_out = f"A local path of that name exists; to use it, write {literal}"
    else:
        way_out = f"For a local path of that name, write {literal}"
    sentences = [f"{text} looks like a remote location, but a local path is required", advice, way_out]
    raise InvalidPath(". ".join(filter(None, sentences)), outcome="not_applied")


def require_local_destination(path: str | os.PathLike[str]) -> Path:
    """Like ``require_local``, for the destination of a download. Programs build Path objects from the names of stored
    files, such as ``notes:v2.txt``, so those are rejected only if they may be what is left of a URL: ``s3:/bucket``."""
    if isinstance(path, str):
        return require_local(path)
    found = Path(path)
    if len(found.parts) > 1 and found.parts[0].endswith(":"):
        return require_local(found)
    return found


def unambiguous(path: Path) -> Path:
    """Return a path that is known to be local in a form that ``require_local`` accepts."""
    return path.absolute() if is_remote(str(path)) else path
