"""The file format of the recorded log of format 5, and the hash with which recorded logs compare tables."""

from __future__ import annotations

import hashlib
import sqlite3
from contextlib import closing
from pathlib import Path

import msgspec

from raftfs.server.state import Code

FORMAT_5_LOG = Path(__file__).parent / "format-5.log.gz"


class RecordedEntry(msgspec.Struct, array_like=True):
    """A log entry, and what the recording release made of it. ``rows``: ``hash_rows`` after some of the entries."""

    term: int
    commands: list[bytes]
    codes: list[Code]
    state_hash_prefix: bytes
    rows: str | None


def hash_rows(path: Path) -> str:
    """Hash all tables except the results stored for retries, whose error messages may be reworded."""
    found = hashlib.sha256()
    with closing(sqlite3.connect(path)) as db:
        for (table,) in db.execute("SELECT name FROM sqlite_master WHERE type = 'table' ORDER BY name").fetchall():
            columns = [column for _, column, *_ in db.execute(f"PRAGMA table_info({table})")]
            selected = ", ".join(column for column in columns if (table, column) != ("outcome", "result"))
            found.update(repr((table, sorted(db.execute(f"SELECT {selected} FROM {table}"), key=repr))).encode())
    return found.hexdigest()
