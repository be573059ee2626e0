"""The operations on object lock: a bucket's configuration, and the retention and legal hold of a version.

They only translate. The state machine decides what a lock forbids, so that no interface can bypass it.
"""

import re
from typing import Final

from raftfs.common.http import Response
from raftfs.interfaces.s3.bucket_settings import read_setting
from raftfs.interfaces.s3.call import S3Call, xml_response
from raftfs.interfaces.s3.operations.buckets import stat_bucket
from raftfs.interfaces.s3.operations.object_versions import stat_object
from raftfs.interfaces.s3.protocol import lock_headers
from raftfs.interfaces.s3.protocol.errors import S3Error, directory_lock_error
from raftfs.interfaces.s3.protocol.xml import Element, Value, format_time_ms
from raftfs.models import Entry, ObjectLock, RetentionMode

_PERIODS_MAX: Final = {"Days": 36_500, "Years": 100}
_INTEGER_PATTERN: Final = re.compile(r"[+-]?[0-9]{1,100}")


async def get_configuration(call: S3Call) -> Response:
    await call.require_bucket()
    config = await call.for_lookups().store.admin.retention.show(call.bucket_path)
    if config is None:
        raise S3Error("ObjectLockConfigurationNotFoundError", BucketName=call.bucket)
    rule: Value = None
    if config.mode is not None:
        rule = {"DefaultRetention": {"Mode": config.mode.upper(), "Days": config.days, "Years": config.years}}
    return xml_response("ObjectLockConfiguration", {"ObjectLockEnabled": "Enabled", "Rule": rule})


async def put_configuration(call: S3Call) -> Response:
    document = await call.read_xml_body("ObjectLockConfiguration")
    if document.stripped_text("ObjectLockEnabled") != "Enabled":
        raise S3Error("MalformedXML", "ObjectLockEnabled must be Enabled: object lock cannot be disabled")
    rule = document.find("Rule")
    mode, period = (None, {}) if rule is None else parse_default_retention(rule)
    if read_setting((await stat_bucket(call)).metadata, "versioning") != "Enabled":
        raise S3Error("InvalidBucketState", "Object lock requires versioning. Enable versioning for the bucket first")
    await call.store.admin.retention.enable(call.bucket_path, mode, days=period.get("Days"), years=period.get("Years"))
    return Response()


def parse_default_retention(rule: Element) -> tuple[RetentionMode, dict[str, int]]:
    """Return the mode of a default retention, and its period under the key "Days" or "Years"."""
    default = rule.find("DefaultRetention")
    units = [] if default is None else [unit for unit in _PERIODS_MAX if default.find(unit) is not None]
    if default is None or len(units) != 1:
        raise S3Error("MalformedXML", "Rule requires a DefaultRetention with either Days or Years")
    mode, unit = _parse_mode(default), units[0]
    text = default.required_text(unit).strip()
    if _INTEGER_PATTERN.fullmatch(text) is None:
        raise S3Error("MalformedXML", f"{unit} must be an integer")
    if not 1 <= int(text) <= _PERIODS_MAX[unit]:
        raise S3Error("InvalidRetentionPeriod", f"{unit} must be between 1 and {_PERIODS_MAX[unit]}")
    return mode, {unit: int(text)}


def _parse_mode(parent: Element) -> RetentionMode:
    mode = lock_headers.MODES.get(parent.required_text("Mode").strip())
    if mode is None:
        raise S3Error("MalformedXML", "Mode must be GOVERNANCE or COMPLIANCE")
    return mode


async def get_retention(call: S3Call) -> Response:
    entry, lock = await _read_lock(call)
    if lock.mode is None or lock.retain_until_ms is None:
        raise S3Error("NoSuchObjectLockConfiguration")
    content = {"Mode": lock.mode.upper(), "RetainUntilDate": format_time_ms(lock.retain_until_ms)}
    return xml_response("Retention", content, headers=await call.version_header(entry))


async def put_retention(call: S3Call) -> Response:
    """Set the retention of a version. An empty document removes it."""
    document = await call.read_xml_body("Retention")
    mode, until_ms = None, None
    if document.stripped_text("Mode") or document.stripped_text("RetainUntilDate"):
        mode = _parse_mode(document)
        until_ms = lock_headers.parse_retain_until(document.required_text("RetainUntilDate").strip())
    entry = await stat_object(call.for_lookups())
    headers = await call.version_header(entry)
    if not call.is_directory_key:
        bypass = lock_headers.wants_bypass(call.request)
        await call.store.admin.retention.set(
            call.path, mode, until_ms, revision=entry.revision, bypass_governance=bypass
        )
    elif mode is not None:
        raise directory_lock_error()
    return Response(headers=headers)


async def get_legal_hold(call: S3Call) -> Response:
    entry, lock = await _read_lock(call)
    content = {"Status": "ON" if lock.legal_hold else "OFF"}
    return xml_response("LegalHold", content, headers=await call.version_header(entry))


async def put_legal_hold(call: S3Call) -> Response:
    status = (await call.read_xml_body("LegalHold")).stripped_text("Status")
    if status not in ("ON", "OFF"):
        raise S3Error("MalformedXML", "Status must be ON or OFF")
    entry = await stat_object(call.for_lookups())
    headers = await call.version_header(entry)
    if not call.is_directory_key:
        await call.store.admin.retention.hold(call.path, status == "ON", revision=entry.revision)
    elif status == "ON":
        raise directory_lock_error()
    return Response(headers=headers)


async def _read_lock(call: S3Call) -> tuple[Entry, ObjectLock]:
    """Return the requested version and its lock. Raise S3Error if object lock is not enabled for it."""
    entry = await stat_object(call.for_lookups())
    if entry.object_lock is None:
        await call.require_object_lock()
    return entry, entry.object_lock or ObjectLock()
