"""Dumps a state database in a form that is equal on all nodes, with pack locations resolved to their bytes."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

from raftfs.server.state.storage.packs import PackReader


def dump_rows(path: Path) -> Iterator[tuple[str, tuple[Any, ...]]]:
    """Yield (table, row) for all tables except the node-local ``pack`` table. Raises CorruptData for corrupt packs."""
    with closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as db, closing(PackReader(path)) as packs:
        for (table,) in db.execute("SELECT name FROM sqlite_master WHERE type = 'table' ORDER BY name").fetchall():
            for row in db.execute(f"SELECT * FROM {table} ORDER BY 1") if table != "pack" else ():
                yield table, (row[0], packs.read(*row)) if table == "content" else row


def all_rows(path: Path) -> list[object]:
    return list(dump_rows(path))
