"""Runs the invariants that the state's tables declare. They scan whole tables, so this is for small states."""

import sqlite3
from typing import Any, Final

from raftfs.compatibility.formats import Since
from raftfs.server.state import Reader
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.tables import contents, namespace, patches
from raftfs.server.state.version_tables import forgotten, kept_versions, locked_versions, withheld_versions
from tests.fault_injection.checkers.invariants import Violation

INVARIANTS: Final = {
    statement: query
    for module in (namespace, contents, patches, kept_versions, locked_versions, withheld_versions, forgotten)
    for statement, query in module.INVARIANTS.items()
}


def find_violations(db: sqlite3.Connection) -> dict[str, list[Any]]:
    """Return the offending rows of each invariant that does not hold."""
    if active_format(db) < Since.KEPT_VERSIONS:  # the queries name tables that older formats lack
        return {}
    results = {statement: db.execute(_adapt_to_format(db, query)).fetchall() for statement, query in INVARIANTS.items()}
    return {statement: rows for statement, rows in results.items() if rows}


def _adapt_to_format(db: sqlite3.Connection, query: str) -> str:
    if active_format(db) >= Since.HOLDS_OF_PATHS:
        return query
    return f"WITH read_hold AS (SELECT * FROM version WHERE 0) SELECT * FROM ({query})"


def check_tables(reader: Reader) -> None:
    """Raise ``Violation`` unless all invariants hold."""
    if found := reader.run_query(find_violations):
        raise Violation("table invariants", str(found))
