"""Conditional requests, based on ETags and dates.

Read conditions are evaluated here. For a write, the object is read and checked first; its revision then becomes a
precondition that the store checks atomically with the change.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Final, NamedTuple, TypeVar

from raftfs.errors import NotADirectory, NotFound
from raftfs.http.proxies import Headers
from raftfs.http.request import is_digits
from raftfs.models import Entry
from raftfs.s3.call import S3Call
from raftfs.s3.protocol import attributes
from raftfs.s3.protocol.attributes import StoredObject
from raftfs.s3.protocol.errors import S3Error, not_implemented_error

_S = TypeVar("_S")
_T = TypeVar("_T")
_READ_CONDITION_HEADERS: Final = ("If-Match", "If-None-Match", "If-Modified-Since", "If-Unmodified-Since")


class WriteCondition(NamedTuple):
    """A write precondition: the object must not exist (``if_absent``) or must have the revision ``if_match``."""

    if_absent: bool = False
    if_match: int | None = None


class DeleteCondition(NamedTuple):
    """The ETag, size and modification time (in whole seconds) that an object must have to be deleted. None: any."""

    etag: str | None = None
    size: int | None = None
    modified: datetime | None = None

    @classmethod
    def parse(cls, etag: str | None, size: str | None, modified: str | None) -> DeleteCondition:
        """Build a condition from the values of headers or XML elements."""
        if size is not None and not is_digits(size):
            raise S3Error("InvalidArgument", f"The size {size!r} is not a number of bytes")
        when = None if modified is None else parse_date(modified)
        if modified is not None and when is None:
            raise S3Error("InvalidArgument", f"The time {modified!r} is not a date")
        return cls(etag, None if size is None else int(size), when)

    def check(self, entry: Entry | None) -> None:
        """Raise PreconditionFailed unless the object meets the preconditions. A delete marker (None) meets none."""
        if self == DeleteCondition():
            return
        if entry is None:
            raise S3Error("PreconditionFailed")
        if self.etag is not None and not etag_matches(self.etag, attributes.stored_checksums(entry).etag):
            raise S3Error("PreconditionFailed", Condition="If-Match")
        if self.size not in (None, entry.size):
            raise S3Error("PreconditionFailed", Condition="x-amz-if-match-size")
        if self.modified not in (None, last_modified(entry)):
            raise S3Error("PreconditionFailed", Condition="x-amz-if-match-last-modified-time")


def etag_matches(text: str, etag: str) -> bool:
    """Return True if ``text``, a list of quoted or unquoted ETags, contains ``etag`` or is ``*``."""
    named = (tag.strip().removeprefix("W/").strip('"') for tag in text.split(","))
    return text.strip() == "*" or etag in named


def parse_date(text: str | None) -> datetime | None:
    """Parse an HTTP or ISO 8601 date, truncated to whole seconds. Return None if it is neither."""
    if text is None:
        return None
    for read in (parsedate_to_datetime, datetime.fromisoformat):
        with suppress(ValueError, TypeError, IndexError, OverflowError):
            found = read(text).replace(microsecond=0)
            return found if found.tzinfo is not None else found.replace(tzinfo=UTC)
    return None


def last_modified(entry: StoredObject) -> datetime:
    """Return an object's modification time, truncated to whole seconds as in HTTP headers."""
    return datetime.fromtimestamp(entry.modified_ms // 1000, UTC)


def evaluate_read_conditions(headers: Headers, entry: StoredObject, *, prefix: str = "") -> str:
    """Evaluate the conditional headers that start with ``prefix``. Return the name of the one that calls for 304 Not
    Modified, or "" to send the object. Raise PreconditionFailed if If-Match or If-Unmodified-Since fails."""
    if not prefix and not any(map(headers.__contains__, _READ_CONDITION_HEADERS)):
        return ""
    etag, modified = attributes.stored_checksums(entry).etag, last_modified(entry)

    def header_value(name: str) -> str | None:
        return ", ".join(headers.getall(prefix + name)) if prefix + name in headers else None

    if (text := header_value("If-Match")) is not None:
        if not etag_matches(text, etag):
            raise S3Error("PreconditionFailed", Condition=f"{prefix}If-Match")
    elif (date := parse_date(header_value("If-Unmodified-Since"))) is not None and modified > date:
        raise S3Error("PreconditionFailed", Condition=f"{prefix}If-Unmodified-Since")
    if (text := header_value("If-None-Match")) is not None:
        return f"{prefix}If-None-Match" if etag_matches(text, etag) else ""
    date = parse_date(header_value("If-Modified-Since"))
    return "" if date is None or modified > date else f"{prefix}If-Modified-Since"


async def write_condition(call: S3Call) -> WriteCondition:
    """Return the store precondition for a write's conditional headers. Raise S3Error if it already fails."""
    if_match, if_none_match = call.request.headers.get("If-Match"), call.request.headers.get("If-None-Match")
    if if_none_match is not None:
        if if_match is not None or if_none_match.strip() != "*":
            raise not_implemented_error("If-None-Match with anything but *")
        return WriteCondition(if_absent=True)
    if if_match is None:
        return WriteCondition()
    try:
        entry = await call.store.stat(call.path)
    except (NotFound, NotADirectory):
        raise await call.not_found_error() from None
    if not etag_matches(if_match, attributes.stored_checksums(entry).etag):
        raise S3Error("PreconditionFailed", Condition="If-Match")
    return WriteCondition(if_match=entry.revision)


async def write_conditionally(
    condition: _S, refresh: Callable[[], Awaitable[_S]], write: Callable[[_S], Awaitable[_T]]
) -> _T:
    """Call ``write(condition)``. If the precondition fails, retry for as long as ``refresh`` returns a different one.

    A metadata change gives an object a new revision but keeps its ETag, so the client's condition may still hold.
    """
    while True:
        try:
            return await write(condition)
        except S3Error as error:
            if error.code != "PreconditionFailed" or (current := await refresh()) == condition:
                raise
            condition = current
