"""``python -m tests.oldest_sqlite [ARGUMENT ...]``: run pytest with the oldest SQLite that raftfs supports.

Without arguments, it runs the tests of the code that contains SQL. Needs micromamba, a C compiler, and a Python that
loads SQLite as a shared library, as conda-forge's does.
"""

import os
import subprocess
import sys
from pathlib import Path

from raftfs.server.state.storage.sqlite_library import SQLITE_VERSION_MIN
from tests.support.repository import ROOT

VERSION = ".".join(map(str, (*SQLITE_VERSION_MIN, 0)))

TESTS_OF_SQL = (
    "tests/system/smoke",
    "tests/system/simulation/test_work_bounds.py",  # fails if the older query planner scans a table
    "tests/server/state",
    "tests/server/offline",
    "tests/copying/backup",
    "tests/copying/replication/test_bucket.py",
    "tests/interfaces/mount/cache/test_inode_table.py",
)

# A Python that was built for a newer SQLite cannot load without these two symbols. raftfs must not call them.
_NEWER_FUNCTIONS = """
#include <stdlib.h>
void sqlite3_serialize(void) { abort(); }
void sqlite3_deserialize(void) { abort(); }
"""


def install_libraries() -> list[Path]:
    """Install SQLite into this virtual environment, and return the libraries to preload."""
    command = [ROOT / "scripts/clients.sh", "--sqlite", VERSION]
    subprocess.run(command, env=os.environ | {"RAFTFS_VENV": sys.prefix}, check=True)
    folder = Path(sys.prefix, "clients/sqlite/lib")
    if not folder.exists():
        sys.exit(f"SQLite {VERSION} could not be installed")
    functions = folder / "newer_functions.so"
    if not functions.exists():
        command = ["gcc", "-shared", "-fPIC", "-x", "c", "-o", functions, "-"]
        subprocess.run(command, input=_NEWER_FUNCTIONS, text=True, check=True)
    return [folder / "libsqlite3.so.0", functions]


def main() -> int:
    # Servers and commands that the tests start inherit the variable.
    environment = os.environ | {"LD_PRELOAD": ":".join(map(str, install_libraries()))}
    query = [sys.executable, "-c", "import sqlite3; print(sqlite3.sqlite_version)"]
    loaded = subprocess.check_output(query, env=environment, text=True).strip()
    if loaded != VERSION:
        sys.exit(f"{sys.executable} uses SQLite {loaded} instead of {VERSION}: it must load SQLite dynamically")
    print(f"SQLite {loaded}", flush=True)
    arguments = sys.argv[1:] or ["--numprocesses=2", "--dist=loadfile", *TESTS_OF_SQL]
    return subprocess.call([sys.executable, "-m", "pytest", *arguments], cwd=ROOT, env=environment)


if __name__ == "__main__":
    sys.exit(main())
