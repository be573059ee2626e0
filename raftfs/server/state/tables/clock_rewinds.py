"""Corrects the timestamps in the large tables after ``SetClock`` has rewound the state's time.

From format 6 on, this takes bounded steps. ``SetClock`` does the first, ``Prune`` does the others, and the table
``clock_rewind`` has the position. Meanwhile some rows are still dated in the future, which only delays their expiry.
A step changes only the times that are in the future at that moment, and so none that was written after the rewind.
"""

import sqlite3
from typing import Final, NamedTuple

import msgspec

from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.schema import StateMeta
from raftfs.server.state.tables.version_changes import record_version_change

_Key = tuple[int | str, ...]


class ClockRewind(NamedTuple):
    """The state's time was set back to ``time_ms`` at ``revision``. The rows of ``table`` up to the key ``after`` are
    corrected, and so are the tables before it."""

    time_ms: int
    revision: int
    table: str
    after: _Key = ()


class _Table(NamedTuple):
    """A table's primary ``key``, and its ``corrections`` as (assignments, condition). In these, ``:to`` is the time of
    the rewind and ``:now`` is the state's time. ``since``: the first format in which they apply."""

    key: tuple[str, ...]
    corrections: list[tuple[str, str]]
    since: int = Since.SET_CLOCK


def _clamp(*columns: str) -> tuple[str, str]:
    assignments = ", ".join(f"{column} = iif({column} > :now, :to, {column})" for column in columns)
    return assignments, " OR ".join(f"{column} > :now" for column in columns)


_DEFAULT_RETENTION: Final = (
    "retain_until_ms = min(retain_until_ms, :now + max(0, steady_end_ms - :steady)), default_from_ms = :to",
    "default_from_ms > :now",
)
"""A default retention that was computed from the wrong time gets the date at which it ends by steady time, so it still
lasts its whole period."""

# Commands copy times from one table to another, so the sources come first.
_TABLES: Final = {
    # Events are searched by time, so all those before the rewind must precede all later ones.
    "event": _Table(("revision",), [("time_ms = :to", "time_ms > :to AND revision <= :revision")]),
    "upload": _Table(("id",), [("expires_at_ms = :now + expires_ms", "expires_at_ms > :now + expires_ms")]),
    "directory_gone": _Table(("inode",), [_clamp("ended_ms")]),
    "dirent_past": _Table(("parent", "name", "rev_from"), [_clamp("ended_ms")]),
    "version": _Table(("inode",), [_clamp("created_ms", "modified_ms")]),
    "version_past": _Table(("inode", "rev_from"), [_clamp("created_ms", "modified_ms", "ended_ms")]),
    "locked_version": _Table(
        ("id",), [_clamp("created_ms", "modified_ms", "ended_ms", "removed_ms"), _DEFAULT_RETENTION], Since.OBJECT_LOCK
    ),
    "kept_version": _Table(
        ("id",),
        [("due_ms = due_ms - ended_ms + :to", "ended_ms > :now"), _clamp("created_ms", "modified_ms", "ended_ms")],
        Since.KEPT_VERSIONS,
    ),
    "withheld_version": _Table(
        ("id",), [("due_ms = due_ms - withheld_ms + :to, withheld_ms = :to", "withheld_ms > :now")], Since.KEPT_VERSIONS
    ),
    "read_hold": _Table(("id",), [_clamp("created_ms", "modified_ms")], Since.HOLDS_OF_PATHS),
    "history_policy": _Table(("path",), [_clamp("ended_ms")], Since.KEPT_VERSIONS),
    "below": _Table(("inode",), [_clamp("names_ms")], Since.DIRECTORY_TIMES),
    "outcome": _Table(("seq",), [_clamp("time_ms")]),
}


def load_clock_rewind(db: sqlite3.Connection) -> ClockRewind | None:
    """Return the rewind whose corrections are unfinished, if any."""
    if active_format(db) < Since.BOUNDED_STEPS:
        return None
    row = db.execute("SELECT time_ms, revision, table_name, after FROM clock_rewind").fetchone()
    if row is None:
        return None
    time_ms, revision, table, after = row
    return ClockRewind(time_ms, revision, table, tuple(msgspec.msgpack.decode(after)))


def start_clock_rewind(db: sqlite3.Connection, meta: StateMeta) -> None:
    """Call this when the state's time has just been set back. It replaces an unfinished rewind."""
    rewind = ClockRewind(meta.clock_ms, meta.revision, next(iter(_TABLES)))
    if meta.format >= Since.BOUNDED_STEPS:
        continue_clock_rewind(db, meta, rewind)
        return
    for name, table in _TABLES.items():
        if meta.format >= table.since:
            _correct_rows(db, meta, rewind._replace(table=name), ())


def continue_clock_rewind(db: sqlite3.Connection, meta: StateMeta, rewind: ClockRewind) -> None:
    """Correct a bounded number of rows, and store the position."""
    budget = meta.rules.rewind_rows_max
    names = [name for name, table in _TABLES.items() if meta.format >= table.since]
    for name in names[names.index(rewind.table) :]:
        if name != rewind.table:
            rewind = rewind._replace(table=name, after=())
        columns = ", ".join(_TABLES[name].key)
        is_next, values = _compare_key(name, ">", "after", rewind.after)
        query = f"SELECT {columns} FROM {name} WHERE {is_next} ORDER BY {columns} LIMIT :limit"
        keys = db.execute(query, {**values, "limit": budget}).fetchall()
        if not keys:
            continue
        _correct_rows(db, meta, rewind, keys[-1])
        budget -= len(keys)
        if not budget:
            row = (rewind.time_ms, rewind.revision, name, msgspec.msgpack.encode(keys[-1]))
            db.execute("REPLACE INTO clock_rewind VALUES (1, ?, ?, ?, ?)", row)
            return
    db.execute("DELETE FROM clock_rewind")
    record_version_change(db, meta, paths.ROOT, background=True)


def _correct_rows(db: sqlite3.Connection, meta: StateMeta, rewind: ClockRewind, last: _Key) -> None:
    """Correct the rows that follow the position of ``rewind``, up to the key ``last`` unless that is empty."""
    is_after, start = _compare_key(rewind.table, ">", "after", rewind.after)
    is_before, stop = _compare_key(rewind.table, "<=", "last", last)
    times = {"to": rewind.time_ms, "now": meta.clock_ms, "steady": meta.steady_ms, "revision": rewind.revision}
    corrections = _TABLES[rewind.table].corrections
    if rewind.table == "below" and meta.format >= Since.NAME_OWNERSHIP:
        corrections = [*corrections, _clamp("owned_since_ms")]
    for assignments, condition in corrections:
        # As a function's argument, the condition cannot make SQLite prefer another index to the key.
        query = f"UPDATE {rewind.table} SET {assignments} WHERE {is_after} AND {is_before} AND coalesce({condition}, 0)"
        db.execute(query, {**times, **start, **stop})


def _compare_key(table: str, operator: str, prefix: str, key: _Key) -> tuple[str, dict[str, int | str]]:
    """Return an SQL comparison of a table's key with ``key``, and its parameters. It is true if ``key`` is empty."""
    if not key:
        return "TRUE", {}
    values = {f"{prefix}{number}": value for number, value in enumerate(key)}
    columns = ", ".join(_TABLES[table].key)
    parameters = ", ".join(f":{name}" for name in values)
    return f"({columns}) {operator} ({parameters})", values
