"""The active data format of a database. It is stored as SQLite's ``user_version``, which every release can read."""

import sqlite3


class FormatConnection(sqlite3.Connection):
    fixed_format: int | None = None
    """The active format, while nothing can change it. Some commands and queries need it 30 times."""

    def read_format(self) -> int:
        return _read_user_version(self)


def active_format(db: sqlite3.Connection) -> int:
    """Return the format that ``db`` sees, to compare with ``Since``. Tables of later formats do not exist yet."""
    if not isinstance(db, FormatConnection):
        return _read_user_version(db)
    if db.fixed_format is None:
        return db.read_format()
    return db.fixed_format


def _read_user_version(db: sqlite3.Connection) -> int:
    return int(db.execute("PRAGMA user_version").fetchone()[0])
