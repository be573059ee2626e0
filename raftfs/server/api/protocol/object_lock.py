"""Converts the object lock of a version to and from query parameters, headers and JSON."""

from typing import Any, Final

from raftfs import limits, models
from raftfs.common.http.request import FLAG_SCHEMA, QueryParameters
from raftfs.common.protocol.headers import OBJECT_LOCK_HEADERS
from raftfs.models.validation import build_model
from raftfs.server.api.protocol.operations import Parameter
from raftfs.server.api.protocol.parameters import int_schema
from raftfs.server.state import ObjectLock, Retention

OBJECT_LOCK_QUERY: Final = (
    Parameter(
        "retention_mode",
        "With `retain_until_ms`, the retention of the new version, instead of the directory's default retention.",
        {"type": "string", "enum": ["governance", "compliance"]},
    ),
    Parameter(
        "retain_until_ms",
        "With `retention_mode`, the end of the retention, in milliseconds since the Unix epoch.",
        int_schema(0, limits.RETAIN_UNTIL_MS_MAX),
    ),
    Parameter("legal_hold", "Place a legal hold on the new version.", FLAG_SCHEMA),
)
"""These are not headers, because a node of an older release would ignore those and store the file without its lock."""

OBJECT_LOCK_RESPONSE_HEADERS: Final = tuple(
    Parameter(name, f"The `{field}` field of the version's `ObjectLock`, if it has one.")
    for field, name in OBJECT_LOCK_HEADERS.items()
)


def parse_object_lock_query(query: QueryParameters) -> ObjectLock | None:
    """Return the lock that ``OBJECT_LOCK_QUERY`` requests, if any. Raises InvalidRequest."""
    mode, until_ms, legal_hold = map(query.get, ("retention_mode", "retain_until_ms", "legal_hold"))
    if mode is None and until_ms is None and not legal_hold:
        return None
    return to_object_lock(
        build_model(models.ObjectLockRequest, mode=mode, retain_until_ms=until_ms, legal_hold=legal_hold)
    )


def to_object_lock(asked: models.ObjectLockRequest | None) -> ObjectLock | None:
    if asked is None or not (asked.mode or asked.legal_hold):
        return None
    return ObjectLock(to_retention(asked.mode, asked.retain_until_ms), asked.legal_hold)


def to_retention(mode: models.RetentionMode | None, until_ms: int | None) -> Retention | None:
    return None if mode is None or until_ms is None else Retention(mode, until_ms)


def object_lock_json(lock: ObjectLock) -> dict[str, Any]:
    """Return a ``raftfs.models.ObjectLock`` as JSON."""
    mode, until_ms = (None, None) if lock.retention is None else (lock.retention.mode, lock.retention.until_ms)
    return {"mode": mode, "retain_until_ms": until_ms, "legal_hold": lock.legal_hold}


def object_lock_headers(lock: ObjectLock) -> dict[str, str]:
    fields = object_lock_json(lock).items()
    return {OBJECT_LOCK_HEADERS[field]: str(value).lower() for field, value in fields if value is not None}
