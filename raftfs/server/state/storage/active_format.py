"""The active data format of a database. It is stored as SQLite's ``user_version``, which every release can read."""

import sqlite3


class FormatConnection(sqlite3.Connection):
    fixed_format: int | None = None
    """The active format, while the writer applies a command that cannot change it. Some commands need it 30 times."""


def active_format(db: sqlite3.Connection) -> int:
    """Return the format that ``db`` sees, to compare with ``Since``. Tables of later formats do not exist yet."""
    if isinstance(db, FormatConnection) and db.fixed_format is not None:
        return db.fixed_format
    return int(db.execute("PRAGMA user_version").fetchone()[0])
