"""Conditional requests and byte ranges (RFC 9110, sections 13 and 14), for the HTTP API, S3 and WebDAV.

Each protocol supplies its own ETags, decides whether to reject or ignore a malformed header, and has its own errors.
Evaluate a condition on the version whose data is sent: another request may already see another version.
"""

import re
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Final, Literal, NamedTuple, TypeAlias

from raftfs.common.http.proxies import Headers
from raftfs.errors import InvalidRequest, RangeNotSatisfiable
from raftfs.limits import FILE_BYTES_MAX, HEADER_DIGITS_MAX

ConditionName: TypeAlias = Literal["If-Match", "If-Unmodified-Since", "If-None-Match", "If-Modified-Since"]
CONDITION_NAMES: Final = ("If-Match", "If-Unmodified-Since", "If-None-Match", "If-Modified-Since")
NOT_MODIFIED_NAMES: Final = ("If-None-Match", "If-Modified-Since")
"""The conditions whose failure a read reports with 304 Not Modified instead of 412 Precondition Failed."""

_ETAG_LIST_ITEM: Final = re.compile(r'\s*(?:(W/)?("[^\x00-\x20"\x7f]*")\s*)?(?:,|\Z)')
_RANGE_SPEC: Final = re.compile(r"(?P<first>[0-9]*)-(?P<last>[0-9]*)")


def parse_etags(name: str, text: str) -> list[tuple[bool, str]] | None:
    """Parse ETags into (is weak, quoted tag) pairs, or None for ``*``. Skips empty items. Raises InvalidRequest."""
    if text.strip() == "*":
        return None
    tags, position = [], 0
    while position < len(text):
        match = _ETAG_LIST_ITEM.match(text, position)
        if match is None:
            raise InvalidRequest(f'{name}: {text!r} is not a comma-separated list of ETags such as "r12"')
        if match[2] is not None:
            tags.append((match[1] is not None, match[2]))
        position = match.end()
    return tags


def etag_matches(name: str, text: str, etag: str) -> bool:
    """Return True if ``text``, the value of the header ``name``, matches the quoted ``etag``. Only If-None-Match
    accepts a weak ETag. Raises InvalidRequest."""
    tags = parse_etags(name, text)
    if tags is None:
        return True
    return (False, etag) in tags or (name == "If-None-Match" and (True, etag) in tags)


def etag_matches_leniently(text: str, etag: str) -> bool:
    """Return True if ``text`` is ``*`` or a list that contains ``etag``."""
    if text.strip() == "*":
        return True
    return etag.strip('"') in split_etags(text)


def split_etags(text: str) -> list[str]:
    """Return the ETags of a header without quotes, which many clients omit, and without the prefix of a weak ETag,
    which proxies add when they compress a response. Only a lone, unquoted ``*`` is the wildcard."""
    if text.strip() == "*":
        return ["*"]
    tags = (tag.strip().removeprefix("W/").strip('"') for tag in text.split(","))
    return [tag for tag in tags if tag != "*"]


def if_range_matches(headers: Headers, etag: str) -> bool:
    """Return True if If-Range is missing or names exactly ``etag``. A date never matches: one second is too coarse."""
    text = headers.get("If-Range")
    return text is None or text.strip().strip('"') == etag.strip('"')


def list_header(headers: Headers, name: str) -> str | None:
    """Return the value of a header whose list may be spread over several lines, or None if it is missing."""
    return ", ".join(headers.getall(name)) if name in headers else None


def parse_http_date(text: str) -> datetime | None:
    """Parse a date in any of the three formats of HTTP. Return None if it is invalid."""
    try:
        date = parsedate_to_datetime(text)
    except ValueError, TypeError, IndexError, OverflowError:
        return None
    return date if date.tzinfo is not None else date.replace(tzinfo=UTC)


def last_modified(modified_ms: int) -> datetime:
    """Return the Last-Modified date, truncated to whole seconds."""
    return datetime.fromtimestamp(modified_ms // 1000, UTC)


def first_failed_condition(
    headers: Headers,
    matches: Callable[[str, str], bool],
    modified_ms: int | None,
    *,
    prefix: str = "",
    parse_date: Callable[[str], datetime | None] = parse_http_date,
) -> ConditionName | None:
    """Evaluate the conditional headers that start with ``prefix`` in the order of the RFC, and return the first that
    fails. ``matches(name, text)`` compares a header with the entry's ETag. ``modified_ms`` is None if there is no
    entry. An invalid date is ignored, as the RFC requires."""

    def date_in(name: str) -> datetime | None:
        text = headers.get(prefix + name)
        return None if text is None else parse_date(text)

    def is_unmodified_since(date: datetime) -> bool:
        return modified_ms is not None and last_modified(modified_ms) <= date

    def is_cached_version(date: datetime) -> bool:
        if prefix:  # the source of an S3 copy, whose condition the state machine must decide alike
            return is_unmodified_since(date)
        # Only an equal date counts, as in nginx: a rename or restore can put an older file at the path.
        return modified_ms is not None and last_modified(modified_ms) == date

    if (text := list_header(headers, prefix + "If-Match")) is not None:
        if not matches("If-Match", text):
            return "If-Match"
    elif (date := date_in("If-Unmodified-Since")) is not None and not is_unmodified_since(date):
        return "If-Unmodified-Since"
    if (text := list_header(headers, prefix + "If-None-Match")) is not None:
        if matches("If-None-Match", text):
            return "If-None-Match"
    elif (date := date_in("If-Modified-Since")) is not None and is_cached_version(date):
        return "If-Modified-Since"
    return None


def has_conditions(headers: Headers) -> bool:
    return any(map(headers.__contains__, CONDITION_NAMES))


class ByteRange(NamedTuple):
    """The bytes from ``first`` to ``last``, inclusive. Without ``last``, the range ends with the file. Without
    ``first``, it is the final ``last`` bytes."""

    first: int | None
    last: int | None

    @property
    def header(self) -> str:
        """The range as the value of a Range header."""
        first = "" if self.first is None else self.first
        last = "" if self.last is None else self.last
        return f"bytes={first}-{last}"

    def covers(self, size: int) -> bool:
        """Return True if the range selects every byte of a file of ``size`` bytes."""
        if self.first is None:
            return self.last is not None and self.last >= size
        return self.first == 0 and (self.last is None or self.last >= size - 1)

    def resolve(self, size: int) -> tuple[int, int] | None:
        """Return the offsets [start, stop) in a file of ``size`` bytes, or None for the end of an empty file, which
        Content-Range cannot express. Raises RangeNotSatisfiable."""
        if self.first is None:
            if not self.last:
                raise RangeNotSatisfiable("the range is empty: it requests the last 0 bytes of the file")
            return (max(0, size - self.last), size) if size else None
        if self.first >= size:
            raise RangeNotSatisfiable(f"the range starts at byte {self.first}, but the file is only {size} bytes long")
        return self.first, size if self.last is None else min(self.last + 1, size)


def parse_byte_range(text: str) -> ByteRange | None:
    """Parse a Range header. Return None for several ranges or a unit other than bytes, for which the RFC allows sending
    the whole file. Raises InvalidRequest."""
    unit, equals, specs = text.partition("=")
    if not equals:
        raise InvalidRequest(f"Range: {text!r} does not have the form bytes=0-99, bytes=100- or bytes=-100")
    if unit.strip().lower() != "bytes":
        return None
    ranges = [_parse_range_spec(spec.strip(" \t"), text) for spec in specs.split(",") if spec.strip()]
    if not ranges:
        raise InvalidRequest(f"Range: {text!r} does not specify a range")
    return ranges[0] if len(ranges) == 1 else None


def parse_byte_range_leniently(text: str | None) -> ByteRange | None:
    """Like ``parse_byte_range``, but ignore a missing or malformed header, as AWS and the RFC do."""
    if text is not None:
        with suppress(InvalidRequest):
            return parse_byte_range(text)
    return None


def parse_range(text: str | None, size: int) -> tuple[int, int] | None:
    """Return the offsets [start, stop) that a Range header selects in a file of ``size`` bytes, or None for the whole
    file. Raises InvalidRequest and RangeNotSatisfiable."""
    requested = None if text is None else parse_byte_range(text)
    return None if requested is None else requested.resolve(size)


def _parse_range_spec(spec: str, text: str) -> ByteRange:
    match = _RANGE_SPEC.fullmatch(spec)
    if match is None or spec == "-":
        raise InvalidRequest(f"Range: {text!r} contains {spec!r}, which does not have the form 0-99, 100- or -100")
    first = _parse_offset(match["first"])
    last = _parse_offset(match["last"])
    if first is not None and last is not None and last < first:
        raise InvalidRequest(f"Range: {text!r} ends before it begins")
    return ByteRange(first, last)


def _parse_offset(digits: str) -> int | None:
    """Parse any number of digits. All offsets beyond the largest possible file are equivalent."""
    if not digits:
        return None
    significant = digits.lstrip("0") or "0"
    return min(int(significant[:HEADER_DIGITS_MAX]), FILE_BYTES_MAX)
