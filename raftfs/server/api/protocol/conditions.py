"""Conditional requests (RFC 9110, section 13). The only validator is the strong ETag ``"r<revision>"``.

Read conditions are evaluated here. Write conditions become arguments of the command, because only the state machine can
check them atomically with the write. A condition that it cannot check is rejected, never ignored.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Final

from raftfs.errors import InvalidRequest, PreconditionFailed
from raftfs.http.header_names import etag
from raftfs.server.state.commands import Stat

_ETAG_LIST_ITEM: Final = re.compile(r'\s*(?:(W/)?("[^\x00-\x20"\x7f]*")\s*)?(?:,|\Z)')
_REVISION_ETAG: Final = re.compile(r'"r([1-9][0-9]{0,18})"')

Headers = Mapping[str, str]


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


def etag_matches(name: str, text: str, tag: str, *, weakly: bool) -> bool:
    """Return True if the header value ``text`` matches ``tag``. ``weakly``: use weak comparison (If-None-Match)."""
    tags = parse_etags(name, text)
    return tags is None or any(other == tag and (weakly or not weak) for weak, other in tags)


def last_modified(modified_ms: int) -> datetime:
    """Return the Last-Modified date, truncated to whole seconds."""
    return datetime.fromtimestamp(modified_ms // 1000, UTC)


def should_send_content(headers: Headers, stat: Stat) -> bool:
    """Evaluate a read's conditions; False means 304 Not Modified. Raises PreconditionFailed, InvalidRequest."""
    tag = etag(stat.revision)
    if (text := headers.get("If-Match")) is not None:
        if not etag_matches("If-Match", text, tag, weakly=False):
            raise PreconditionFailed(f"{stat.path} has ETag {tag}, which is not in If-Match: {text}")
    elif (date := _parse_http_date(headers.get("If-Unmodified-Since"))) is not None and last_modified(
        stat.modified_ms
    ) > date:
        raise PreconditionFailed(f"{stat.path} was modified after {date:%a, %d %b %Y %H:%M:%S} GMT")
    if (text := headers.get("If-None-Match")) is not None:
        return not etag_matches("If-None-Match", text, tag, weakly=True)
    date = _parse_http_date(headers.get("If-Modified-Since"))
    return date is None or last_modified(stat.modified_ms) > date


def if_range_matches(headers: Headers, stat: Stat) -> bool:
    """Return True if If-Range permits a partial response. A date never does: one second is too coarse."""
    text = headers.get("If-Range")
    return text is None or text.strip() == etag(stat.revision)


def parse_write_if_match(headers: Headers) -> tuple[bool, int | None]:
    """Return (whether the entry must exist, its required revision). Raises PreconditionFailed if nothing can match.

    Multiple ETags are rejected: after a retry, the response could not say which one had matched.
    """
    reject_date_conditions(headers)
    text = headers.get("If-Match")
    if text is None:
        return False, None
    tags = parse_etags("If-Match", text)
    if tags is None:
        return True, None
    revisions = {int(ours[1]) for weak, tag in tags if not weak and (ours := _REVISION_ETAG.fullmatch(tag))}
    if not revisions:
        raise PreconditionFailed(f'If-Match: {text} cannot match any version (raftfs uses strong ETags such as "r12")')
    if len(revisions) > 1:
        raise InvalidRequest("If-Match on a write must contain a single ETag; send the one that you saw most recently")
    return True, revisions.pop()


def parse_if_none_match_star(headers: Headers) -> bool:
    """Return True if a write has ``If-None-Match: *``. Raises InvalidRequest for any other value of that header."""
    text = headers.get("If-None-Match")
    if text is None:
        return False
    if parse_etags("If-None-Match", text) is not None:
        raise InvalidRequest("If-None-Match on a write must be *")
    return True


def reject_conditional_headers(headers: Headers) -> None:
    """Raise InvalidRequest if the request has a conditional header. Used by writes that support no conditions."""
    for name in ("If-Match", "If-None-Match"):
        if name in headers:
            raise InvalidRequest(
                f"{name} is not supported on this route; see /openapi.json for the conditions that the request body "
                "accepts"
            )
    reject_date_conditions(headers)


def reject_date_conditions(headers: Headers) -> None:
    """Raise InvalidRequest if a write relies on If-Unmodified-Since, which cannot be checked atomically. That header is
    ignored if If-Match is present, and If-Modified-Since never applies to writes (RFC 9110, 13.1)."""
    if "If-Unmodified-Since" in headers and "If-Match" not in headers:
        raise InvalidRequest("If-Unmodified-Since is not supported on writes; use If-Match with the ETag")


def _parse_http_date(text: str | None) -> datetime | None:
    if text is None:
        return None
    try:
        date = parsedate_to_datetime(text)
    except (ValueError, TypeError, IndexError, OverflowError):
        return None  # RFC 9110 requires that an invalid date be ignored
    return date if date.tzinfo is not None else date.replace(tzinfo=UTC)
