"""Runs ``VersionKeeper`` over whole directories, in bounded steps.

Deleting or moving a directory takes constant time, and so does setting a policy. Each adds a row to ``keeping_job``
instead. The command does the first step, which is enough for a small directory, and ``Prune`` does the others.
**Pruning does not pass a job's first revision**, so the history still has everything that the job must keep.
"""

from __future__ import annotations

import sqlite3
from typing import NamedTuple

from raftfs import paths
from raftfs.server.state.queries.key_history import iter_all_keys
from raftfs.server.state.queries.path_history import PathHistory
from raftfs.server.state.storage.schema import INTEGER_MAX, StateMeta
from raftfs.server.state.storage.version_changes import record_version_change
from raftfs.server.state.versioning.keeper import VersionKeeper


class KeepingJob(NamedTuple):
    """Keeps what ended below the directory ``path`` from the revision ``first`` on. The keys up to ``after`` are done,
    except, if ``before`` is set, the versions of that key below this revision."""

    id: int
    path: str
    first: int
    after: str = ""
    before: int | None = None


class KeepingJobs:
    def __init__(self, db: sqlite3.Connection, meta: StateMeta, keeper: VersionKeeper) -> None:
        self._db = db
        self._meta = meta
        self._keeper = keeper

    def start(self, path: str, first: int, budget: int) -> int:
        """Add a job, run it for about ``budget`` rows, and return their number. It absorbs earlier jobs of the path."""
        (earliest,) = self._db.execute("SELECT min(first) FROM keeping_job WHERE path = ?", (path,)).fetchone()
        if earliest is not None:
            first = min(first, earliest)
            self._db.execute("DELETE FROM keeping_job WHERE path = ?", (path,))
        added = self._db.execute("INSERT INTO keeping_job VALUES (NULL, ?, ?, '', NULL)", (path, first))
        assert added.lastrowid is not None
        return self._run(KeepingJob(added.lastrowid, path, first), budget) if budget > 0 else 0

    def run_oldest(self, budget: int) -> int:
        """Run the jobs in order for about ``budget`` rows, and return the number of rows."""
        done = 0
        while done < budget:
            row = self._db.execute("SELECT * FROM keeping_job ORDER BY id LIMIT 1").fetchone()
            if row is None:
                break
            done += self._run(KeepingJob._make(row), budget - done)
        return done

    def last_prunable_revision(self) -> int:
        """Return the last revision whose ended rows no job needs."""
        (first,) = self._db.execute("SELECT min(first) FROM keeping_job").fetchone()
        return INTEGER_MAX if first is None else int(first) - 1

    def _run(self, job: KeepingJob, budget: int) -> int:
        history = PathHistory(self._db, self._meta.revision)
        keys = iter_all_keys(history, self._db, job.path, "", job.after)
        key, before = job.after, job.before
        done = 0
        while done < budget:
            done += 1
            if before is None:
                found = next(keys, None)
                if found is None:
                    self._db.execute("DELETE FROM keeping_job WHERE id = ?", (job.id,))
                    return done
                key, stub = found
                if stub.is_directory:
                    continue
            path = paths.join(job.path, key)
            examined, before = self._keeper.keep_ended(history, path, job.first, budget - done + 1, before)
            done += examined
            if examined:
                record_version_change(self._db, self._meta, path, background=True)
        self._db.execute("UPDATE keeping_job SET after = ?, before = ? WHERE id = ?", (key, before, job.id))
        return done
