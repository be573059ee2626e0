"""Reads the object locks of one cluster and applies them to another, for backups and replication. Applying a lock
never weakens the protection that a version already has."""

import sqlite3
import time
from collections.abc import AsyncGenerator
from contextlib import suppress
from typing import Final

from raftfs.client import AsyncClient
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import NotADirectory, NotFound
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


class ObjectLockIndex:
    """The locks of a cluster's versions, in a temporary database that spills to disk: the tree is exported in another
    order than the locks are listed. Thread-safe."""

    def __init__(self) -> None:
        self._db = sqlite3.connect("", check_same_thread=False)
        self._db.execute("CREATE TABLE lock (path TEXT, revision INTEGER, json TEXT, PRIMARY KEY (path, revision))")
        self.count = 0

    async def load(self, client: AsyncClient, directory: str, revision: StoreRevision) -> None:
        """Add the locks below a directory, for the versions that existed at ``revision``."""
        async for version in iter_locked_versions(client, directory):
            if version.revision <= revision:
                self._add(version.path, version.revision, version.object_lock)
                continue
            with suppress(NotFound, NotADirectory):  # perhaps only the file's metadata has changed since
                earlier = await client.stat(version.path, at=revision)
                if earlier.object_lock is not None:
                    self._add(earlier.path, earlier.revision, earlier.object_lock)

    def _add(self, path: str, revision: FileRevision, lock: ObjectLock) -> None:
        row = (path, revision, lock.model_dump_json())
        self.count += self._db.execute("INSERT OR IGNORE INTO lock VALUES (?, ?, ?)", row).rowcount

    def find(self, path: str, revision: FileRevision) -> ObjectLock | None:
        query = "SELECT json FROM lock WHERE path = ? AND revision = ?"
        row = self._db.execute(query, (path, revision)).fetchone() if self.count else None
        return None if row is None else ObjectLock.model_validate_json(row[0])

    def close(self) -> None:
        self._db.close()
