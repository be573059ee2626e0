"""Version IDs: their form, and the table ``marker_id``. The ID of a version is in its record; see ``namespace``.

A generated ID has 32 hexadecimal digits: the revision, then a digest that differs between any two histories. Gateways
of earlier releases hand out the revision in decimal instead, so that *alias* names the version too. A copied version
has no alias, because its revision is not the source's, and an imported decimal ID takes precedence over an alias.

A version from before format 6 has no stored ID. It keeps its decimal one, which follows from the revisions at which the
bucket's versioning changed.
"""

import sqlite3
from typing import Final

from raftfs.common.buckets import NO_ALIAS, Versioning, bucket_of, decode_versioning
from raftfs.compatibility.formats import Since
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.tables import namespace
from raftfs.server.state.version_tables.copied_rows import last_copied_revision

UNKNOWN_VERSIONING: Final = Versioning("Enabled", (0,))
"""Stands in for malformed settings. It gives every version an ID of its own, so that none replaces another."""


def supports_version_ids(db: sqlite3.Connection) -> bool:
    return active_format(db) >= Since.VERSION_IDS


def make_version_id(revision: int, digest: bytes, *, has_alias: bool) -> str:
    number = revision if has_alias else revision + NO_ALIAS
    return f"{number:016x}{digest[:8].hex()}"


def load_versioning(db: sqlite3.Connection, path: str, revision: int | None = None) -> Versioning:
    """Return the versioning of the bucket that contains ``path``, now or at a revision. Raises MalformedSetting, and
    with a revision, Pruned."""
    bucket = bucket_of(path)
    found = None if bucket is None else namespace.find(db, bucket, revision)
    if bucket is None or found is None or not found.is_directory:
        return Versioning()
    versioning = decode_versioning(namespace.decode_record(found.metadata).metadata)
    if versioning.status is None:
        return versioning
    return versioning._replace(copied_until=last_copied_revision(db, bucket))


def load_delete_marker_id(db: sqlite3.Connection, revision: int) -> str:
    """Return the stored ID of the delete markers that were created at a revision, or "" if there is none."""
    row = db.execute("SELECT id FROM marker_id WHERE revision = ?", (revision,)).fetchone()
    return "" if row is None else str(row[0])


def store_delete_marker_id(db: sqlite3.Connection, revision: int, version_id: str) -> None:
    db.execute("REPLACE INTO marker_id VALUES (?, ?)", (revision, version_id))


def prune_delete_marker_ids(db: sqlite3.Connection, after: int, until: int) -> None:
    """Delete the IDs of the revisions (after, until], unless object lock retains their markers."""
    db.execute(
        "DELETE FROM marker_id WHERE revision > ? AND revision <= ?"
        " AND NOT EXISTS (SELECT 1 FROM locked_version WHERE removed_at = revision)",
        (after, until),
    )
