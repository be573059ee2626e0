"""The table ``pruned_history``: which buckets have lost expendable history, so that users can be told why it is gone.

Like the history itself, a row belongs to the bucket's name, and outlasts the bucket. It decides nothing.
"""

import sqlite3
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.schema import StateMeta, load_meta
from raftfs.server.state.tables.settings import load_settings

_NOTICE_SQL: Final = """printf(
    'the history of the bucket %s was pruned for space, up to %s UTC',
    bucket, datetime(until_ms / 1000, 'unixepoch'))"""


class PrunedHistoryRow(NamedTuple):
    bucket: str
    until_ms: int  # the latest end of a pruned version
    pruned_ms: int  # the last pruning
    notice: str


def record_pruned_history(db: sqlite3.Connection, meta: StateMeta, bucket: str, ended_ms: int) -> None:
    if meta.format < Since.PRUNING_NOTICES:
        return
    values = {"bucket": bucket, "ended": ended_ms, "now": meta.clock_ms}
    # The clock may have been set back since the last time.
    update = "UPDATE pruned_history SET until_ms = min(max(until_ms, :ended), :now), pruned_ms = :now"
    if db.execute(f"{update} WHERE bucket = :bucket", values).rowcount:
        return
    db.execute("INSERT INTO pruned_history VALUES (NULL, :bucket, min(:ended, :now), :now)", values)
    db.execute(
        "DELETE FROM pruned_history WHERE id <= (SELECT max(id) FROM pruned_history) - ?",
        (meta.rules.pruned_histories_max,),
    )


def load_pruned_histories(db: sqlite3.Connection, path: str) -> list[PrunedHistoryRow]:
    """Return the row of the path's bucket or, for the root, the latest rows. Omit a row once its versions would have
    expired anyway."""
    if active_format(db) < Since.PRUNING_NOTICES:
        return []
    meta = load_meta(db)
    expired_ms = meta.clock_ms - load_settings(db, meta.rules)["history_age_s"] * 1000
    query = f"SELECT bucket, until_ms, pruned_ms, {_NOTICE_SQL} FROM pruned_history WHERE until_ms > ?"
    if path == paths.ROOT:
        rows = db.execute(f"{query} ORDER BY pruned_ms DESC, bucket LIMIT ?", (expired_ms, limits.USAGE_BUCKETS_MAX))
    else:
        rows = db.execute(f"{query} AND bucket = ?", (expired_ms, paths.components(path)[0]))
    return list(map(PrunedHistoryRow._make, rows))


def add_pruning_notice(db: sqlite3.Connection, path: str, detail: str) -> str:
    """Extend the message about a missing version of ``path``, if its bucket was pruned for space."""
    notices = [one.notice for one in load_pruned_histories(db, path)]
    return "; ".join([detail, *notices])
