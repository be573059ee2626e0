"""The headers and dates of object lock, and their translation to and from the store's models."""

import time
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Final

from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.request import S3Request
from raftfs.interfaces.s3.protocol.xml import format_time_ms
from raftfs.limits import RETAIN_UNTIL_MS_MAX
from raftfs.models import ObjectLock, ObjectLockRequest, RetentionMode

_MODE: Final = "x-amz-object-lock-mode"
_RETAIN_UNTIL: Final = "x-amz-object-lock-retain-until-date"
_LEGAL_HOLD: Final = "x-amz-object-lock-legal-hold"
NAMES: Final = (_MODE, _RETAIN_UNTIL, _LEGAL_HOLD)
MODES: Final[Mapping[str, RetentionMode]] = {"GOVERNANCE": "governance", "COMPLIANCE": "compliance"}
_EPOCH: Final = datetime.fromtimestamp(0, UTC)


def requested_lock(request: S3Request) -> ObjectLockRequest | None:
    """Return the retention and legal hold that the headers request for a new object, if any."""
    if not any(map(request.headers.__contains__, NAMES)):
        return None
    mode, date = request.header(_MODE).upper(), request.header(_RETAIN_UNTIL)
    is_held = _parse_flag(request, _LEGAL_HOLD, "ON")
    if not mode and not date:
        return ObjectLockRequest(legal_hold=True) if is_held else None
    if not mode or not date:
        raise S3Error("InvalidArgument", f"A retention needs both {_MODE} and {_RETAIN_UNTIL}")
    if mode not in MODES:
        raise S3Error("InvalidArgument", f"{_MODE} must be GOVERNANCE or COMPLIANCE", ArgumentName=_MODE)
    return ObjectLockRequest(mode=MODES[mode], retain_until_ms=parse_retain_until(date), legal_hold=is_held)


def wants_bucket_lock(request: S3Request) -> bool:
    return _parse_flag(request, "x-amz-bucket-object-lock-enabled", "TRUE")


def wants_bypass(request: S3Request) -> bool:
    return request.header("x-amz-bypass-governance-retention").lower() == "true"


def _parse_flag(request: S3Request, name: str, on: str) -> bool:
    value = request.header(name).upper()
    if value not in (on, "", "OFF", "FALSE"):  # a typo must not leave data unprotected
        raise S3Error("InvalidArgument", f"{name} must be {on.lower()} or be omitted", ArgumentName=name)
    return value == on


def parse_retain_until(text: str) -> int:
    """Return a date in the future as milliseconds since the Unix epoch, rounded up so that no retention ends early."""
    try:
        until_ms = -((_EPOCH - datetime.fromisoformat(text)) // timedelta(milliseconds=1))
    except ValueError, TypeError:  # TypeError: it has no time zone
        raise S3Error(
            "InvalidArgument", "The retain until date must be an ISO 8601 time with a zone, like 2040-01-31T00:00:00Z"
        ) from None
    if not time.time() * 1000 < until_ms <= RETAIN_UNTIL_MS_MAX:
        raise S3Error("InvalidArgument", "The retain until date must be in the future, and before the year 10000")
    return until_ms


def response_headers(lock: ObjectLock) -> dict[str, str]:
    headers = {_LEGAL_HOLD: "ON"} if lock.legal_hold else {}
    if lock.mode is not None and lock.retain_until_ms is not None:
        headers |= {_MODE: lock.mode.upper(), _RETAIN_UNTIL: format_time_ms(lock.retain_until_ms)}
    return headers
