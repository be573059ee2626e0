"""The part of the state that a node keeps in memory: its configuration, credentials, leases, uploads and buckets.

Nearly every request and background job looks at these, often where it cannot wait. The event loop may therefore query
them directly. Whatever grows with the number of files needs ``when_cached``, or a reader thread.
"""

from typing import Final

from raftfs.server.state.reads.chunks import last_chunk_seq
from raftfs.server.state.reads.connection import ReadConnection
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.storage.schema import ROOT_INODE
from raftfs.server.state.version_tables.withheld_versions import load_withheld_totals

RESIDENT_ROWS_MAX: Final = 20_000  # of each table that a node keeps in memory
RESIDENT_BUCKETS_MAX: Final = 1000

RESIDENT_TABLES: Final = (
    "meta", "placement", "setting", "snapshot", "marker", "cluster_identity", "timeline", "erasure", "pruning",
    "cors_origin", "lag", "backup", "copied", "replication_progress", "pruned_history", "quota", "history_policy",
    "lock_configuration", "lifecycle", "binding", "lease", "token", "s3_key", "access_policy", "share", "owner",
    "upload", "lock", "delegation", "read_hold", "failed_path",
)  # fmt: skip
"""The most important first, in case they exceed RESIDENT_BYTES_MAX."""


def read_resident_state(db: ReadConnection) -> None:
    """Read every page that should be resident. A larger table than RESIDENT_ROWS_MAX is left to the page cache."""
    existing = {name for (name,) in db.execute("SELECT name FROM sqlite_master WHERE sql IS NOT NULL")}
    for table in RESIDENT_TABLES:
        if table in existing and not db.has_row(f"SELECT 1 FROM {table} LIMIT 1 OFFSET ?", RESIDENT_ROWS_MAX):
            db.execute(f"PRAGMA quick_check({table})").fetchall()  # unlike a query, it reads the indexes too
    last_chunk_seq(db)  # for the status of the node
    load_withheld_totals(db)  # for that of a standby
    stat_path(db, "/")
    query = "SELECT name FROM dirent WHERE parent = ? ORDER BY name LIMIT ?"
    for (name,) in db.execute(query, (ROOT_INODE, RESIDENT_BUCKETS_MAX)).fetchall():
        stat_path(db, f"/{name}")
    if "lifecycle" in existing:  # rules are in effect only while their directory exists
        for (path,) in db.execute("SELECT path FROM lifecycle LIMIT ?", (RESIDENT_BUCKETS_MAX,)).fetchall():
            stat_path(db, path)
