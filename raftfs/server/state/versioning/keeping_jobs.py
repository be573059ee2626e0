"""Runs ``VersionKeeper`` over whole directories, in bounded steps.

Deleting or moving a directory takes constant time, and so does setting a policy. Each adds a row to ``keeping_job``
instead. The command does the first step, which is enough for a small directory, and ``Prune`` does the others.
**Pruning does not pass a job's first revision**, so the history still has everything that the job must keep.
"""

import sqlite3
from typing import NamedTuple

import msgspec

from raftfs.common import paths
from raftfs.server.state.context import CommandContext
from raftfs.server.state.queries.path_history import PathHistory
from raftfs.server.state.storage.schema import INTEGER_MAX, StateMeta
from raftfs.server.state.tables.version_changes import record_version_change
from raftfs.server.state.versioning.keeper import HistoryCursor, VersionKeeper
from raftfs.server.state.versioning.key_search import KeySearch, continue_key_search


class KeepingJob(NamedTuple):
    """Keeps what ended below the directory ``path`` from the revision ``first`` on. The keys up to ``after`` are done,
    except, if ``before`` is set, the versions of that key below this revision. ``seek``: see ``HistoryCursor``.
    ``search``: the encoded state of an unfinished search for the next key."""

    id: int
    path: str
    first: int
    after: str = ""
    before: int | None = None
    seek: int | None = None
    search: bytes | None = None


class KeepingJobs:
    def __init__(self, db: sqlite3.Connection, meta: StateMeta, keeper: VersionKeeper) -> None:
        self._db = db
        self._meta = meta
        self._keeper = keeper

    def start(self, context: CommandContext, path: str, first: int, budget: int) -> int:
        """Add a job, run it for about ``budget`` rows, and return their number. It absorbs earlier jobs of the path."""
        (earliest,) = self._db.execute("SELECT min(first) FROM keeping_job WHERE path = ?", (path,)).fetchone()
        if earliest is not None:
            first = min(first, earliest)
            self._db.execute("DELETE FROM keeping_job WHERE path = ?", (path,))
        added = self._db.execute("INSERT INTO keeping_job VALUES (NULL, ?, ?, '', NULL, NULL, NULL)", (path, first))
        assert added.lastrowid is not None
        return self._run(context, KeepingJob(added.lastrowid, path, first), budget) if budget > 0 else 0

    def run_oldest(self, context: CommandContext, budget: int) -> int:
        """Run the jobs in order for about ``budget`` rows, and return the number of rows."""
        done = 0
        while done < budget:
            row = self._db.execute("SELECT * FROM keeping_job ORDER BY id LIMIT 1").fetchone()
            if row is None:
                break
            done += self._run(context, KeepingJob._make(row), budget - done)
        return done

    def _run(self, context: CommandContext, job: KeepingJob, budget: int) -> int:
        history = PathHistory(self._db, self._meta.revision)
        passed_per_row = self._meta.rules.keeping_passed_rows  # rows that are only read cost less
        key = job.after
        cursor = None if job.before is None else HistoryCursor(job.before, job.seek or INTEGER_MAX)
        search = None if job.search is None else msgspec.msgpack.decode(job.search, type=KeySearch)
        done = 0
        while done < budget:
            done += 1
            if cursor is None:
                search = search or KeySearch(len(key))
                rows_max = (budget - done + 1) * passed_per_row
                rows = continue_key_search(self._db, search, job.path, key, job.first, rows_max)
                done += rows // passed_per_row
                if not search.is_finished:
                    continue
                if search.found is None:
                    self._db.execute("DELETE FROM keeping_job WHERE id = ?", (job.id,))
                    return done
                key = search.found
                search = None
            path = paths.join(job.path, key)
            step = self._keeper.keep_ended(
                context, history, path, job.first, max(1, budget - done + 1), cursor, may_pause=True
            )
            cursor = step.following
            done += len(step.entries) + step.passed_rows // passed_per_row
            if step.entries:
                record_version_change(self._db, self._meta, path, background=True)
        before, seek = cursor or (None, None)
        self._db.execute(
            "UPDATE keeping_job SET after = ?, before = ?, seek = ?, search = ? WHERE id = ?",
            (key, before, seek, None if search is None else msgspec.msgpack.encode(search), job.id),
        )
        return done
