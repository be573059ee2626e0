"""Decides which configuration a bucket has after a directory was moved, copied or restored to its path."""

import sqlite3

import msgspec

from raftfs.common.buckets import RESERVED_KEYS, S3_KEYS, reserved_part, without_reserved_keys
from raftfs.compatibility.formats import Since
from raftfs.server.state.storage.schema import ROOT_INODE
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import VersionRow


def reserved_keys(format: int) -> frozenset[str]:
    """Return the keys of a bucket's metadata that are reserved in a data format."""
    return RESERVED_KEYS if format >= Since.EXPENDABLE_HISTORY else S3_KEYS


def moved_over_bucket(directory: VersionRow, replaced: VersionRow | None, format: int) -> VersionRow:
    """Return a directory as it is after a move. It takes its S3 settings along, unless the target has some. Whether
    the history is expendable is always the target's choice."""
    if replaced is None:
        return directory
    keys = reserved_keys(format)
    if S3_KEYS.isdisjoint(namespace.decode_record(replaced.metadata).metadata):
        keys -= S3_KEYS
    return _with_bucket_configuration(replaced, directory, keys)


def with_configuration_of(bucket: VersionRow, directory: VersionRow, format: int) -> VersionRow:
    """Return ``directory`` with the configuration of ``bucket`` in place of its own."""
    return _with_bucket_configuration(bucket, directory, reserved_keys(format))


def _with_bucket_configuration(bucket: VersionRow, directory: VersionRow, keys: frozenset[str]) -> VersionRow:
    record = namespace.decode_record(directory.metadata)
    configuration = reserved_part(namespace.decode_record(bucket.metadata).metadata, keys)
    if configuration == reserved_part(record.metadata, keys):
        return directory
    metadata = without_reserved_keys(record.metadata, keys) | configuration
    return directory._replace(metadata=namespace.encode_record(msgspec.structs.replace(record, metadata=metadata)))


def find_deleted_bucket(db: sqlite3.Connection, name: str) -> VersionRow | None:
    """Return the last version of the top-level directory that last had this name, if the history has it."""
    row = db.execute(
        "SELECT inode FROM dirent_past WHERE parent = ? AND name = ? AND inode IN (SELECT inode FROM version"
        " WHERE inode = dirent_past.inode AND content IS NULL) ORDER BY rev_from DESC LIMIT 1",
        (ROOT_INODE, name),
    ).fetchone()
    return None if row is None else namespace.current_version(db, row[0])
