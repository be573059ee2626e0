"""The active data format of a database. It is stored as SQLite's ``user_version``, which every release can read."""

import sqlite3


def active_format(db: sqlite3.Connection) -> int:
    """Return the format that ``db`` sees, to compare with ``Since``. Tables of later formats do not exist yet."""
    return int(db.execute("PRAGMA user_version").fetchone()[0])
