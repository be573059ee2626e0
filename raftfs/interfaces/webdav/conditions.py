"""Conditional requests: HTTP's ETag and date preconditions, and WebDAV's ``If`` header."""

import re
from collections.abc import Awaitable, Callable, Mapping
from typing import Final, NamedTuple

from raftfs.common.http.conditions import (
    NOT_MODIFIED_NAMES,
    ConditionName,
    etag_matches_leniently,
    first_failed_condition,
)
from raftfs.common.http.proxies import Headers
from raftfs.interfaces.webdav.errors import DavError
from raftfs.interfaces.webdav.locks import ActiveDavLocks
from raftfs.models import Entry

IF_CONDITIONS_MAX: Final = 100

_IF_HEADER_TOKEN: Final = re.compile(
    r"\s*(?:(?P<no>not)(?=[\s<\[])|<(?P<uri>[^<>]*)>|\[(?P<etag>[^\[\]]*)\]|(?P<open>\()|(?P<close>\)))\s*", re.I
)
_VERSION_HEADERS: Final = ("If-Match", "If-None-Match", "If-Unmodified-Since")


def etag(entry: Entry) -> str:
    """Return the ETag of an entry. It changes only with a file's contents, as RFC 4918 requires."""
    return f'"r{entry.contents_revision}"'


def matches_etag(text: str, entry: Entry | None) -> bool:
    """Return True if the entry exists, and ``text`` is ``*`` or an ETag list that includes the entry's ETag."""
    return entry is not None and etag_matches_leniently(text, etag(entry))


def _first_failed_condition(headers: Headers, entry: Entry | None) -> ConditionName | None:
    modified_ms = None if entry is None else entry.last_modified_ms
    failed = first_failed_condition(headers, lambda _, text: matches_etag(text, entry), modified_ms)
    if failed == "If-Modified-Since" and not modified_ms:  # the root directory has no times
        return None
    return failed


def check_preconditions(headers: Headers, entry: Entry | None, *, reading: bool = False) -> None:
    """Raise DavError if an HTTP precondition fails. With ``reading``, If-None-Match is left to ``is_not_modified``."""
    failed = _first_failed_condition(headers, entry)
    if failed in ("If-Match", "If-Unmodified-Since") or (failed == "If-None-Match" and not reading):
        raise DavError(412, f"the {failed} precondition failed")


def is_not_modified(headers: Headers, entry: Entry) -> bool:
    return _first_failed_condition(headers, entry) in NOT_MODIFIED_NAMES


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
        self, locks: ActiveDavLocks, resolve: Callable[[str | None], Awaitable[tuple[str, Entry | None]]]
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
