"""Reads user-written TOML files, and names the look-alike characters that text from a web page or a chat brings."""

import tomllib
import unicodedata
from pathlib import Path
from typing import Any, Final

from raftfs.common.disk import text_files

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
        character = error.doc[error.pos : error.pos + 1]  # empty at the end of the text
        if character.isascii() or (remedy := _REMEDY_BY_CATEGORY.get(unicodedata.category(character))) is None:
            raise
        raise ValueError(
            f"{error}: found a {unicodedata.name(character).lower()} (U+{ord(character):04X}); {remedy}"
        ) from None
