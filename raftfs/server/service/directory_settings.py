"""The settings that end with their directory, and which therefore keep an empty one from being cleaned up."""

import sqlite3

from raftfs.common.disk.cached_reads import when_cached
from raftfs.errors import Conflict
from raftfs.server.state import Reader
from raftfs.server.state.commands import Remove, Transaction
from raftfs.server.state.files.quotas import load_quota
from raftfs.server.state.lifecycle.table import lifecycle_version
from raftfs.server.state.version_tables.locked_versions import find_object_lock_configuration


async def require_no_settings_removed(reader: Reader, command: Transaction) -> None:
    """Raise Conflict if the command removes a directory that has settings of its own. Call this in the command's
    turn, during which no such setting can be added."""
    for operation in command.operations:
        if isinstance(operation, Remove) and await when_cached(reader.run_query, _has_own_settings, operation.path):
            raise Conflict(f"{operation.path} has a quota, lifecycle rules or object lock", outcome="not_applied")


def _has_own_settings(db: sqlite3.Connection, path: str) -> bool:
    """History policies and shares do not count: they belong to the path, and outlast its directory."""
    quota = load_quota(db, path)
    if quota is None:
        return False
    if (quota.files_max, quota.bytes_max) != (None, None) or lifecycle_version(db, path):
        return True
    lock = find_object_lock_configuration(db, path)
    return lock is not None and lock.path == path
