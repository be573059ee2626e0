"""How far the state has come: its log position, clock, identity and timelines."""

from raftfs.common.revisions import StoreRevision
from raftfs.compatibility.formats import Since
from raftfs.errors import Diverged, Pruned
from raftfs.server.state.reads.connection import ReadConnection
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.schema import AppliedLogPosition
from raftfs.server.state.tables.time_index import find_revision_at_time
from raftfs.server.state.tables.timelines import find_timeline, load_cluster_identity


def read_applied_position(db: ReadConnection) -> AppliedLogPosition:
    row = db.execute("SELECT applied_index, applied_term, revision, state_hash FROM meta").fetchone()
    return AppliedLogPosition._make((*row, active_format(db)))


def read_clock_ms(db: ReadConnection) -> int:
    """Return the state's Unix time in ms: the latest timestamp of any command, or 0 if there was none."""
    return db.select_integer("SELECT clock_ms FROM meta")


def read_cluster_identity(db: ReadConnection) -> str | None:
    """Return the cluster's identity, or None if the active format has none."""
    return load_cluster_identity(db) if db.data_format() >= Since.TIMELINES else None


def read_timeline_id_at(db: ReadConnection, revision: int) -> str | None:
    """Return the id of the timeline that contains a revision, or None if it is unknown."""
    return find_timeline(db, revision) if db.data_format() >= Since.TIMELINES else None


def require_on_timeline(db: ReadConnection, revision: int, timeline: str | None) -> None:
    """Raise Diverged unless this state has reached ``revision``, on ``timeline`` if one is given."""
    newest = db.newest_revision()
    if revision > newest or timeline not in (None, read_timeline_id_at(db, revision)):
        raise Diverged.at(revision, newest)


def read_revision_at_time(db: ReadConnection, time_ms: int) -> StoreRevision:
    """Return the revision that was current at ``time_ms``. Raises Pruned."""
    rules = db.rules()
    found = find_revision_at_time(db, time_ms, rules)
    if not found and 0 < rules.recovery_revision_gap <= db.visible_revision():
        # The empty tree from before a restore or a replication is not what the files were at that time.
        raise Pruned("this cluster did not have its files yet at that time: use a snapshot or a file's history")
    return min(StoreRevision(found), db.visible_revision())
