"""Names of files in the store: how they are printed, and how they are told from local files."""

from __future__ import annotations

import re
from typing import Final, Protocol

from raftfs import paths
from raftfs.errors import InvalidPath

_STEERING: Final = r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]"
"""Control characters, line separators, characters that change the direction of text, and halves of surrogate pairs."""


IN_STORE: Final = "raftfs:"


def in_store(word: str) -> str | None:
    """Return the path in the store if ``word`` begins with ``raftfs:``, else None.

    That is ``/a`` for ``raftfs:/a``, and also for ``raftfs:///a``, as programs with fsspec write it. Raises InvalidPath
    if it names a server.
    """
    if not word.startswith(IN_STORE):
        return None
    path = word[len(IN_STORE) :]
    if path.startswith("//") and not path.startswith("///"):
        raise InvalidPath(
            f"{word} includes a server name: write the path as {IN_STORE}/PATH, and select the server with --endpoint"
        )
    return path[2:] if path.startswith("///") else path if path.startswith("/") else f"/{path}"


class Named(Protocol):
    """An ``Entry``, or another object with the same three fields."""

    @property
    def path(self) -> str: ...
    @property
    def name(self) -> str: ...
    @property
    def type(self) -> str: ...


def shown_name(entry: Named, top: str) -> str:
    """Return the name of an entry in a list of ``top``, a normal path. A directory's name ends with a slash."""
    below = paths.below(entry.path, top) or entry.name
    return f"{below}/" if entry.type == "directory" else below


def printable(text: str, kept: str = "\n\t") -> str:
    """Escape characters with which names from other users could control the terminal, or break a line of output in two.
    All other characters stay, so that a printed name can be used as an argument."""
    return re.sub(_STEERING, lambda found: found[0] if found[0] in kept else _escaped(found[0]), text)


def _escaped(character: str) -> str:
    return character.encode("unicode_escape", "surrogatepass").decode()
