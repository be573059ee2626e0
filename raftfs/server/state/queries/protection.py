"""What protects a past version from deletion. Every way of deleting asks here, and ``RESPECTED`` has their differences.

The results decide what log entries do, so a cell of that table can only change with a new data format.
"""

import math
import sqlite3
from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from enum import Enum, auto
from functools import cached_property
from typing import Final, NamedTuple

from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.compatibility.version_numbers import FORMAT_VERSION_MIN
from raftfs.server.state.queries.row_paths import PathGuesser, had_path_throughout
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.schema import INTEGER_MAX, StateMeta
from raftfs.server.state.tables.settings import load_settings
from raftfs.server.state.version_tables.read_holds import READ_HOLD_PREFIX, held_directory, supports_holds_of_paths
from raftfs.server.state.version_tables.retained_versions import retaining_tables


class Deletion(Enum):
    AGE = auto()  # ordinary pruning, by ``history_age_s``
    COUNT = auto()  # ordinary pruning, by ``history_versions``
    LIFECYCLE = auto()
    EXPENDABLE = auto()
    PERMANENT = auto()  # ``Forget``, which erasure follows


class Protection(Enum):
    SNAPSHOT = auto()
    READ_HOLD = auto()  # of a directory; that of a file is a retained copy, for which erasure waits too
    RETAINED_COPY = auto()  # an object lock, a history policy or an open file has its own reference to the data
    KEEPING_JOB = auto()  # a history policy may still have to copy the version
    READ_WINDOW = auto()  # the version has just ended, and may have readers without a hold


ALWAYS: Final = FORMAT_VERSION_MIN
NEVER: Final = INTEGER_MAX

_ORDINARY: Final = {
    Protection.SNAPSHOT: ALWAYS,
    Protection.READ_HOLD: ALWAYS,
    Protection.RETAINED_COPY: NEVER,  # the copy outlasts the row in the history
    Protection.KEEPING_JOB: Since.KEPT_VERSIONS,
    Protection.READ_WINDOW: ALWAYS,
}
RESPECTED: Final[Mapping[Deletion, Mapping[Protection, int]]] = {
    Deletion.AGE: _ORDINARY,
    Deletion.COUNT: _ORDINARY,
    # The version is hidden at once, and pruning by count deletes its row.
    Deletion.PERMANENT: _ORDINARY,
    Deletion.LIFECYCLE: {
        Protection.SNAPSHOT: ALWAYS,
        Protection.READ_HOLD: ALWAYS,
        Protection.RETAINED_COPY: NEVER,  # a rule deletes a policy's copy too; a locked version is never due
        Protection.KEEPING_JOB: NEVER,  # likewise
        Protection.READ_WINDOW: Since.READ_WINDOW,  # the version is hidden at once, as by ``PERMANENT``
    },
    Deletion.EXPENDABLE: {
        Protection.SNAPSHOT: ALWAYS,
        Protection.READ_HOLD: ALWAYS,
        Protection.RETAINED_COPY: ALWAYS,  # deleting the row would free no space
        Protection.KEEPING_JOB: ALWAYS,
        Protection.READ_WINDOW: Since.READ_WINDOW,  # before that, only the leader's nominations do
    },
}
"""The first data format in which each way of deleting respects each protection."""

IS_IN_HISTORY_SQL: Final = "EXISTS (SELECT 1 FROM version_past p WHERE p.inode = q.inode AND p.rev_from = q.revision)"
"""The condition for a row ``q`` of ``erasure_queue`` that pruning has not deleted yet."""


class LastName(NamedTuple):
    """The name with which an inode was deleted, and its first revision. ``directory``: its parent's path, if known."""

    name: str
    rev_from: int
    directory: str | None = None


class EndedRow(NamedTuple):
    """A version or a name that was visible at the revisions [``rev_from``, ``rev_to``). The other fields are only for
    the version of a file. ``paths``: where it probably was, if the caller knows."""

    rev_from: int
    rev_to: int
    content: int | None = None
    inode: int = 0
    paths: Sequence[str] = ()
    last_name: LastName | None = None


def read_window_s(db: sqlite3.Connection, rules: Rules, *, chunk_grace_s: float = math.inf) -> float:
    """Return how long a version stays readable after its end, even if the file changes a hundred times a second.

    Only expendable history passes ``chunk_grace_s``, and only if writes would otherwise fail. By default that period is
    longer than the window. An operator who has lowered it has asked for space to be freed that quickly."""
    return min(load_settings(db, rules)["history_age_s"], rules.history_read_s, chunk_grace_s)


def erasable_sql(db: sqlite3.Connection) -> str:
    """Return the condition for a row ``q`` of ``erasure_queue``: pruning has deleted it, and no open file has it."""
    condition = f"NOT {IS_IN_HISTORY_SQL}"
    if supports_holds_of_paths(db):
        condition += " AND NOT EXISTS (SELECT 1 FROM read_hold h WHERE h.content = q.content AND rev_from = q.revision)"
    return condition


class Protections:
    """The protections against one way of deleting. Valid until a snapshot, a keeping job or a setting changes."""

    def __init__(
        self, db: sqlite3.Connection, meta: StateMeta, deletion: Deletion, *, chunk_grace_s: float = math.inf
    ) -> None:
        self._db = db
        self._meta = meta
        self._chunk_grace_s = chunk_grace_s
        self._respected = [one for one, since in RESPECTED[deletion].items() if meta.format >= since]
        self._guesser = PathGuesser(db)

    def is_too_recent(self, rev_to: int, ended_ms: int) -> bool:
        """Return True if a row must stay for now, and so must all rows that ended later."""
        if Protection.KEEPING_JOB in self._respected and rev_to >= self._first_revision_of_jobs:
            return True
        return Protection.READ_WINDOW in self._respected and ended_ms > self._window_start_ms

    def find_protection(self, row: EndedRow) -> Protection | None:
        """Return what keeps a row regardless of its age, if anything does."""
        if Protection.SNAPSHOT in self._respected and _in_range(self._snapshots, row):
            return Protection.SNAPSHOT
        if Protection.READ_HOLD in self._respected and self._is_held(row):
            return Protection.READ_HOLD
        if Protection.RETAINED_COPY in self._respected and self._has_retained_copy(row):
            return Protection.RETAINED_COPY
        return None

    def keeps(self, row: EndedRow) -> bool:
        return self.find_protection(row) is not None

    def name_snapshot(self, row: EndedRow) -> str:
        """Return the name of a snapshot that keeps the row. There must be one."""
        return min(name for _, name in _in_range(self._snapshots, row))

    def _is_held(self, row: EndedRow) -> bool:
        """A directory's hold keeps all names and directories of its revision, so no read there can miss an entry. It
        keeps a file unless that was verifiably elsewhere."""
        holds = _in_range(self._holds, row)
        if not holds:
            return False
        directories = {directory for _, directory in holds}
        if row.content is None or paths.ROOT in directories:
            return True
        first, _ = holds[0]
        last, _ = holds[-1]
        for path in row.paths or self._guess_paths(row):
            is_outside = directories.isdisjoint(paths.ancestors(path))
            if is_outside and had_path_throughout(self._db, row.inode, path, first, last):
                return False
        return True

    def locate_for_holds(self, row: EndedRow) -> str | None:
        """Return the path of a removed directory at the last hold before its end, so that its entries' paths are known
        too. Those outlive the directory's versions, so the hold may be older than the row."""
        holds = _in_range(self._holds, EndedRow(0, row.rev_to))
        if not holds:
            return None
        revision, _ = holds[-1]
        for path in self._guess_paths(row):
            if had_path_throughout(self._db, row.inode, path, revision, revision):
                return path
        return None

    def _guess_paths(self, row: EndedRow) -> Iterator[str]:
        last_name = row.last_name if self._meta.format >= Since.PATHS_OF_REMOVED_TREES else None
        if last_name is not None and last_name.directory is not None:
            yield paths.join(last_name.directory, last_name.name)
        yield from self._guesser.guess(row.inode, row.rev_from, row.rev_to)
        if last_name is not None:
            yield from self._guesser.guess_before_rename(row.rev_from, last_name.rev_from)

    def _has_retained_copy(self, row: EndedRow) -> bool:
        queries = [f"SELECT 1 FROM {table} WHERE content = ? LIMIT 1" for table in retaining_tables(self._db)]
        return any(self._db.execute(query, (row.content,)).fetchone() for query in queries)

    @cached_property
    def _window_start_ms(self) -> int:
        window_s = read_window_s(self._db, self._meta.rules, chunk_grace_s=self._chunk_grace_s)
        return self._meta.clock_ms - round(1000 * window_s)

    @cached_property
    def _first_revision_of_jobs(self) -> int:
        (first,) = self._db.execute("SELECT min(first) FROM keeping_job").fetchone()
        return INTEGER_MAX if first is None else int(first)

    @cached_property
    def _snapshots(self) -> list[tuple[int, str]]:
        return [(revision, name) for revision, name in self._snapshot_rows if not name.startswith(READ_HOLD_PREFIX)]

    @cached_property
    def _holds(self) -> list[tuple[int, str]]:
        rows = self._snapshot_rows
        return [(revision, held_directory(name)) for revision, name in rows if name.startswith(READ_HOLD_PREFIX)]

    @cached_property
    def _snapshot_rows(self) -> list[tuple[int, str]]:
        return self._db.execute("SELECT revision, name FROM snapshot ORDER BY revision, name").fetchall()


def _in_range(by_revision: list[tuple[int, str]], row: EndedRow) -> list[tuple[int, str]]:
    start = bisect_left(by_revision, (row.rev_from, ""))
    stop = bisect_left(by_revision, (row.rev_to, ""))
    return by_revision[start:stop]
