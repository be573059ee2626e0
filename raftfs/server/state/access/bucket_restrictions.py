"""The settings of a bucket that limit public access."""

import sqlite3
from typing import Final, NamedTuple

from raftfs.common import buckets, paths
from raftfs.common.buckets import MalformedSetting, PublicAccessBlock
from raftfs.server.state.tables import namespace

_EVERYTHING_BLOCKED: Final = PublicAccessBlock(True, True, True, True)


class Restrictions(NamedTuple):
    """The settings of a bucket that limit public access. ``is_owner_enforced``: its object ownership disables ACLs."""

    block: PublicAccessBlock = PublicAccessBlock()
    is_owner_enforced: bool = False


def decode_restrictions(encoded: bytes | None) -> Restrictions:
    """Return the restrictions in the record of a bucket's directory. Malformed settings allow nothing."""
    metadata = namespace.decode_record(encoded).metadata
    try:
        block = buckets.decode_setting(metadata, "public_access_block")
        ownership = buckets.decode_setting(metadata, "ownership")
    except MalformedSetting:
        return Restrictions(_EVERYTHING_BLOCKED)
    return Restrictions(block or PublicAccessBlock(), ownership == "BucketOwnerEnforced")


def load_restrictions(db: sqlite3.Connection, path: str, at: int | None = None) -> Restrictions:
    """Return the restrictions of the bucket that is or contains ``path`` at the revision ``at`` (None: now)."""
    found = None if path == paths.ROOT else namespace.find(db, buckets.bucket_of(path) or path, at)
    if found is None or not found.is_directory:
        return Restrictions()
    return decode_restrictions(found.metadata)
