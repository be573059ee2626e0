"""Reads user-written TOML files, and names the look-alike characters that text from a web page or a chat brings."""

from __future__ import annotations

import re
import tomllib
import unicodedata
from pathlib import Path
from typing import Any, Final

from raftfs.common.disk import text_files

_POSITION: Final = re.compile(r"\(at line (\d+), column (\d+)\)")  # the error has attributes only from Python 3.14
_REMEDY_BY_CATEGORY: Final = {
    "Zs": "replace it with an ordinary space",
    "Cf": "delete this invisible character",
    "Pi": "replace it with a straight quote",
    "Pf": "replace it with a straight quote",
    "Pd": "replace it with a hyphen",
}


def read(path: Path) -> dict[str, Any]:
    """Raises OSError and ValueError."""
    text = text_files.read(path)
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        character = _character_at_error(text, error)
        if character.isascii() or (remedy := _REMEDY_BY_CATEGORY.get(unicodedata.category(character))) is None:
            raise
        raise ValueError(
            f"{error}: found a {unicodedata.name(character).lower()} (U+{ord(character):04X}); {remedy}"
        ) from None


def _character_at_error(text: str, error: tomllib.TOMLDecodeError) -> str:
    """Return "" for an error at the end of a line or of the text."""
    position = _POSITION.search(str(error))
    if position is None:
        return ""
    line = text.split("\n")[int(position[1]) - 1]
    column = int(position[2])
    return line[column - 1 : column]
