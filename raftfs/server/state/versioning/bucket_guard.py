"""Applies ``ConfigureBucket``, and keeps ``SetMetadata`` from changing a bucket's configuration by accident."""

from collections.abc import Collection
from typing import Final

import msgspec

from raftfs.common import buckets, paths
from raftfs.common.buckets import BucketConfiguration, MalformedSetting, Versioning
from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import Code, ConfigureBucket, Result, SetMetadata
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.bucket_replacement import reserved_keys
from raftfs.server.state.files.tree import FileTree, require_existing
from raftfs.server.state.guards import Check, Handler
from raftfs.server.state.rejections import Rejected, check_path
from raftfs.server.state.storage.schema import ROOT_INODE
from raftfs.server.state.tables import namespace

_ADVICE: Final = "use `raftfs bucket set` or an S3 client"


class BucketGuard:
    def __init__(self, tree: FileTree) -> None:
        self._tree = tree
        self._db = tree.db
        self._meta = tree.meta

    def checks(self) -> dict[type, Check]:
        return {SetMetadata: self._change_metadata}

    def configure(self, set_metadata: Handler, context: CommandContext, command: ConfigureBucket) -> Result:
        check_path(command.path, self._meta.rules)
        if not buckets.is_bucket_path(command.path):
            raise Rejected(Code.INVALID, f"{command.path} is not a bucket: buckets are the top-level directories")
        for name in command.names:
            if buckets.SETTING_KEYS.get(name) not in reserved_keys(self._meta.format):
                raise Rejected(Code.INVALID, f"a bucket has no setting {name!r}")
        found = require_existing(command.path, namespace.find(self._db, command.path))
        if not found.is_directory:
            raise Rejected(Code.NOT_A_DIRECTORY, f"{command.path} is a file")
        changes = self._encode(command.values, command.names, namespace.decode_record(found.metadata).metadata)
        return set_metadata(context, SetMetadata(command.path, changes, if_match=command.if_match))

    def _encode(
        self, values: BucketConfiguration, names: Collection[str], metadata: dict[str, str]
    ) -> dict[str, str | None]:
        changes = buckets.encode_settings(values, [name for name in names if name != "versioning"])
        if "versioning" not in names:
            return changes
        try:
            present = buckets.decode_versioning(metadata)
        except MalformedSetting:
            present = Versioning("Enabled", (0,))  # as ``VersionIdSource`` has treated it
            changes |= present.encode()
        if values.versioning is None:
            if present.status is not None:
                raise Rejected(Code.INVALID, "versioning cannot be turned off once it is configured: suspend it")
        elif values.versioning != present.status:
            changes |= present.switched(values.versioning, self._meta.revision).encode()
        return changes

    def _change_metadata(self, set_metadata: Handler, context: CommandContext, command: SetMetadata) -> Result:
        """Apply a metadata change. It may add settings that a bucket lacks, which is how earlier releases create and
        restore buckets, but it never changes or removes one. A replicator copies all keys as they are."""
        if self._meta.format < Since.BUCKETS or context.is_replicating:
            return set_metadata(context, command)
        reserved = reserved_keys(self._meta.format)
        if not buckets.is_bucket_path(command.path) or reserved.isdisjoint(command.metadata):
            return set_metadata(context, command)
        check_path(command.path, self._meta.rules)
        found = namespace.find(self._db, command.path)
        if found is None or not found.is_directory:
            return set_metadata(context, command)

        present = namespace.decode_record(found.metadata).metadata
        changed = [
            name
            for name, key in buckets.SETTING_KEYS.items()
            if key in reserved and key in command.metadata and command.metadata[key] != present.get(key)
        ]
        if "expendable_history" in changed and not self._is_new(context, command.path):
            changed.remove("expendable_history")  # even its absence is a choice, which copied metadata must not undo
        added = [name for name in changed if buckets.SETTING_KEYS[name] not in present]
        if not self._may_add_settings(context, command.path):
            added = []
        others = {key: value for key, value in command.metadata.items() if key not in reserved}
        if changed != added and not others and context.transaction is None:
            raise Rejected(Code.INVALID, f"a metadata change cannot reconfigure the bucket {command.path}: {_ADVICE}")
        changes = others | self._encode(self._decode(command, added), added, present)
        return set_metadata(context, msgspec.structs.replace(command, metadata=changes))

    def _may_add_settings(self, context: CommandContext, path: str) -> bool:
        """Return False in a transaction that may be returning an existing bucket to an earlier state."""
        return context.transaction is None or context.is_restoring_backup or self._is_new(context, path)

    def _is_new(self, context: CommandContext, path: str) -> bool:
        """Return True if the bucket got its name in the running transaction."""
        if context.transaction is None:
            return False
        query = "SELECT rev_from FROM dirent WHERE parent = ? AND name = ?"
        (created,) = self._db.execute(query, (ROOT_INODE, paths.split(path)[1])).fetchone()
        return bool(created > context.progress.revision_before_step)

    @staticmethod
    def _decode(command: SetMetadata, names: Collection[str]) -> BucketConfiguration:
        given = {key: value for key, value in command.metadata.items() if value is not None}
        try:
            return BucketConfiguration(**{name: buckets.decode_setting(given, name) for name in names})
        except MalformedSetting as error:
            key = buckets.SETTING_KEYS[error.name]
            raise Rejected(Code.INVALID, f"the metadata key {key} of a bucket is reserved: {_ADVICE}") from None
