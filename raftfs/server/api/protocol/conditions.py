"""Conditional requests (RFC 9110, section 13). The only validator is the strong ETag ``"r<revision>"``.

Read conditions are evaluated here. Write conditions become arguments of the command, because only the state machine can
check them atomically with the write. A condition that it cannot check is rejected, never ignored.
"""

import re
from collections.abc import Mapping
from typing import Final

from raftfs.common.http import proxies
from raftfs.common.http.conditions import etag_matches, first_failed_condition, has_conditions, parse_etags, split_etags
from raftfs.common.http.header_names import etag
from raftfs.errors import InvalidRequest, PreconditionFailed
from raftfs.models.transactions import ObjectConditionRequest
from raftfs.server.state.commands import ObjectCondition, Stat

_REVISION_ETAG: Final = re.compile(r'"r([1-9][0-9]{0,18})"')

Headers = Mapping[str, str]


def should_send_content(headers: proxies.Headers, stat: Stat) -> bool:
    """Evaluate a read's conditions; False means 304 Not Modified. Raises PreconditionFailed, InvalidRequest."""
    if not has_conditions(headers):
        return True
    tag = etag(stat.revision)
    failed = first_failed_condition(headers, lambda name, text: etag_matches(name, text, tag), stat.modified_ms)
    if failed == "If-Match":
        raise PreconditionFailed(f"{stat.path} has ETag {tag}, which is not in If-Match: {headers[failed]}")
    if failed == "If-Unmodified-Since":
        raise PreconditionFailed(f"{stat.path} was modified after {headers[failed]}")
    return failed is None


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


def to_object_condition(body: ObjectConditionRequest | None) -> ObjectCondition | None:
    if body is None:
        return None
    return ObjectCondition(body.etags, body.other_etags, body.size, body.modified_from_s, body.modified_until_s)


def etag_condition(if_etag: str | None) -> ObjectCondition | None:
    return None if if_etag is None else ObjectCondition(etags=split_etags(if_etag))
