"""The actions (see ``raftfs.common.permissions``) that requests require, where that depends on their details.

An action must not be obtainable indirectly: whatever exposes, destroys or configures something requires the same action
as the direct request would (docs/design/security.md).
"""

from collections.abc import Iterable
from typing import Final, TypeAlias

from raftfs.common import buckets, paths
from raftfs.common.lifecycle_rules import TAGS_KEY
from raftfs.server.state import ObjectLock, Reader, commands
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.version_tables.history_policies import find_history_policy, list_history_policies_in

Need: TypeAlias = str | tuple[str, ...]
"""A role or a comma-separated list of actions, or several of these, of which any one is enough."""

STAT: Final = ("get", "list", "get-tags", "get-retention", "tag", "set-retention", "set-legal-hold", "publish")
"""To look up the attributes of a file, which include its tags and its object lock."""
EXISTENCE: Final = (*STAT, "put", "delete")
"""To learn whether a path exists. The result of a conditional write or a deletion reveals that anyway."""
PAST_STAT: Final = ("get-versions", "list-versions", "list")
"""To look up the attributes of an earlier version. A listing can name any revision, since its pages share one."""
FIND_VERSION: Final = ("list-versions", "get-versions", "delete-versions")
ABORT_UPLOAD: Final = ("put", "abort-uploads")  # a write cleans up its own uploads
READ_TREE: Final = "get,list"
READ_PAST_TREE: Final = "get,list,get-versions"

_GENERATED_NAME_CHARACTERS: Final = 32  # see ``make_upload_name``
_SETTING_ACTIONS: Final = {
    "versioning": "set-versioning",
    "notifications": "set-notifications",
    "ownership": "publish",
    "public_access_block": "publish",
    "expendable_history": "delete-versions",
}
_SETTINGS_AT_CREATION: Final = frozenset({"ownership", "public_access_block", "tags", "expendable_history"})


def to_write(lock: ObjectLock | None, *, is_public: bool = False) -> str:
    actions = ["put"]
    if is_public:
        actions.append("publish")
    if lock is not None and lock.retention is not None:
        actions.append("set-retention")
    if lock is not None and lock.legal_hold:
        actions.append("set-legal-hold")
    return ",".join(actions)


def to_copy_from(source: commands.CopySource) -> str:
    if source.version_id and not source.must_be_current:
        return "get,get-versions"
    return "get"


def to_configure(names: Iterable[str], *, is_new_bucket: bool = False) -> str:
    actions = set()
    for name in names:
        if is_new_bucket and name in _SETTINGS_AT_CREATION:
            actions.add("create-bucket")
        else:
            actions.add(_SETTING_ACTIONS.get(name, "configure"))
    return ",".join(sorted(actions)) or "configure"


def to_set_metadata(command: commands.SetMetadata) -> str:
    keys = set(command.metadata)
    actions = []
    if buckets.is_bucket_path(command.path) and keys & buckets.RESERVED_KEYS:
        names = [name for name, key in buckets.SETTING_KEYS.items() if key in keys]
        if buckets.TOGGLES_KEY in keys:
            names.append("versioning")
        actions.append(to_configure(names))
        keys -= buckets.RESERVED_KEYS
    elif TAGS_KEY in keys:
        actions.append("tag")
        keys.remove(TAGS_KEY)
    if buckets.is_bucket_path(command.path) and keys & buckets.LISTING_MARK.keys():
        actions.append("publish")
        keys -= buckets.LISTING_MARK.keys()
    if keys or command.content_type is not None or not actions:
        actions.append("put")
    return ",".join(actions)


def to_remove(command: commands.Remove, reader: Reader) -> str:
    if command.kind == "file" or not buckets.is_bucket_path(command.path):
        return "delete"
    # Deleting a bucket ends its history policies, and thereby deletes the versions that they keep.
    if command.recursive or command.kind != "directory":
        return "delete-bucket,delete,delete-versions"
    # Those of a former bucket with this name have ended already, and keep their deadline.
    has_own_policy = any(one.ended_ms is None for one in reader.run_query(list_history_policies_in, command.path))
    if has_own_policy or reader.run_query(find_history_policy, command.path):
        return "delete-bucket,delete-versions"
    return "delete-bucket"


def to_move_from(path: str) -> str:
    """Moving a tree shows its names and contents at a path where the caller may have more permissions."""
    if buckets.is_bucket_path(path):
        return "writer"
    return f"{READ_TREE},delete"


def to_place_tree(path: str, to_write: str, *, replace: bool) -> str:
    """Return the actions to rename, copy or restore an entry to the path. The entry may be a directory, which would
    become a bucket at the top level, with the settings in its metadata."""
    if buckets.is_bucket_path(path):
        return "writer"
    if replace:
        return f"{to_write},delete"
    return to_write


def to_list_uploads(name_prefix: str) -> Need:
    """An upload's name permits writing to it, so a caller that may only write has to know the name already."""
    if len(name_prefix) < _GENERATED_NAME_CHARACTERS:
        return "list-uploads"
    return ("list-uploads", "list-parts", *ABORT_UPLOAD)


def to_lock_file(kind: str) -> Need:
    return "lock" if kind == "write" else ("get", "lock")


def to_publish(*, lists: bool) -> str:
    """Nobody may publish what they cannot read."""
    return f"publish,{READ_TREE}" if lists else "publish,get"


def to_unpublish(path: str, reader: Reader) -> Need:
    """Creating or deleting a bucket also ends the public access that remains for its name."""
    if buckets.is_bucket_path(path) and reader.run_query(stat_path, path) is None:
        return ("publish", "create-bucket", "delete-bucket")
    return "publish"


def is_bucket_missing(path: str, reader: Reader) -> bool:
    """Return True if creating the directory ``path`` with its parents would create a bucket."""
    return path != paths.ROOT and reader.run_query(stat_path, buckets.bucket_of(path) or path) is None
