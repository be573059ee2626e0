"""The parsers for all durations and sizes that people write: in commands, apply files and configuration files.

docs/reference/units.md defines the units. Kubernetes quantities and S3 requests have grammars of their own. The
dashboard repeats this one in ``static/common/amounts.js``.
"""

import re
from collections.abc import Callable
from typing import Final, TypeAlias

from raftfs.errors import InvalidRequest

DAY_S: Final = 86_400
YEAR_S: Final = 365 * DAY_S

OnBareM: TypeAlias = Callable[[str], object]
"""Called with a warning for a duration such as ``6m``, whose author may mean months. It is then read as minutes."""

_AMOUNT_MAX: Final = 2**63 - 1  # of bytes or milliseconds
_NUMBER: Final = r"\d{1,19}(?:\.\d{1,19})?|\.\d{1,19}"

_MS_BY_UNIT: Final = {
    name: length_ms
    for names, length_ms in (
        ("ms", 1),
        ("s sec secs second seconds", 1000),
        ("m min mins minute minutes", 60_000),
        ("h hr hrs hour hours", 3_600_000),
        ("d day days", DAY_S * 1000),
        ("w week weeks", 7 * DAY_S * 1000),
        ("mo month months", 30 * DAY_S * 1000),
        ("y yr yrs year years", YEAR_S * 1000),
    )
    for name in names.split()
}
_DURATION_PART: Final = re.compile(rf"({_NUMBER})\s*([A-Za-z]+)")
_DURATION: Final = re.compile(rf"{_DURATION_PART.pattern}(?:,?\s*(?:and\s+)?{_DURATION_PART.pattern}){{0,7}}")
_SIZE: Final = re.compile(rf"({_NUMBER})\s*(?:([KMGTP])(iB|i|B)?|B|bytes?)?", re.IGNORECASE)


def accept_minutes(_warning: str) -> None:
    """The ``OnBareM`` for a duration that does no harm if it is shorter than intended, such as a timeout."""


def parse_duration(text: str, *, unit: str | None = None, on_bare_m: OnBareM | None = None) -> float:
    """Return the seconds in a duration such as ``90min``, ``1h30m``, ``1.5 days`` or ``7y``. Raises InvalidRequest.

    ``unit``: that of a plain number, which is otherwise rejected. ``6m`` is rejected unless the caller decides, with
    ``on_bare_m``, how to treat someone who means months.
    """
    return _parse_ms(text, unit, on_bare_m) / 1000


def parse_whole_seconds(text: str, *, unit: str | None = None, on_bare_m: OnBareM | None = None) -> int:
    """Like ``parse_duration``, but reject fractions of a second."""
    seconds, rest_ms = divmod(_parse_ms(text, unit, on_bare_m), 1000)
    if rest_ms:
        raise InvalidRequest(f"{text!r} is not a whole number of seconds")
    return seconds


def format_duration(seconds: int) -> str:
    """Return the exact duration, in days at most, in a form that the parsers accept."""
    unit = next(unit for unit in ("d", "h", "min", "s") if seconds * 1000 % _MS_BY_UNIT[unit] == 0)
    return f"{seconds * 1000 // _MS_BY_UNIT[unit]}{unit}"


def parse_size(text: str) -> int:
    """Return the bytes in a size such as ``4096``, ``50GiB`` or ``1.5T``. Raises InvalidRequest.

    As in GNU coreutils, ``G`` and ``GiB`` are powers of 1024, and ``GB`` is a power of 1000.
    """
    found = _SIZE.fullmatch(text.strip())
    if found is None:
        raise InvalidRequest(f"{text!r} is not a size such as 500000, 10M, 50GiB or 1.5T")
    number, prefix, suffix = found.groups("")
    if not prefix:
        if number.partition(".")[2].strip("0"):
            raise InvalidRequest(f"{text!r} is not a whole number of bytes: add a unit, as in 1.5G")
        return _scale(text, number, 1)
    base = 1000 if suffix.upper() == "B" else 1024
    return _scale(text, number, base ** " KMGTP".index(prefix.upper()))


def parse_count(text: str) -> int:
    """Return a number of files, such as ``5000`` or ``10K`` (10,240). Raises InvalidRequest."""
    if not re.fullmatch(r"[0-9]+[KMGT]?", text):
        raise InvalidRequest(f"{text!r} is not a number such as 5000 or 10K")
    return parse_size(text)


def _parse_ms(text: str, unit: str | None, on_bare_m: OnBareM | None) -> int:
    stripped = text.strip()
    if unit is not None and re.fullmatch(_NUMBER, stripped):
        stripped += unit
    parts = _DURATION_PART.findall(stripped) if _DURATION.fullmatch(stripped) else []
    if not parts or any(name.lower() not in _MS_BY_UNIT for _, name in parts):
        raise InvalidRequest(f"{text!r} is not a duration such as 10s, 90min, 1h30m, 7d, 6mo or 7y")
    total_ms = sum(_scale(text, number, _MS_BY_UNIT[name.lower()]) for number, name in parts)
    if total_ms > _AMOUNT_MAX:
        raise InvalidRequest(f"{text!r} is too large")
    _guard_bare_m(text, parts, on_bare_m)
    return total_ms


def _guard_bare_m(text: str, parts: list[tuple[str, str]], on_bare_m: OnBareM | None) -> None:
    """``m`` clearly means minutes only beside hours or seconds, as in ``1h30m``. ``M`` and ``1y6m`` are never valid."""
    lengths_ms = [_MS_BY_UNIT[name.lower()] for _, name in parts if name.lower() != "m"]
    has_clock_unit = any(length_ms < _MS_BY_UNIT["d"] for length_ms in lengths_ms)
    has_calendar_unit = any(length_ms >= _MS_BY_UNIT["mo"] for length_ms in lengths_ms)
    for number, name in parts:
        if name.lower() != "m" or (has_clock_unit and not has_calendar_unit):
            continue
        advice = f"write {number}min for minutes, or {number}mo for months"
        if on_bare_m is None or name == "M" or has_calendar_unit:
            raise InvalidRequest(f"{text!r} is ambiguous: {advice}")
        on_bare_m(f"{number}m means {number} minutes, not months: {advice}")


def _scale(text: str, number: str, factor: int) -> int:
    """Multiply a decimal number exactly, and round the product up, so that only zero becomes zero."""
    whole, _, fraction = number.partition(".")
    product: int = -(-int(whole + fraction) * factor // 10 ** len(fraction))
    if product > _AMOUNT_MAX:
        raise InvalidRequest(f"{text!r} is too large")
    return product
