"""Conditional requests, based on ETags and dates.

Read conditions are evaluated here. Those of a write travel with it, and the state machine evaluates them.
"""

from datetime import UTC, datetime
from typing import NamedTuple

from raftfs.common.http.conditions import (
    NOT_MODIFIED_NAMES,
    etag_matches_leniently,
    first_failed_condition,
    has_conditions,
    list_header,
    parse_http_date,
    split_etags,
)
from raftfs.common.http.proxies import Headers
from raftfs.common.http.request import is_digits
from raftfs.common.revisions import FileRevision
from raftfs.errors import NotADirectory, NotFound
from raftfs.interfaces.s3.call import S3Call
from raftfs.interfaces.s3.protocol import attributes
from raftfs.interfaces.s3.protocol.attributes import StoredObject
from raftfs.interfaces.s3.protocol.errors import S3Error, not_implemented_error
from raftfs.limits import FILE_BYTES_MAX
from raftfs.models.transactions import ObjectConditionRequest


class WriteCondition(NamedTuple):
    """A write precondition: the object must not exist (``if_absent``), must have the revision ``if_match``, or must
    have one of the ETags in the header value ``if_etag``."""

    if_absent: bool = False
    if_match: FileRevision | None = None
    if_etag: str | None = None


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

    @property
    def header_names(self) -> list[str]:
        values = {
            "If-Match": self.etag,
            "x-amz-if-match-size": self.size,
            "x-amz-if-match-last-modified-time": self.modified,
        }
        return [name for name, value in values.items() if value is not None]

    def for_store(self) -> ObjectConditionRequest | None:
        if self == DeleteCondition():
            return None
        etags = None if self.etag is None else split_etags(self.etag.encode(errors="replace").decode())
        size = self.size
        if size is not None and size > FILE_BYTES_MAX:
            return ObjectConditionRequest(etags=etags, other_etags=["*"])  # no object meets it
        modified_s = None if self.modified is None else int(self.modified.timestamp())
        return ObjectConditionRequest(etags=etags, size=size, modified_from_s=modified_s, modified_until_s=modified_s)


def _etag_matches(text: str, entry: StoredObject) -> bool:
    return etag_matches_leniently(text, attributes.stored_checksums(entry).etag)


def parse_date(text: str) -> datetime | None:
    """Parse an HTTP or ISO 8601 date, truncated to whole seconds. Return None if it is neither."""
    if (date := parse_http_date(text)) is not None:
        return date
    try:
        date = datetime.fromisoformat(text)
    except ValueError:
        return None
    return date.replace(microsecond=0, tzinfo=date.tzinfo or UTC)


def evaluate_read_conditions(headers: Headers, entry: StoredObject, *, prefix: str = "") -> str:
    """Evaluate the conditional headers that start with ``prefix``. Return the name of the one that calls for 304 Not
    Modified, or "" to send the object. Raise PreconditionFailed if If-Match or If-Unmodified-Since fails."""
    if not prefix and not has_conditions(headers):
        return ""
    failed = first_failed_condition(
        headers, lambda _, text: _etag_matches(text, entry), entry.modified_ms, prefix=prefix, parse_date=parse_date
    )
    if failed is None:
        return ""
    if failed not in NOT_MODIFIED_NAMES:
        raise S3Error("PreconditionFailed", Condition=prefix + failed)
    return prefix + failed


def copy_source_condition(headers: Headers) -> ObjectConditionRequest | None:
    """Return what ``evaluate_read_conditions`` would require of a copy's source. An ETag overrides a date."""
    condition = ObjectConditionRequest()
    if (text := _etags_header(headers, "x-amz-copy-source-if-match")) is not None:
        condition.etags = split_etags(text)
    elif date := _date_header(headers, "x-amz-copy-source-if-unmodified-since"):
        condition.modified_until_s = int(date.timestamp())
    if (text := _etags_header(headers, "x-amz-copy-source-if-none-match")) is not None:
        condition.other_etags = split_etags(text)
    elif date := _date_header(headers, "x-amz-copy-source-if-modified-since"):
        condition.modified_from_s = int(date.timestamp()) + 1
    return condition if condition.model_fields_set else None


def _etags_header(headers: Headers, name: str) -> str | None:
    """Bytes that are not UTF-8 cannot be sent to a node, and match no ETag anyway."""
    text = list_header(headers, name)
    return None if text is None else text.encode(errors="replace").decode()


def _date_header(headers: Headers, name: str) -> datetime | None:
    return parse_date(headers[name]) if name in headers else None


def write_condition(call: S3Call) -> WriteCondition:
    """Return the store precondition for a write's conditional headers."""
    if_match = _etags_header(call.request.headers, "If-Match")
    if_none_match = list_header(call.request.headers, "If-None-Match")
    if if_none_match is not None:
        if if_match is not None or if_none_match.strip() != "*":
            raise not_implemented_error("If-None-Match with anything but *")
        return WriteCondition(if_absent=True)
    return WriteCondition(if_etag=if_match)


async def check_etag_now(call: S3Call, condition: WriteCondition) -> WriteCondition:
    """Raise S3Error if the condition's ETag does not match now. Return a condition on the revision that has it."""
    if condition.if_etag is None:
        return condition
    try:
        entry = await call.store.stat(call.path)
    except NotFound, NotADirectory:
        raise await call.not_found_error() from None
    if not _etag_matches(condition.if_etag, entry):
        raise S3Error("PreconditionFailed", Condition="If-Match")
    return WriteCondition(if_match=entry.revision)
