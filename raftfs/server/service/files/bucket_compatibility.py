"""Bucket settings during a rolling upgrade. Before data format 6, they were changed by metadata writes.

A cluster with an older format needs such a write in place of ``ConfigureBucket``. A cluster with format 6 rejects it,
so the writes of older S3 gateways are translated in the other direction.
"""

from typing import Final

import msgspec

from raftfs.common import buckets
from raftfs.common.buckets import BucketConfiguration, MalformedSetting, PublicAccessBlock, Versioning
from raftfs.compatibility.formats import Since
from raftfs.errors import InvalidRequest, NotADirectory, NotFound
from raftfs.server.service.caller import current_caller
from raftfs.server.state import Reader
from raftfs.server.state.commands import ConfigureBucket, MakeDirectory, SetMetadata, Transaction
from raftfs.server.state.reads.access import read_s3_secret
from raftfs.server.state.reads.entries import stat_path

_SETTINGS_OF_OLDER_APPLY: Final = ("versioning", "cors")
"""``raftfs apply`` of earlier releases changes these as a gateway does, but with an ordinary token."""

# Older formats


def for_active_format(command: ConfigureBucket, reader: Reader) -> ConfigureBucket | SetMetadata:
    """Return the equivalent metadata write if the active format needs one and there is one. ``reader`` must be up to
    date. Raises NotFound, NotADirectory, InvalidRequest."""
    if not _needs_metadata_write(command, reader):
        return command
    with reader.transaction():
        stat = reader.run_query(stat_path, command.path)
        revision = reader.newest_revision()
    if stat is None:
        raise NotFound(f"{command.path} does not exist", outcome="not_applied")
    if not stat.is_directory:
        raise NotADirectory(f"{command.path} is a file", outcome="not_applied")
    if_match = command.if_match
    if if_match is None and "versioning" in command.names:  # the new value depends on the present one
        if_match = stat.revision
    return SetMetadata(command.path, _encode(command, stat.metadata, revision), if_match=if_match)


def transaction_for_active_format(command: Transaction, reader: Reader) -> Transaction:
    """Like ``for_active_format``, but only for buckets that the transaction has just created. If the format changed
    before the transaction was applied, a metadata write on any other bucket would be ignored."""
    if not any(isinstance(one, ConfigureBucket) for one in command.operations):
        return command
    operations = list(command.operations)
    for number, operation in enumerate(operations[1:], 1):
        previous = operations[number - 1]
        if not (isinstance(operation, ConfigureBucket) and isinstance(previous, MakeDirectory)):
            continue
        if previous.path == operation.path and not previous.exist_ok and _needs_metadata_write(operation, reader):
            changes = _encode(operation, {}, reader.newest_revision())
            operations[number] = SetMetadata(operation.path, changes, if_match=operation.if_match)
    return msgspec.structs.replace(command, operations=operations)


def _needs_metadata_write(command: ConfigureBucket, reader: Reader) -> bool:
    if reader.applied_position().format >= Since.BUCKETS or not buckets.is_bucket_path(command.path):
        return False
    if "expendable_history" in command.names:
        return False
    return command.values.public_access_block in (None, PublicAccessBlock())  # older releases enforce no block


def _encode(command: ConfigureBucket, metadata: dict[str, str], revision: int) -> dict[str, str | None]:
    changes = buckets.encode_settings(command.values, [name for name in command.names if name != "versioning"])
    if "versioning" not in command.names:
        return changes
    try:
        present = buckets.decode_versioning(metadata)
    except MalformedSetting:
        present = Versioning("Enabled", (0,))  # hides no version
    if command.values.versioning is not None:
        return changes | present.switched(command.values.versioning, revision).encode()
    if present.status is not None:
        raise InvalidRequest("versioning cannot be turned off once it is configured: suspend it", outcome="not_applied")
    return changes


# Older gateways


def from_older_gateway(command: SetMetadata, reader: Reader) -> ConfigureBucket | SetMetadata:
    """Return the equivalent ``ConfigureBucket`` if this is how an older gateway changes a setting, else the command."""
    name = _setting_changed_by_gateway(command)
    if name is None or reader.applied_position().format < Since.BUCKETS:
        return command
    if name not in _SETTINGS_OF_OLDER_APPLY and not _may_be_gateway(reader):
        return command
    stat = reader.run_query(stat_path, command.path)
    if stat is not None and not stat.is_directory:
        return command
    given = {key: value for key, value in command.metadata.items() if value is not None}
    try:
        values = BucketConfiguration(**{name: buckets.decode_setting(given, name)})
    except MalformedSetting:
        return command
    return ConfigureBucket(command.path, [name], values, command.if_match)


def _setting_changed_by_gateway(command: SetMetadata) -> str | None:
    """Return the setting if the write has the shape that gateways give it: nothing but the keys of one setting, and
    conditional exactly if that is versioning."""
    if not buckets.is_bucket_path(command.path) or command.content_type is not None:
        return None
    keys = command.metadata.keys()
    if buckets.EXPENDABLE_KEY in keys:
        return None
    if command.if_match is not None:
        is_versioning = keys == {buckets.VERSIONING_KEY, buckets.TOGGLES_KEY} and all(command.metadata.values())
        return "versioning" if is_versioning else None
    return next((name for name, key in buckets.SETTING_KEYS.items() if keys == {key} and name != "versioning"), None)


def _may_be_gateway(reader: Reader) -> bool:
    """A gateway acts with its client's S3 key. Without access control, releases before 0.2.0 do not name the key, so
    they cannot be told from other clients."""
    caller = current_caller()
    if caller.is_trusted:
        return True
    if caller.record is None:  # only ``Raftfs-S3-Key`` yields a token id without a record
        return caller.token != 0
    return reader.run_query(read_s3_secret, caller.record.name) is not None
