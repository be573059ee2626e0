"""Measures tables, directories and processes. Tables and files are enumerated, so new ones are judged too."""

import os
import sqlite3
import time
from collections import Counter
from collections.abc import Collection
from contextlib import closing, suppress
from enum import Enum
from pathlib import Path
from typing import NamedTuple

from raftfs import limits
from raftfs.server.state.rules import (
    AUTHORSHIP_PASS_RUNS_MIN,
    IDEMPOTENCY_KEYS_MIN,
    LIFECYCLE_CLOCK_STEPS_MAX,
    LIFECYCLE_DATED_REVISIONS_MAX,
    TIMELINES_MAX,
)
from raftfs.server.state.storage.pack_writer import PACK_BYTES_MAX
from tests.system.aging.clock import cpu_time_s
from tests.system.aging.installation import COLLECT_PERIOD_S, Installation
from tests.system.aging.verdict import Tolerance

MIB = 1024**2


class Unit(Enum):
    ROWS = "rows"
    DISK = "bytes on disk"
    FILES = "files"
    MEMORY = "bytes of memory"
    DESCRIPTORS = "open files"
    THREADS = "threads"
    IDLE_CPU = "ms of CPU time per idle second"


class Series(NamedTuple):
    """``owner``: a process, or the backup directory. ``part``: a table, or an entry of a directory."""

    unit: Unit
    owner: str
    part: str = ""

    def __str__(self) -> str:
        return f"{self.owner} {self.part}".strip() + f" ({self.unit.value})"

    @property
    def tolerance(self) -> Tolerance:
        return _TOLERANCES[self.unit]._replace(ceiling=_CEILINGS.get(self.unit, {}).get(self.part, 0))


_TOLERANCES = {
    Unit.ROWS: Tolerance(10, 0.1),
    Unit.DISK: Tolerance(MIB, 0.05),
    Unit.FILES: Tolerance(10, 0.1),
    Unit.MEMORY: Tolerance(8 * MIB),  # of which a node needs about 3 to cache the growing ``outcome``
    Unit.DESCRIPTORS: Tolerance(8),
    Unit.THREADS: Tolerance(4),
    Unit.IDLE_CPU: Tolerance(5, 0.15),
}

_ROW_CEILINGS = {
    "outcome": IDEMPOTENCY_KEYS_MIN,
    "timeline": TIMELINES_MAX,
    "authorship": AUTHORSHIP_PASS_RUNS_MIN,
    "lifecycle_hour": LIFECYCLE_DATED_REVISIONS_MAX,
    "lifecycle_step": LIFECYCLE_CLOCK_STEPS_MAX,  # every simulated night is one
}
_DISK_CEILINGS = {
    "state.db-wal": limits.STATE_WAL_BYTES,
    "state.db-packs": PACK_BYTES_MAX // 4,  # the newest pack is not repacked before that
}
_CEILINGS = {Unit.ROWS: _ROW_CEILINGS, Unit.DISK: _DISK_CEILINGS}


def measure(installation: Installation) -> Counter[Series]:
    found = Counter[Series]()
    for name, data_dir in installation.data_dirs().items():
        found.update(_measure_directory(name, data_dir))
        with closing(sqlite3.connect(f"{data_dir.as_uri()}/state.db?mode=ro", uri=True)) as db:
            db.execute("BEGIN")
            found.update(_count_rows(name, db))
            found[Series(Unit.DISK, name, "state.db")] = _size_without_tables(db, _ROW_CEILINGS)
    found.update(_measure_directory("backups", installation.backup_dir))
    found.update(_measure_directory("clients", installation.folder / "state"))
    for name, pid in installation.pids().items():
        found.update(_measure_process(name, pid))
    return found


def measure_idle_cpu(installation: Installation) -> Counter[Series]:
    """The nodes count as one, because the leader has more to do and changes on some nights."""
    pids = installation.pids()
    before_s = {name: cpu_time_s(pid) for name, pid in pids.items()}
    started_s = time.monotonic()
    time.sleep(COLLECT_PERIOD_S)
    elapsed_s = time.monotonic() - started_s
    found = Counter[Series]()
    for name, pid in pids.items():
        owner = "nodes" if name in installation.cluster.nodes else name
        found[Series(Unit.IDLE_CPU, owner)] += round(1000 * (cpu_time_s(pid) - before_s[name]) / elapsed_s)
    return found


def _count_rows(owner: str, db: sqlite3.Connection) -> dict[Series, int]:
    found = {}
    for (table,) in db.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall():
        (found[Series(Unit.ROWS, owner, table)],) = db.execute(f"SELECT count(*) FROM [{table}]").fetchone()
    return found


def _size_without_tables(db: sqlite3.Connection, tables: Collection[str]) -> int:
    """Return the size of the database, including its free pages, without these tables and their indexes."""
    (size,) = db.execute("SELECT page_count * page_size FROM pragma_page_count, pragma_page_size").fetchone()
    for name, table in db.execute("SELECT name, tbl_name FROM sqlite_master WHERE rootpage").fetchall():
        if table in tables:
            size -= db.execute("SELECT sum(pgsize) FROM dbstat WHERE name = ?", (name,)).fetchone()[0]
    return size


def _measure_directory(owner: str, top: Path) -> Counter[Series]:
    found = Counter[Series]()
    for directory, _, names in os.walk(top):
        entry = directory.removeprefix(str(top)).lstrip("/").partition("/")[0]
        for name in names:
            with suppress(FileNotFoundError):
                size = os.lstat(f"{directory}/{name}").st_size
                found[Series(Unit.DISK, owner, entry or name)] += size
                found[Series(Unit.FILES, owner)] += 1
    return found


def _measure_process(owner: str, pid: int) -> dict[Series, int]:
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    # Without the pages of libraries, which the kernel loads and drops as it likes.
    memory_kib = sum(int(status[key].split()[0]) for key in ("RssAnon", "VmSwap"))
    return {
        Series(Unit.MEMORY, owner): 1024 * memory_kib,
        Series(Unit.THREADS, owner): int(status["Threads"]),
        Series(Unit.DESCRIPTORS, owner): len(os.listdir(f"/proc/{pid}/fd")),
    }
