"""Gives new versions and delete markers their IDs; see ``version_tables.version_ids``."""

import sqlite3
from typing import Final

import msgspec
from blake3 import blake3

from raftfs.common.buckets import NULL_ID, MalformedSetting, Versioning, bucket_of
from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import Command, Transaction
from raftfs.server.state.context import CommandContext
from raftfs.server.state.storage.schema import StateMeta
from raftfs.server.state.tables.namespace import VersionRow, decode_record
from raftfs.server.state.version_tables.history_policies import load_bucket_deletion
from raftfs.server.state.version_tables.kept_versions import KeptRow, find_kept_id
from raftfs.server.state.version_tables.locked_versions import origin_of
from raftfs.server.state.version_tables.version_ids import UNKNOWN_VERSIONING, load_versioning, make_version_id

_BUCKETS_CACHED_MAX: Final = 4096


class VersionIdSource:
    def __init__(self, db: sqlite3.Connection, meta: StateMeta) -> None:
        self._db = db
        self._meta = meta
        self._cache: dict[str, Versioning] = {}  # by bucket

    def reset_cache(self) -> None:
        self._cache.clear()

    def versioning(self, path: str) -> Versioning:
        """Return the versioning of the bucket that contains ``path``."""
        bucket = bucket_of(path)
        if bucket is None:
            return Versioning()
        found = self._cache.get(bucket)
        if found is None:
            try:
                found = load_versioning(self._db, path)
            except MalformedSetting:
                found = UNKNOWN_VERSIONING
            if len(self._cache) >= _BUCKETS_CACHED_MAX:
                self._cache.clear()
            self._cache[bucket] = found
        return found

    def require_versioning(self, path: str) -> Versioning:
        """Like ``versioning``, but raises MalformedSetting."""
        found = self.versioning(path)
        return load_versioning(self._db, path) if found is UNKNOWN_VERSIONING else found

    def shown_id(self, path: str, version: VersionRow) -> str:
        """Return the ID that S3 shows for a version, or "" if there is none."""
        if version.is_directory:
            return ""
        return self.versioning(path).version_id(decode_record(version.metadata).version_id, origin_of(version))

    def next_id(self, context: CommandContext, path: str, revision: int, *, is_marker: bool = False) -> str:
        """Return the ID to store for the version or marker that ``path`` gets at ``revision``; "" for none."""
        if self._meta.format < Since.VERSION_IDS or context.supplied_version_id:
            return context.supplied_version_id
        status = self.versioning(path).status
        if status == "Enabled":
            return self.generate(context, revision)
        if status == "Suspended":
            return NULL_ID
        # The revisions at which the source enables versioning later cannot be compared with a standby's.
        return NULL_ID if _is_copy(context.envelope.command) and not is_marker else ""

    def is_kept(self, path: str, version_id: str) -> bool:
        """Return True if a kept version or marker of the path's present bucket has exactly this ID."""
        row = find_kept_id(self._db, path, version_id)
        return row is not None and row.version_id == version_id and not self.is_of_former_bucket(row)

    def is_of_former_bucket(self, row: KeptRow) -> bool:
        """Return True if the row's bucket was deleted, and a new one with versioning has its name."""
        return row.until <= load_bucket_deletion(self._db, row.path) and self.versioning(row.path).status is not None

    def generate(self, context: CommandContext, revision: int) -> str:
        """Return a new ID. A cluster that was restored from older disks repeats revisions and state hashes, but its
        commands have other times and idempotency keys."""
        seed = msgspec.msgpack.encode((self._meta.state_hash, context.envelope.time_ms, context.envelope.key))
        return make_version_id(revision, blake3(seed).digest(), has_alias=not _is_copy(context.envelope.command))


def _is_copy(command: Command) -> bool:
    """Return True if the command copies another cluster's files, whose decimal IDs are not our revisions."""
    return type(command) is Transaction and (command.marker is not None or bool(command.authors))
