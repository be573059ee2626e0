"""A startup check of the SQLite library, which comes with Python or the operating system, so pip cannot choose it."""

import sqlite3
import sys
from contextlib import closing
from typing import Final

from raftfs.errors import ConfigError

SQLITE_VERSION_MIN: Final = (3, 34)
"""That of RHEL 9 and its clones, which a Python that was built there uses. All SQL of servers and clients must run on
it (``python -m tests.oldest_sqlite``)."""

_REMEDY: Final = "upgrade the system's SQLite, or install raftfs with a Python that has its own, such as conda-forge's"


def check_sqlite_library() -> None:
    """Raise ConfigError if Python's SQLite cannot run the statements of the state machine."""
    found = f"{sys.executable} uses SQLite {sqlite3.sqlite_version}"
    if sqlite3.sqlite_version_info < SQLITE_VERSION_MIN:
        minimum = ".".join(map(str, SQLITE_VERSION_MIN))
        raise ConfigError(f"{found}, and a node needs {minimum} or newer; {_REMEDY}")
    with closing(sqlite3.connect(":memory:")) as db:
        try:
            db.execute("SELECT value FROM json_each('[]')")  # a build option before SQLite 3.38
        except sqlite3.OperationalError as error:
            raise ConfigError(f"{found}, built without the JSON functions that a node needs; {_REMEDY}") from error
