"""Backup format 1, which has only the current tree, with lifecycle rules and object lock in its lines.

It is no longer written. For a restore, it is translated into the records that format 2 stores.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

import msgspec
from msgspec.structs import replace
from pydantic import ValidationError

from raftfs.common import buckets
from raftfs.common.buckets import MalformedSetting, Versioning
from raftfs.copying.backup.archive.manifest import DirectoryLine, EntryLine, FileLine, VersionLine
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.portable.versions import VersionObjectLock, derived_etag
from raftfs.errors import CorruptData
from raftfs.models.configuration import BucketRecord, Configuration, LockRecord, RulesRecord

LIMITS_NOTE: Final = (
    "this backup has format 1, which holds no old versions, snapshots, tokens, bindings, quotas, shares, bucket "
    "policies, default CORS origins or cluster settings, such as the snapshot schedule: set them up again"
)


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
