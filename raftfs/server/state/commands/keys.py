"""Commands that delete S3 keys, or create the key of a directory."""

from raftfs.server.state.command_properties import BaseCommand, Changes, Space, Standby, Weight, declare
from raftfs.server.state.commands.files import ObjectCondition
from raftfs.server.state.standby_markers import _ReplicationRecord


class KeyDeletion(_ReplicationRecord, frozen=True):
    """The deletion of an S3 key, which succeeds even if there is none. ``is_directory``: the key ends with a slash.

    ``version_id``: permanently delete this version or delete marker instead; "" names none. ``gaps``: as in Forget.
    ``recursive``: also delete the keys below it. ``if_unversioned``: yield CATCHING_UP if the bucket has versioning.
    ``may_lift_quota``: the client may delete a directory that has a quota.
    """

    path: str
    is_directory: bool = False
    version_id: str | None = None
    condition: ObjectCondition | None = None
    recursive: bool = False
    if_unversioned: bool = False
    may_lift_quota: bool = False
    gaps: list[tuple[int, int]] = []


@declare(Weight.BY_KEYS, Space.RESERVE, Changes.DATA, Standby.PROTECTS_TREE, since=8)
class DeleteKeys(BaseCommand, frozen=True, tag="DeleteKeys"):
    """Delete each of the ``keys``, and the directories that this leaves empty; see ``keys.deletion``.
    ``bypass_governance``: as in SetRetention.

    The result has ``operations`` and ``details`` for the leading keys that fit into the work of one command, at least
    one. An operation has the ID of what it created or permanently deleted, and the inode 0 if that is a delete marker.
    """

    keys: list[KeyDeletion]
    bypass_governance: bool = False

    def changed_paths(self) -> tuple[str, ...]:
        return tuple(key.path for key in self.keys)


@declare(Weight.LIGHT, Space.FREE, Changes.DATA, Standby.PROTECTS_ENTRY, since=8)
class PutDirectoryKey(BaseCommand, frozen=True, tag="PutDirectoryKey"):
    """Create a directory and its parents, but never its bucket, or replace its metadata and public flag. The fields
    are as in CommitFile."""

    path: str
    metadata: dict[str, str]
    public: bool = False
    if_absent: bool = False
    if_match: int | None = None
    condition: ObjectCondition | None = None
