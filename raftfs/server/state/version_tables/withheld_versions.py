"""The tables ``withheld_version`` and ``withheld_total``: what a standby hides because its source has deleted it.

A row holds a former row of ``kept_version`` with its reference to the content. No read or listing uses it.
``versioning.withholding`` decides what the tables contain.
"""

import sqlite3
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

import msgspec

from raftfs.server.state.storage.schema import StateMeta
from raftfs.server.state.tables.contents import ContentRefCounts
from raftfs.server.state.tables.settings import load_settings
from raftfs.server.state.version_tables.kept_versions import KeptRow, supports_kept_versions

INVARIANTS: Final = {
    "`withheld_total` has the number and size of all rows of `withheld_version`.": """
        SELECT count(*), coalesce(sum(size), 0) FROM withheld_version
        EXCEPT SELECT versions, bytes FROM withheld_total""",
    "A withheld version is due only after a delay.": "SELECT id FROM withheld_version WHERE due_ms <= withheld_ms",
}


class WithheldRow(NamedTuple):
    """``revisions``: the entries of the ordinary history that have the same data, and are hidden too."""

    id: int
    kept: KeptRow
    revisions: list[int]


class WithheldTotals(NamedTuple):
    """``versions`` includes delete markers. ``first_due_ms``: when the next one is deleted."""

    versions: int = 0
    bytes: int = 0
    first_due_ms: int | None = None


def insert_withheld_row(
    db: sqlite3.Connection, meta: StateMeta, contents: ContentRefCounts, row: KeptRow, revisions: Sequence[int] = ()
) -> None:
    """Its end is fixed now, so that no later setting shortens it. It also lasts as long as the history would have."""
    history_end_ms = row.ended_ms + load_settings(db, meta.rules)["history_age_s"] * 1000
    due_ms = max(meta.clock_ms + meta.rules.withheld_ms_min, history_end_ms)
    version = row.version
    data = msgspec.msgpack.encode((row._replace(id=None), revisions))
    db.execute(
        "INSERT INTO withheld_version VALUES (NULL, ?, ?, ?, ?, ?, ?, ?)",
        (row.path, version.rev_from, version.size, version.content, meta.clock_ms, due_ms, data),
    )
    contents.add_reference(version.content)
    _count_row(db, row, 1)


def delete_withheld_row(db: sqlite3.Connection, contents: ContentRefCounts, row: WithheldRow) -> None:
    db.execute("DELETE FROM withheld_version WHERE id = ?", (row.id,))
    contents.release(row.kept.version.content)
    _count_row(db, row.kept, -1)


def _count_row(db: sqlite3.Connection, row: KeptRow, sign: int) -> None:
    db.execute("UPDATE withheld_total SET versions = versions + ?, bytes = bytes + ?", (sign, sign * row.version.size))


def select_withheld_rows(db: sqlite3.Connection, clauses: str, **parameters: Any) -> list[WithheldRow]:
    """Return the rows that the SQL after WHERE selects."""
    found = []
    for row_id, data in db.execute(f"SELECT id, data FROM withheld_version WHERE {clauses}", parameters).fetchall():
        kept, revisions = msgspec.msgpack.decode(data, type=tuple[KeptRow, list[int]], strict=False)
        found.append(WithheldRow(row_id, kept, revisions))
    return found


def find_due_withheld_rows(db: sqlite3.Connection, now_ms: int, limit: int) -> list[WithheldRow]:
    return select_withheld_rows(db, "due_ms <= :now ORDER BY due_ms, id LIMIT :limit", now=now_ms, limit=limit)


def load_withheld_totals(db: sqlite3.Connection) -> WithheldTotals:
    if not supports_kept_versions(db):
        return WithheldTotals()
    query = "SELECT versions, bytes, (SELECT min(due_ms) FROM withheld_version) FROM withheld_total"
    return WithheldTotals(*db.execute(query).fetchone())
