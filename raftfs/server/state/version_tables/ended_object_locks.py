"""Finds the rows of ``locked_version`` whose locks have ended, so that pruning releases them.

The rows are indexed by the steady time at which they end. After ``SetClock``, any number of them can have ended by
steady time but still *wait* for their dates. From format 6 on, a search reads one page, and a cursor passes the rows
that wait. It returns to the start after ``kept_lock_recheck_ms``. A late release delays only the reclaiming of space:
whether a version is locked does not depend on it.
"""

import sqlite3
from typing import Final, NamedTuple

import msgspec

from raftfs.compatibility.formats import Since
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.schema import INTEGER_MAX, StateMeta
from raftfs.server.state.tables.steady_time import is_tick_due, load_steady_ms
from raftfs.server.state.version_tables.locked_versions import LockedVersionRow, has_locked_versions, select_locked_rows

_SELECT_SQL: Final = "SELECT steady_end_ms, id, retain_until_ms FROM locked_version WHERE NOT legal_hold"
_PAGE_SQL: Final = (
    f"{_SELECT_SQL} AND steady_end_ms = :end AND id > :id UNION ALL"
    f" {_SELECT_SQL} AND steady_end_ms > :end AND steady_end_ms <= :steady ORDER BY steady_end_ms, id LIMIT :limit"
)


class _Cursor(NamedTuple):
    """The last row that was passed. ``restart_ms``: the steady time from which the passed rows are examined again."""

    steady_end_ms: int
    id: int
    restart_ms: int


_START: Final = _Cursor(-INTEGER_MAX, 0, INTEGER_MAX)


class _Page(NamedTuple):
    """The ids of the ``ended`` rows. ``following``: the new cursor once they are all released; None if it stays."""

    ended: list[int]
    following: _Cursor | None


def do_object_locks_need_pruning(db: sqlite3.Connection, now_ms: int, rules: Rules) -> bool:
    """Return True if the search for ended locks has work, or if the locks need a command that advances steady time."""
    if not has_locked_versions(db):
        return False
    if is_tick_due(db, now_ms, rules):
        return True
    steady_ms = load_steady_ms(db, now_ms, rules)
    if active_format(db) < Since.BOUNDED_STEPS:
        return bool(_search_all(db, now_ms, steady_ms, 1))
    page = _read_page(db, now_ms, steady_ms, rules)
    return bool(page.ended) or page.following is not None


def take_ended_rows(db: sqlite3.Connection, meta: StateMeta, limit: int) -> tuple[list[LockedVersionRow], bool]:
    """Return up to ``limit`` ended rows, which the caller must delete, and whether the cursor has moved."""
    if meta.format < Since.BOUNDED_STEPS:
        return _search_all(db, meta.clock_ms, meta.steady_ms, limit), False
    page = _read_page(db, meta.clock_ms, meta.steady_ms, meta.rules)
    rows = [row for each in page.ended[:limit] for row in select_locked_rows(db, "id = :id", id=each)]
    if page.following is None or len(page.ended) > limit:
        return rows, False
    db.execute("UPDATE pruning SET lock_row = ?", (msgspec.msgpack.encode(page.following),))
    return rows, True


def _search_all(db: sqlite3.Connection, now_ms: int, steady_ms: int, limit: int) -> list[LockedVersionRow]:
    has_ended = "NOT legal_hold AND steady_end_ms <= :steady AND retain_until_ms <= :now"
    clauses = f"{has_ended} ORDER BY steady_end_ms, id LIMIT :limit"
    return select_locked_rows(db, clauses, now=now_ms, steady=steady_ms, limit=limit)


def _read_page(db: sqlite3.Connection, now_ms: int, steady_ms: int, rules: Rules) -> _Page:
    (stored,) = db.execute("SELECT lock_row FROM pruning").fetchone()
    cursor = _START if stored is None else msgspec.msgpack.decode(stored, type=_Cursor)
    parameters = {"end": cursor.steady_end_ms, "id": cursor.id, "steady": steady_ms, "limit": rules.lock_scan_rows_max}
    rows = db.execute(_PAGE_SQL, parameters).fetchall()
    ended = [row_id for _, row_id, retain_until_ms in rows if retain_until_ms <= now_ms]
    waiting = len(rows) - len(ended)
    if 2 * waiting >= rules.lock_scan_rows_max:  # fewer can stay in front, and are then released on time
        steady_end_ms, row_id, _ = rows[-1]
        restart_ms = min(cursor.restart_ms, steady_ms + rules.kept_lock_recheck_ms)
        return _Page(ended, _Cursor(steady_end_ms, row_id, restart_ms))
    if len(rows) < rules.lock_scan_rows_max and cursor.restart_ms <= steady_ms:
        return _Page(ended, _START)
    return _Page(ended, None)
