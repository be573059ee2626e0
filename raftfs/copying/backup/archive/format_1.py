"""Backup format 1, which has only the current tree, with lifecycle rules and object lock in its lines.

Releases up to 0.2.0 wrote it, and a cluster without data format 6 still gets it. For a restore, it is translated into
the records that format 2 stores.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

import msgspec
from msgspec.structs import replace
from pydantic import ValidationError

from raftfs.client import AsyncClient
from raftfs.common import buckets
from raftfs.common.buckets import MalformedSetting, Versioning
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.copying.backup.archive.manifest import DirectoryLine, EntryLine, FileLine, VersionLine
from raftfs.copying.backup.locks import ObjectLockIndex
from raftfs.copying.backup.progress_snapshots import is_temporary
from raftfs.copying.portable.configuration import NOUNS, SECTIONS, records_by_key
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.portable.versions import VersionObjectLock, derived_etag
from raftfs.errors import CorruptData
from raftfs.models.configuration import BucketRecord, Configuration, LockRecord, RulesRecord, Section

LIMITS_NOTE: Final = (
    "this backup has format 1, which holds no old versions, snapshots, tokens, bindings, quotas, shares, bucket "
    "policies, default CORS origins or cluster settings, such as the snapshot schedule: set them up again"
)
_RECORDED_SECTIONS: Final[tuple[Section, ...]] = ("buckets", "locks", "rules")
_NEEDS_UPGRADE: Final = "backing that up requires data format 6 and upgraded frontends"


class ProtectionRecorder:
    """Adds rules and locks to manifest lines. They have no revisions, so they are read when the backup starts."""

    def __init__(self) -> None:
        self._rules: dict[str, list[dict[str, Any]]] = {}
        self._lock_configs: dict[str, dict[str, Any]] = {}
        self._locks = ObjectLockIndex()
        self._recorded_locks = 0

    async def load(self, client: AsyncClient, revision: StoreRevision, omissions: Omissions) -> None:
        configuration = await read_configuration(client, omissions)
        for record in configuration.rules or ():
            self._rules[record.path] = [rule.model_dump(exclude_defaults=True) for rule in record.rules]
        for lock in configuration.locks or ():
            self._lock_configs[lock.path] = lock.model_dump(exclude={"path"}, exclude_none=True)
            await self._locks.load(client, lock.path, revision)
        for bucket in configuration.buckets or ():
            if bucket.versioning is not None:
                omissions.add("version history", _NEEDS_UPGRADE, bucket.path)
        for section in SECTIONS:
            if section not in (*_RECORDED_SECTIONS, "snapshots"):
                omissions.add(NOUNS[section], _NEEDS_UPGRADE, count=len(records_by_key(configuration, section) or ()))
        for snapshot in configuration.snapshots or ():
            if not is_temporary(snapshot):
                omissions.add("snapshot", _NEEDS_UPGRADE, snapshot.name)

    def complete(self, line: EntryLine) -> EntryLine:
        if isinstance(line, DirectoryLine):
            rules = self._rules.get(line.path, [])
            return replace(line.with_current_mtime(), lifecycle=rules, object_lock=self._lock_configs.get(line.path))
        if (lock := self._locks.find(line.path, FileRevision(line.revision))) is None:
            return line
        self._recorded_locks += 1
        return replace(line, object_lock=lock.model_dump(exclude_defaults=True))

    def report_unrecorded_locks(self, omissions: Omissions) -> None:
        omissions.add("locked old version", _NEEDS_UPGRADE, count=self._locks.count - self._recorded_locks)

    def close(self) -> None:
        self._locks.close()


def has_configuration(line: DirectoryLine) -> bool:
    return bool(line.lifecycle) or line.object_lock is not None or buckets.is_bucket_path(line.path)


def build_configuration(directories: list[DirectoryLine], omissions: Omissions) -> Configuration:
    """Return the configuration in these lines. Raises CorruptData."""
    found_buckets = []
    locks = []
    rules = []
    for line in directories:
        try:
            if buckets.is_bucket_path(line.path) and buckets.reserved_part(line.metadata):
                found_buckets.append(build_bucket_record(line, omissions))
            if line.object_lock is not None:
                locks.append(LockRecord.model_validate({**line.object_lock, "path": line.path}))
            if line.lifecycle:
                rules.append(RulesRecord.model_validate({"path": line.path, "rules": line.lifecycle}))
        except ValidationError:
            raise CorruptData(f"the backup has an invalid rule, object lock or setting for {line.path}") from None
    return Configuration(buckets=found_buckets, locks=locks, rules=rules)


def build_bucket_record(line: DirectoryLine, omissions: Omissions) -> BucketRecord:
    """Return the settings in the metadata of a top-level directory."""
    settings: dict[str, Any] = {}
    for name in buckets.SETTING_KEYS:
        try:
            setting = {name: msgspec.to_builtins(buckets.decode_setting(line.metadata, name))}
            BucketRecord.model_validate({"path": line.path, **setting})
        except MalformedSetting, ValidationError:
            omissions.add("bucket setting", "it is malformed", f"{name} of {line.path}")
        else:
            settings |= setting
    return BucketRecord.model_validate({"path": line.path, **settings})


def add_ids_and_etags(entries: Iterator[EntryLine]) -> Iterator[EntryLine]:
    """Both followed from the revision of a file's data. That is the file's revision, unless its metadata has changed
    since; it then gets an ID and an ETag that no other version had."""
    versioning = Versioning()  # of the top-level directory that is being read
    for line in entries:
        if buckets.is_bucket_path(line.path):
            versioning = Versioning()
            with suppress(MalformedSetting):  # ``build_configuration`` reports it
                versioning = buckets.decode_versioning(line.metadata if isinstance(line, DirectoryLine) else {})
        if isinstance(line, FileLine):
            version_id = line.version_id or versioning.version_id("", line.revision) or None
            etag = "" if line.record().stored_etag else line.etag or derived_etag(line.path, line.revision)
            line = replace(line, version_id=version_id, etag=etag)
        yield line


def locked_files(entries: Iterator[EntryLine]) -> Iterator[VersionLine]:
    """Yield the files that have a lock, as format 2 would have them among its versions. Raises CorruptData."""
    for line in entries:
        if isinstance(line, FileLine) and line.object_lock is not None:
            try:
                lock = msgspec.convert(line.object_lock, VersionObjectLock)
            except msgspec.ValidationError:
                raise CorruptData(f"the backup has an invalid object lock for {line.path}") from None
            yield VersionLine(replace(line.record(), lock=lock), line.chunks)
