"""Reads the object locks of one cluster and applies them to another, for backups and replication. Applying a lock
never weakens the protection that a version already has."""

import time
from collections.abc import AsyncGenerator
from typing import Final

from raftfs.client import AsyncClient
from raftfs.common.revisions import FileRevision
from raftfs.models import ObjectLock
from raftfs.models.object_lock import LockedVersion

_TRANSIT_MS: Final = 1000  # a cluster rejects a retention that has ended by the time the request arrives


async def iter_locked_versions(client: AsyncClient, path: str) -> AsyncGenerator[LockedVersion]:
    """Yield the locked versions at or below a path, sorted by path and then oldest first."""
    cursor = None
    while True:
        page = await client.admin.retention.list(path, cursor=cursor)
        for version in page.versions:
            yield version
        if (cursor := page.next) is None:
            return


def missing_protection(present: ObjectLock | None, wanted: ObjectLock) -> ObjectLock | None:
    """Return the retention and legal hold to set so that a version with the lock ``present`` is protected at least as
    ``wanted`` says, or None if it already is. A retention in compliance mode is not extended for one in governance
    mode, which an administrator could have lifted."""
    present, now_ms = present or ObjectLock(), time.time_ns() // 1_000_000
    present_ms, wanted_ms = present.retain_until_ms or 0, wanted.retain_until_ms or 0
    if present_ms > now_ms and present.mode != wanted.mode:
        is_missing = wanted.mode == "compliance"
    else:
        is_missing = wanted_ms > present_ms
    missing = ObjectLock(legal_hold=wanted.legal_hold and not present.legal_hold)
    if is_missing and wanted_ms > now_ms + _TRANSIT_MS:
        missing.mode, missing.retain_until_ms = wanted.mode, max(wanted_ms, present_ms)
    return missing if missing.mode or missing.legal_hold else None


async def add_protection(
    client: AsyncClient, path: str, revision: FileRevision, present: ObjectLock | None, wanted: ObjectLock
) -> None:
    """Set the ``missing_protection`` of a version. Raises the errors of ``Retention.set``."""
    if (missing := missing_protection(present, wanted)) is None:
        return
    if missing.legal_hold:
        await client.admin.retention.hold(path, True, revision=revision)
    if missing.mode is not None:
        changes_mode = present is not None and present.mode not in (None, missing.mode)
        await client.admin.retention.set(
            path, missing.mode, missing.retain_until_ms, revision=revision, bypass_governance=changes_mode
        )
