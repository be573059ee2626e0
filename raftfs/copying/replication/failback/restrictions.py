"""Finds the changes of a bucket's settings that revoke public access. They are merged even if the bucket is not."""

from collections.abc import Mapping
from typing import Any, Final

from msgspec.structs import astuple

from raftfs.client.export_pages import TreeEntry
from raftfs.common import buckets
from raftfs.common.buckets import MalformedSetting, PublicAccessBlock

_BLOCK: Final = "public_access_block"
_OWNERSHIP_KEY: Final = buckets.SETTING_KEYS["ownership"]
_ACLS_DISABLED: Final = "BucketOwnerEnforced"


def added_restrictions(new: TreeEntry, old: TreeEntry | None, present: TreeEntry) -> dict[str, Any]:
    """Return the settings that give the ``present`` bucket the restrictions that were added from ``old`` to ``new``."""
    if not buckets.is_bucket_path(new.path) or "file" in (new.type, present.type):
        return {}
    before = {} if old is None else old.metadata
    settings = dict[str, Any]()
    flags = zip(_blocked(new.metadata), _blocked(before), _blocked(present.metadata), strict=True)
    merged = tuple(is_set_here or (is_set and not was_set) for is_set, was_set, is_set_here in flags)
    if merged != _blocked(present.metadata):
        settings[_BLOCK] = PublicAccessBlock(*merged)
    others = (before.get(_OWNERSHIP_KEY), present.metadata.get(_OWNERSHIP_KEY))
    if new.metadata.get(_OWNERSHIP_KEY) == _ACLS_DISABLED and _ACLS_DISABLED not in others:
        settings["ownership"] = _ACLS_DISABLED
    return settings


def _blocked(metadata: Mapping[str, str]) -> tuple[bool, ...]:
    try:
        return astuple(buckets.decode_setting(metadata, _BLOCK) or PublicAccessBlock())
    except MalformedSetting:  # such a bucket allows no public access
        return astuple(PublicAccessBlock(True, True, True, True))
