"""Formatting of counts and decoding errors for messages. Imports nothing from raftfs, so every package can use it."""

import re
from typing import Final

NO_MAJORITY: Final = "a majority of the members is unreachable, or is still electing a leader"
"""Starts the error of a read or write that has found no leader. A server cannot tell the two causes apart."""

_TYPE_DESCRIPTIONS: Final = {
    "int": "an integer",
    "float": "a number",
    "str": "a string",
    "bool": "a boolean",
    "array": "a list",
    "object": "an object",
}


def plural(count: int, noun: str, nouns: str | None = None) -> str:
    """Return a count with its noun: "1 file", "2 files". ``nouns`` is the plural, if that is irregular."""
    return f"{count} {noun if count == 1 else nouns or _regular_plural(noun)}"


def _regular_plural(noun: str) -> str:
    if noun.endswith("y") and not noun.endswith(("ay", "ey", "oy")):
        return f"{noun[:-1]}ies"
    return f"{noun}s"


def human_bytes(count: int) -> str:
    size = float(count)
    for unit in ("B", "KiB", "MiB", "GiB"):
        if size < 1024:
            return f"{size:.0f} {unit}" if unit == "B" else f"{size:.1f} {unit}"
        size /= 1024
    return f"{size:.1f} TiB"


def describe_decode_error(error: BaseException) -> str:
    """Describe a msgspec error in plain English instead of its notation ("Expected `int`, got `str` - at `$.x`")."""
    text, _, path = str(error).partition(" - at `")
    field = path.rstrip("`").rpartition("$")[2].lstrip(".")
    subject = f"the field {field}" if field else "the content"
    if found := re.fullmatch(r"Expected `(.+)`, got `(.+)`", text):
        expected, actual = (
            " or ".join(_TYPE_DESCRIPTIONS.get(kind, kind) for kind in side.split(" | ")) for side in found.groups()
        )
        return f"{subject} must be {expected}, but is {actual}"
    if found := re.fullmatch(r"Object (missing required|contains unknown) field `(.*)`", text):
        state = "missing" if found[1] == "missing required" else "unknown"
        return f"the field {f'{field}.' if field else ''}{found[2]} is {state}"
    if "truncated" in text:
        return "the content is incomplete"
    if text.startswith("JSON is malformed"):
        return "the content is not valid JSON"
    return f"{subject} has an invalid value"


def describe_duration(duration_ms: int) -> str:
    for unit, unit_ms in (("days", 86_400_000), ("hours", 3_600_000), ("minutes", 60_000)):
        if duration_ms > 2 * unit_ms:
            return f"{-(-duration_ms // unit_ms)} {unit}"
    return f"{-(-duration_ms // 1000)} s"
