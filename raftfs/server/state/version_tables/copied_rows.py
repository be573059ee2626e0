"""The ``copied_without_ids`` table: what a standby had replicated before it switched to data format 6.

Those rows have no stored version IDs. The IDs that would be derived from their revisions are the ones that the source
has handed out for other versions of the same files, so they get IDs of another form; see ``Versioning.copied_until``.
"""

import sqlite3
from collections.abc import Iterable

from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.server.state.storage.active_format import active_format


def record_copied_rows(db: sqlite3.Connection, roots: Iterable[str], revision: int) -> None:
    db.executemany("REPLACE INTO copied_without_ids VALUES (?, ?)", [(root, revision) for root in roots])


def last_copied_revision(db: sqlite3.Connection, bucket: str) -> int:
    """Return the last revision at which a bucket may have received rows without IDs from a source; 0 if none."""
    if active_format(db) < Since.VERSION_IDS:
        return 0
    for root, revision in db.execute("SELECT path, revision FROM copied_without_ids").fetchall():
        if paths.is_inside(bucket, root) or paths.is_inside(root, bucket):
            return int(revision)
    return 0
