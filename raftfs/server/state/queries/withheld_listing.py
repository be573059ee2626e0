"""Lists the withheld versions of a standby, and tells the source's delete markers from those of the replicator."""

import sqlite3
from contextlib import suppress
from typing import NamedTuple

from raftfs.common import paths
from raftfs.common.buckets import bucket_of, names_version
from raftfs.errors import Pruned
from raftfs.server.state.tables import namespace
from raftfs.server.state.version_tables.kept_versions import KeptRow, supports_kept_versions
from raftfs.server.state.version_tables.withheld_versions import select_withheld_rows


class ListedRow(NamedTuple):
    """See ``raftfs.models.replication.WithheldEntry``."""

    id: int
    path: str
    position: int
    revision: int
    version_id: str
    is_marker: bool
    is_by_product: bool
    modified_ms: int
    size: int


def list_withheld(
    db: sqlite3.Connection, top: str, after: str, after_id: int, limit: int, own_until: int
) -> list[ListedRow]:
    """Return the rows at and below ``top`` that follow the row ``after_id`` of the path ``after``.
    ``own_until``: as in ``Progress``."""
    if not supports_kept_versions(db):
        return []
    clauses = (
        "path >= :first AND path < :stem || '0' AND (path = :stem OR path > :stem || '/')"  # "0" follows "/"
        " AND (path, id) > (:after, :after_id) ORDER BY path, id LIMIT :limit"
    )
    rows = select_withheld_rows(
        db, clauses, first=max(top, after), stem=top.rstrip("/"), after=after, after_id=after_id, limit=limit
    )
    return [
        ListedRow(
            id=row_id,
            path=kept.path,
            position=kept.since,
            revision=kept.version.rev_from,
            version_id=kept.version_id,
            is_marker=kept.is_delete_marker,
            is_by_product=kept.is_delete_marker and _is_by_product(db, kept, own_until),
            modified_ms=kept.version.modified_ms,
            size=kept.version.size,
        )
        for row_id, kept, _ in rows
    ]


def _is_by_product(db: sqlite3.Connection, marker: KeptRow, own_until: int) -> bool:
    """Return True for a delete marker that S3 was never seen to list at the source. A replicator leaves one when it
    removes a file whose last version was deleted permanently. Its ID is no evidence: the event supplies one."""
    if marker.since != marker.origin:  # it was inserted as a copy of the source's
        return False
    with suppress(Pruned):
        if namespace.find(db, bucket_of(marker.path) or paths.ROOT, marker.origin) is None:
            return True  # it stands for the deletion of the whole bucket
    if marker.ended_ms != marker.version.modified_ms:  # a comparison found it at the source, and copied its time
        return False
    has_foreign_id = len(marker.version_id) == 32 and not names_version(str(marker.origin), marker.version_id)
    return marker.origin > own_until or has_foreign_id  # otherwise a client of this cluster created it
