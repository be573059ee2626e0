"""Deletes the runs of ``tables.authorship`` that nothing refers to any more, by mark and sweep.

Versions are not indexed by revision, as that would slow down every write. So a *pass* visits all versions and marks
their runs with its ``horizon``, the oldest revision that reads and watches can reach. Then it deletes the unmarked runs
below the horizon. A pass starts only after as many revisions as there are files, which bounds its cost per write.
A run that survives gets an explicit end, so a missed reference could lose an author, but never name the wrong one.

``authorship_pruning`` has the position of the pass: the next ``inode`` to mark, then the next ``revision`` to sweep.
If both are set, the versions of that inode from that revision on are marked already.
"""

import sqlite3
from itertools import pairwise
from typing import Final

from raftfs.compatibility.formats import Since
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.schema import INTEGER_MAX, ROOT_INODE
from raftfs.server.state.tables.authorship import has_authorship
from raftfs.server.state.version_tables.kept_versions import supports_kept_versions

_MARK_RUNS: Final = (
    "UPDATE authorship SET marked = (SELECT horizon FROM authorship_pruning) WHERE revision IN"
    " (SELECT (SELECT max(revision) FROM authorship WHERE revision <= rev_from) FROM ({}))"
)
_INDEXED_REFERENCES: Final = (
    ("version_past", "rev_to"),
    ("dirent_past", "rev_to"),
    ("locked_version", "rev_from"),
    ("locked_version", "removed_at"),
)
_KEPT_REFERENCES: Final = (
    ("kept_version", "rev_from"),
    ("withheld_version", "rev_from"),
    ("(SELECT until FROM kept_version WHERE removed)", "until"),
)
"""A version shows who deleted it even if its delete marker is not kept."""
_HAS_REFERENCE: Final = "EXISTS (SELECT 1 FROM {0} WHERE {1} >= :first AND {1} < :until)"


def does_authorship_need_pruning(db: sqlite3.Connection, rules: Rules) -> bool:
    if not has_authorship(db):
        return False
    last, inode, revision = db.execute("SELECT horizon, inode, revision FROM authorship_pruning").fetchone()
    return inode is not None or revision is not None or _horizon_if_pass_is_due(db, last, rules) is not None


def prune_authorship(db: sqlite3.Connection, limit: int, rules: Rules, version: int) -> int:
    """Process about ``limit`` rows, and return a number that is positive unless there was nothing to do."""
    if not limit or not has_authorship(db):
        return 0
    horizon, inode, revision = db.execute("SELECT horizon, inode, revision FROM authorship_pruning").fetchone()
    if inode is not None and version >= Since.BOUNDED_STEPS:
        _mark_versions(db, inode, revision or INTEGER_MAX, limit)
    elif inode is not None:
        _mark_inodes(db, inode, limit)
    elif revision is not None:
        _sweep(db, horizon, revision, limit)
    elif (horizon := _horizon_if_pass_is_due(db, horizon, rules)) is not None:
        db.execute("UPDATE authorship_pruning SET horizon = ?, inode = (SELECT last_inode FROM meta)", (horizon,))
    else:
        return 0
    return limit


def keep_author(db: sqlite3.Connection, revision: int) -> None:
    """Mark the run of an old version that gets a new inode, which the current pass does not visit."""
    if has_authorship(db):
        db.execute(_MARK_RUNS.format("SELECT ? AS rev_from"), (revision,))


def _horizon_if_pass_is_due(db: sqlite3.Connection, last: int, rules: Rules) -> int | None:
    horizon, files = db.execute(
        "SELECT min(oldest, coalesce((SELECT since FROM event ORDER BY revision LIMIT 1), oldest)),"
        " coalesce((SELECT files FROM below WHERE inode = ?), 0) FROM pruning",
        (ROOT_INODE,),
    ).fetchone()
    query = "SELECT 1 FROM authorship WHERE revision > ? AND revision <= ? LIMIT 1 OFFSET ?"
    if horizon - last < files or not db.execute(query, (last, horizon, rules.authorship_pass_runs_min)).fetchone():
        return None
    return int(horizon)


def _mark_versions(db: sqlite3.Connection, high: int, before: int, limit: int) -> None:
    """Mark the runs of some versions, downwards from those of the inode ``high`` that started before ``before``. A
    version moves between the two tables, so both are visited in one step."""
    last_live = db.execute(
        "SELECT inode, 0 FROM version WHERE inode <= ? ORDER BY inode DESC LIMIT 1 OFFSET ?", (high, limit // 2)
    ).fetchone()
    last_past = db.execute(
        "SELECT inode, rev_from FROM version_past WHERE (inode, rev_from) < (?, ?)"
        " ORDER BY inode DESC, rev_from DESC LIMIT 1 OFFSET ?",
        (high, before, limit // 2),
    ).fetchone()
    low, since = max(last_live or (ROOT_INODE, 0), last_past or (ROOT_INODE, 0))
    db.execute(_MARK_RUNS.format("SELECT rev_from FROM version WHERE inode BETWEEN ? AND ?"), (low, high))
    past = "SELECT rev_from FROM version_past WHERE (inode, rev_from) >= (?, ?) AND (inode, rev_from) < (?, ?)"
    db.execute(_MARK_RUNS.format(past), (low, since, high, before))
    position: tuple[int | None, int | None]
    if since:
        position = (low, since)
    elif low > ROOT_INODE:
        position = (low - 1, None)
    else:
        position = (None, 0)
    db.execute("UPDATE authorship_pruning SET inode = ?, revision = ?", position)


def _mark_inodes(db: sqlite3.Connection, high: int, limit: int) -> None:
    """Like ``_mark_versions``, before format 6: a step marks all versions of an inode, however many it has."""
    tables, low = ("version", "version_past"), ROOT_INODE
    for table in tables:
        query = f"SELECT inode FROM {table} WHERE inode <= ? ORDER BY inode DESC LIMIT 1 OFFSET ?"
        low = max([low, *(db.execute(query, (high, limit // 2)).fetchone() or ())])
    for table in tables:
        db.execute(_MARK_RUNS.format(f"SELECT rev_from FROM {table} WHERE inode BETWEEN ? AND ?"), (low, high))
    db.execute(
        "UPDATE authorship_pruning SET inode = ?, revision = ?", (low - 1, None) if low > ROOT_INODE else (None, 0)
    )


def _sweep(db: sqlite3.Connection, horizon: int, start: int, limit: int) -> None:
    """Delete unreferenced runs. The others get an explicit end, so that they never cover a deleted run's revisions."""
    rows = db.execute(
        "SELECT revision, until, marked FROM authorship WHERE revision BETWEEN ? AND ? ORDER BY revision LIMIT ?",
        (start, horizon, limit + 1),
    ).fetchall()
    references = list(_INDEXED_REFERENCES)
    if supports_kept_versions(db):
        references += _KEPT_REFERENCES
    is_referenced = "SELECT " + " OR ".join(_HAS_REFERENCE.format(*each) for each in references)
    for (first, until, marked), (following, _, _) in pairwise(rows):
        run = {"first": first, "until": until or following}
        if marked != horizon and not db.execute(is_referenced, run).fetchone()[0]:
            db.execute("DELETE FROM authorship WHERE revision = :first", run)
        elif until is None:
            db.execute("UPDATE authorship SET until = :until WHERE revision = :first", run)
    db.execute("UPDATE authorship_pruning SET revision = ?", (rows[-1][0] if len(rows) > limit else None,))
