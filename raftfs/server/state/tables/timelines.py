"""Timelines: they identify the history to which a revision belongs, so that clients can detect a rollback.

A revision number alone is ambiguous: a cluster that was restored from older disks, or recovered before format 6,
assigns the same numbers again. That takes an election, or a clock step if its memory was restored too. The first change
after either starts a new timeline. Its id is taken from the state hash, which covers every command and its timestamp,
and therefore differs between any two histories. The first timeline covers all revisions from before the table existed.

The id of the first timeline is also the *identity* of the cluster, which never changes. It is random, because the hash
covers the nonce of the command that switched to this format.
"""

import sqlite3
from typing import Final

from raftfs.compatibility.formats import Since
from raftfs.server.state.storage.schema import StateMeta

_ID_BYTES: Final = 16
_ENDED_TERM: Final = -1  # stored in place of a term: the next change starts a new timeline


def find_timeline(db: sqlite3.Connection, revision: int) -> str | None:
    """Return the id of the timeline that contains a revision, or None if that timeline was pruned."""
    query = "SELECT id FROM timeline WHERE first_revision <= ? ORDER BY first_revision DESC LIMIT 1"
    row = db.execute(query, (revision,)).fetchone()
    return None if row is None else str(row[0].hex())


def load_cluster_identity(db: sqlite3.Connection) -> str | None:
    """Return the cluster's identity, or None before the first entry."""
    row = db.execute("SELECT identity FROM cluster_identity").fetchone()
    return None if row is None else str(row[0].hex())


class TimelineRecorder:
    def __init__(self, db: sqlite3.Connection, meta: StateMeta) -> None:
        self._db, self._meta = db, meta
        self._current_term: int | None = None  # cached so that a write needs no query

    def reset_cache(self) -> None:
        self._current_term = None

    def end_current_timeline(self) -> None:
        """Make the next change start a new timeline."""
        if self._meta.format >= Since.TIMELINES:
            self._db.execute(
                "UPDATE timeline SET term = ? WHERE first_revision = (SELECT max(first_revision) FROM timeline)",
                (_ENDED_TERM,),
            )
            self._current_term = None

    def on_entry_applied(self, revision_before: int) -> None:
        """Start a timeline if the entry just applied needs one. ``StateMeta`` must already have its term and hash."""
        meta = self._meta
        if meta.format < Since.TIMELINES:
            return
        if self._current_term is None:
            row = self._db.execute("SELECT term FROM timeline ORDER BY first_revision DESC LIMIT 1").fetchone()
            if row is None:
                self._db.execute("INSERT INTO cluster_identity VALUES (1, ?)", (meta.state_hash[:_ID_BYTES],))
                self._start_timeline(0, _ENDED_TERM)
                return
            self._current_term = row[0]
        if meta.revision != revision_before and meta.applied_term != self._current_term:
            self._start_timeline(revision_before + 1, meta.applied_term)

    def _start_timeline(self, first_revision: int, term: int) -> None:
        self._db.execute(
            "INSERT INTO timeline VALUES (?, ?, ?)", (first_revision, term, self._meta.state_hash[:_ID_BYTES])
        )
        self._db.execute(
            "DELETE FROM timeline WHERE first_revision <="
            " (SELECT first_revision FROM timeline ORDER BY first_revision DESC LIMIT 1 OFFSET ?)",
            (self._meta.rules.timelines_max,),
        )
        self._current_term = term
