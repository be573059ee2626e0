"""Parsers for size and duration arguments, such as ``10M`` and ``12h``."""

from __future__ import annotations

import re
from typing import Final

_BYTES_BY_UNIT: Final = {"": 1, "K": 1024, "M": 1024**2, "G": 1024**3, "T": 1024**4}
_SECONDS_BY_UNIT: Final = {"s": 1, "m": 60, "min": 60, "h": 3600, "d": 86_400, "w": 7 * 86_400}


def parse_size(text: str) -> int | None:
    """Parse a size such as ``1M`` into bytes (1048576). Return None if it is invalid."""
    found = re.fullmatch(r"([0-9]{1,15})([KMGT]?)", text)
    return None if found is None else int(found[1]) * _BYTES_BY_UNIT[found[2]]


def parse_duration(text: str, unit: str = "") -> int | None:
    """Parse a duration such as ``12h`` into seconds, or return None. A bare number requires a default ``unit``."""
    found = re.fullmatch(r"([0-9]{1,9})(min|[smhdw]?)", text)
    return None if found is None or not (found[2] or unit) else int(found[1]) * _SECONDS_BY_UNIT[found[2] or unit]


def parse_rule_age(text: str) -> int | None:
    """Like ``parse_duration``, but minutes must be written ``min``. Someone who means months by ``6m`` would otherwise
    delete nearly all files."""
    return None if text.endswith("m") else parse_duration(text)


def format_rule_age(seconds: int) -> str:
    """Return the exact age as ``parse_rule_age`` accepts it, in days at most."""
    unit = next(unit for unit in ("d", "h", "min", "s") if seconds % _SECONDS_BY_UNIT[unit] == 0)
    return f"{seconds // _SECONDS_BY_UNIT[unit]}{unit}"
