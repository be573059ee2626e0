"""Parses sizes and times in arguments, such as ``10M`` and ``12h``."""

from __future__ import annotations

import re
from typing import Final

_BYTES: Final = {"": 1, "K": 1024, "M": 1024**2, "G": 1024**3, "T": 1024**4}
_SECONDS: Final = {"s": 1, "m": 60, "h": 3600, "d": 86_400, "w": 7 * 86_400}


def read_bytes(text: str) -> int | None:
    """Return the bytes in a text: 1048576 for ``1M``. None if it is not a size."""
    found = re.fullmatch(r"([0-9]{1,15})([KMGT]?)", text)
    return None if found is None else int(found[1]) * _BYTES[found[2]]


def read_seconds(text: str, unit: str = "") -> int | None:
    """Return the seconds in a text: 43200 for ``12h``. None if it is not a time. ``unit`` is the unit of a plain
    number; without it, a plain number is not a time."""
    found = re.fullmatch(r"([0-9]{1,9})([smhdw]?)", text)
    return None if found is None or not (found[2] or unit) else int(found[1]) * _SECONDS[found[2] or unit]
