"""Conditional requests: HTTP's ETag and date preconditions, and WebDAV's ``If`` header."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Final, NamedTuple

from raftfs.limits import IF_CONDITIONS_MAX
from raftfs.models import Entry
from raftfs.webdav.errors import DavError
from raftfs.webdav.locks import ActiveLocks

_IF_HEADER_TOKEN: Final = re.compile(
    r"\s*(?:(?P<no>not)(?=[\s<\[])|<(?P<uri>[^<>]*)>|\[(?P<etag>[^\[\]]*)\]|(?P<open>\()|(?P<close>\)))\s*", re.I
)
_VERSION_HEADERS: Final = ("If-Match", "If-None-Match", "If-Unmodified-Since")


def etag(entry: Entry) -> str:
    """Return the ETag of an entry. It changes only with a file's contents, as RFC 4918 requires."""
    return f'"r{entry.contents_revision}"'


def matches_etag(text: str, entry: Entry | None) -> bool:
    """Return True if the entry exists, and ``text`` is ``*`` or an ETag list that includes the entry's ETag."""
    if entry is None:
        return False
    return text.strip() == "*" or etag(entry) in (each.strip().removeprefix("W/") for each in text.split(","))


def parse_http_date(text: str | None) -> datetime | None:
    try:
        found = parsedate_to_datetime(text or "")
    except (ValueError, TypeError, IndexError, OverflowError):
        return None
    return found if found.tzinfo is not None else found.replace(tzinfo=UTC)


def last_modified(entry: Entry) -> datetime:
    """Return the modification time, truncated to whole seconds like an HTTP date."""
    return datetime.fromtimestamp(entry.modified_ms // 1000, UTC)


def check_preconditions(headers: Mapping[str, str], entry: Entry | None, *, reading: bool = False) -> None:
    """Raise DavError if an HTTP precondition fails. With ``reading``, If-None-Match is left to ``is_not_modified``."""
    if_match, if_none_match = headers.get("If-Match"), headers.get("If-None-Match")
    if if_match is not None and not matches_etag(if_match, entry):
        raise DavError(412, "the If-Match precondition failed")
    date = None if if_match is not None else parse_http_date(headers.get("If-Unmodified-Since"))
    if date is not None and (entry is None or last_modified(entry) > date):
        raise DavError(412, "the If-Unmodified-Since precondition failed")
    if not reading and if_none_match is not None and matches_etag(if_none_match, entry):
        raise DavError(412, "the If-None-Match precondition failed")


def is_not_modified(headers: Mapping[str, str], entry: Entry) -> bool:
    if (if_none_match := headers.get("If-None-Match")) is not None:
        return matches_etag(if_none_match, entry)
    date = parse_http_date(headers.get("If-Modified-Since"))
    return date is not None and entry.modified_ms != 0 and last_modified(entry) <= date


class IfCondition(NamedTuple):
    """One condition of an ``If`` header: a lock ``token`` or ``etag`` that must match, or not if ``negated``."""

    negated: bool
    token: str | None
    etag: str | None


class IfHeader:
    """The parsed ``If`` header. Each item of ``lists`` is a URL (None for the request's) and its conditions. The header
    is satisfied if all conditions of any one list are. The constructor raises DavError for a malformed header."""

    def __init__(self, text: str) -> None:
        self.lists: list[tuple[str | None, list[IfCondition]]] = []
        current: list[IfCondition] | None = None
        position, count, url, negated = 0, 0, None, False
        while position < len(text):
            word = _IF_HEADER_TOKEN.match(text, position)
            if word is None or (current is None and (word["no"] or word["etag"] is not None or word["close"])):
                raise _malformed_if_header_error()
            position = word.end()
            if current is None:
                if word["open"]:
                    current = []
                else:
                    url = word["uri"]
            elif word["no"]:
                negated = True
            elif word["close"]:
                if negated or not current:
                    raise _malformed_if_header_error()
                self.lists.append((url, current))
                current = None
            elif word["open"]:
                raise _malformed_if_header_error()
            else:
                current.append(IfCondition(negated, word["uri"], word["etag"]))
                negated, count = False, count + 1
                if count > IF_CONDITIONS_MAX:
                    raise DavError(413, f"the If header has too many conditions; the limit is {IF_CONDITIONS_MAX}")
        if current is not None:
            raise _malformed_if_header_error()

    @property
    def lock_tokens(self) -> frozenset[str]:
        """All lock tokens in the header, even negated ones. A client submits a token to show that it knows the lock."""
        return frozenset(one.token for _, conditions in self.lists for one in conditions if one.token is not None)

    @property
    def has_etag_condition(self) -> bool:
        return any(one.etag is not None for _, conditions in self.lists for one in conditions)

    async def is_satisfied(
        self, locks: ActiveLocks, resolve: Callable[[str | None], Awaitable[tuple[str, Entry | None]]]
    ) -> bool:
        """Evaluate the header. ``resolve`` maps a URL to its store path and the entry at that path."""
        for url, conditions in self.lists:
            path, entry = await resolve(url)
            for one in conditions:
                if one.token is not None:
                    true = locks.find_by_token(one.token, path) is not None
                else:
                    true = matches_etag(one.etag or "", entry)
                if true == one.negated:
                    break
            else:
                return True
        return not self.lists


def has_version_condition(headers: Mapping[str, str]) -> bool:
    return any(name in headers for name in _VERSION_HEADERS)


def _malformed_if_header_error() -> DavError:
    return DavError(400, "the If header is malformed")
