"""Parses HTTP byte ranges (RFC 9110, section 14)."""

from __future__ import annotations

import re
from typing import Final

from raftfs.errors import InvalidRequest, RangeNotSatisfiable
from raftfs.limits import HEADER_DIGITS_MAX

_OFFSET_PATTERN: Final = f"([0-9]{{1,{HEADER_DIGITS_MAX}}})"
_RANGE_SPEC: Final = re.compile(rf"[ \t]*(?:{_OFFSET_PATTERN}-{_OFFSET_PATTERN}?|-{_OFFSET_PATTERN})[ \t]*")


def parse_range(text: str | None, size: int) -> tuple[int, int] | None:
    """Return the range [start, stop) that a Range header selects in a file of ``size`` bytes; None for the whole file.

    As the RFC allows, multiple ranges and units other than bytes select the whole file. Raises InvalidRequest for a
    malformed range, and RangeNotSatisfiable for a range outside the file.
    """
    if text is None:
        return None
    unit, equals, specs = text.partition("=")
    if not equals:
        raise InvalidRequest(f"Range: {text!r} does not have the form bytes=0-99, bytes=100- or bytes=-100")
    if unit.strip().lower() != "bytes":
        return None
    ranges = [_parse_range_spec(spec, text) for spec in specs.split(",") if spec.strip()]
    if not ranges:
        raise InvalidRequest(f"Range: {text!r} does not specify a range")
    if len(ranges) > 1:
        return None
    start, last = ranges[0]
    if start is None:
        assert last is not None
        if last == 0:
            raise RangeNotSatisfiable("the range is empty: it requests the last 0 bytes of the file")
        # An empty file is sent whole, because Content-Range cannot express an empty range.
        return (max(0, size - last), size) if size else None
    if start >= size:
        raise RangeNotSatisfiable(f"the range starts at byte {start}, but the file is only {size} bytes long")
    return start, size if last is None else min(last + 1, size)


def _parse_range_spec(spec: str, text: str) -> tuple[int | None, int | None]:
    """Return (first, last) of one range. For a suffix range, ``first`` is None and ``last`` is its length."""
    match = _RANGE_SPEC.fullmatch(spec)
    if match is None:
        raise InvalidRequest(
            f"Range: {text!r} contains {spec.strip()!r}, which does not have the form 0-99, 100- or -100"
        )
    if match[3] is not None:
        return None, int(match[3])
    first, last = int(match[1]), int(match[2]) if match[2] else None
    if last is not None and last < first:
        raise InvalidRequest(f"Range: {text!r} ends before it begins")
    return first, last
