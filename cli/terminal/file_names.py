"""Printing of store file names."""

import re
from typing import Final, Protocol

from raftfs.common import paths

_UNPRINTABLE: Final = r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]"
"""Control characters, line separators, bidirectional text controls and lone surrogates."""


class EntryLike(Protocol):
    @property
    def path(self) -> str: ...
    @property
    def name(self) -> str: ...
    @property
    def type(self) -> str: ...


def display_name(entry: EntryLike, top: str) -> str:
    """Return an entry's path relative to ``top``, a normalized path. A directory's name ends with a slash."""
    below = paths.relative_to(entry.path, top) or entry.name
    return f"{below}/" if entry.type == "directory" else below


def printable(text: str, allowed: str = "\n\t") -> str:
    """Escape control characters, except those in ``allowed``, so that another user's file name cannot control the
    terminal or split a line. Other characters are unchanged, so that a printed name can be reused as an argument."""
    return re.sub(_UNPRINTABLE, lambda found: found[0] if found[0] in allowed else _escape_character(found[0]), text)


def _escape_character(character: str) -> str:
    return character.encode("unicode_escape", "surrogatepass").decode()
