"""A machine freezes while a program there holds a lock, and another machine takes the lock over. The guarantees:

- nothing that the first machine does afterwards undoes the work of the second one;
- if the first program's writes were dropped, its ``fsync`` and ``close`` fail;
- every SQLite commit that succeeded, on either machine, is in the database, and the database is intact;
- once the first program has closed the file, its machine can lock and write it again.
"""

import fcntl
import mmap
import os
import random
import signal
import sqlite3
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from raftfs import Client
from raftfs.errors import NotFound
from tests.interfaces.mount.conftest import MountProcess
from tests.interfaces.mount.model_checking.trace import OperationTrace, read_path, result_or_errno

JOURNAL_MODES: Final = ("DELETE", "TRUNCATE", "PERSIST", "MEMORY", "OFF", "WAL")
_ROUNDS: Final = 4
_FILE_BYTES: Final = 2 * mmap.PAGESIZE
_AUTOSAVE_S: Final = 7.0  # by then, the mount has tried to save an open file in the background


def _lock_ofd(file: int) -> None:
    fcntl.fcntl(file, fcntl.F_OFD_SETLKW, struct.pack("hhqqi4x", fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0))


LOCK_FUNCTIONS: Final[dict[str, Callable[[int], None]]] = {
    "flock": lambda file: fcntl.flock(file, fcntl.LOCK_EX),
    "posix": lambda file: fcntl.lockf(file, fcntl.LOCK_EX),
    "ofd": _lock_ofd,
}


def revoke_lease(fs: Client, mounted: MountProcess) -> None:
    """Release a mount's lease without its knowledge, as if it had expired while the machine was suspended."""
    for lease in fs.leases.list():
        if lease.holder.endswith(f"mount {mounted.process.pid}"):
            with suppress(NotFound):
                fs.leases.release(lease.name)


def force_new_lease(folder: Path) -> None:
    """Lock a new file, which forces the mount to contact the store and find out that it needs a new lease."""
    with (folder / f"probe-{time.monotonic_ns()}").open("wb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)


@contextmanager
def freeze_mount(fs: Client, mounted: MountProcess, *, revoke: bool = True) -> Iterator[None]:
    """Suspend the mount process. Without ``revoke``, other machines must wait until its lease expires."""
    mounted.process.send_signal(signal.SIGSTOP)
    try:
        if revoke:
            revoke_lease(fs, mounted)
        yield
    finally:
        mounted.process.send_signal(signal.SIGCONT)


class FrozenHolderCheck:
    """Random operations by a lock holder whose mount freezes. ``here``: a directory in ``mounted``. ``there``: the same
    directory in another mount. ``slow``: also wait for lease expiry and background saves."""

    def __init__(
        self, fs: Client, mounted: MountProcess, here: Path, there: Path, seed: int, *, slow: bool = False
    ) -> None:
        self._fs, self._mounted, self._here, self._there = fs, mounted, here, there
        self._rng, self._slow = random.Random(seed), slow
        self._trace = OperationTrace(f"seed {seed}, a frozen lock holder")

    def run(self) -> None:
        """Run all rounds, and raise Difference if a guarantee is violated."""
        for number in range(_ROUNDS):
            if self._rng.random() < 0.5:
                self._check_lost_file_lock(f"file-{number}")
            else:
                self.check_lost_database_lock(f"db-{number}", self._rng.choice(JOURNAL_MODES))

    def _should_run_slow_case(self) -> bool:
        return self._rng.random() < 0.02 and self._slow

    @contextmanager
    def _freeze(self) -> Iterator[None]:
        expires = self._should_run_slow_case()
        self._trace.record(f"0 freezes, and its lease {'expires' if expires else 'is revoked'}")
        with freeze_mount(self._fs, self._mounted, revoke=not expires):
            yield
        time.sleep(self._rng.choice([0, 0, 0.2]))  # with a delegation, the mount notices within this time

    def _try_call(self, what: str, call: Callable[[], object]) -> bool:
        """Run and trace a call, and return True if it succeeds."""
        result = result_or_errno(call)
        self._trace.record(f"0: {what}: {result}")
        return not isinstance(result, str)

    def _check_lost_file_lock(self, name: str) -> None:
        rng, mine, theirs = self._rng, self._here / name, self._there / name
        kind = rng.choice(list(LOCK_FUNCTIONS))
        mine.write_bytes(bytes(_FILE_BYTES))
        file = os.open(mine, os.O_RDWR)
        LOCK_FUNCTIONS[kind](file)
        self._trace.record(f"0 locks {name} with {kind}")
        is_unsynced = rng.random() < 0.5 and self._try_call("write", partial(os.pwrite, file, b"early", 100))
        with self._freeze(), theirs.open("r+b") as other:
            LOCK_FUNCTIONS[kind](other.fileno())
            is_unsynced &= b"early" not in other.read()
            expected = rng.randbytes(_FILE_BYTES)
            os.pwrite(other.fileno(), expected, 0)
            Path(f"{theirs}-journal").write_bytes(expected)
        changes: dict[str, Callable[[], object]] = {
            "write": partial(os.pwrite, file, b"late", rng.randrange(2 * _FILE_BYTES)),
            "truncate": partial(os.ftruncate, file, _FILE_BYTES + 1),
        }
        if kind != "posix":  # Python's mmap closes a duplicate of the descriptor
            changes["write to a mapping"] = partial(_write_mapped, file)
        others = self._other_calls(mine, file, kind)
        for what in rng.choices([*changes, *others], k=rng.randrange(1, 8)):
            is_unsynced |= self._try_call(what, (changes | others)[what]) and what in changes
            if self._should_run_slow_case():
                time.sleep(_AUTOSAVE_S)
        for what, call in (("fsync", os.fsync), ("close", os.close)):
            if self._try_call(what, partial(call, file)):
                self._trace.assert_equal(f"{what} succeeded, and writes were dropped", is_unsynced, False)
        for path in (theirs, f"{theirs}-journal", mine):
            self._trace.assert_equal(f"what is in {path}", result_or_errno(partial(read_path, str(path))), expected)
        force_new_lease(self._here)
        with mine.open("r+b") as again:
            LOCK_FUNCTIONS[kind](again.fileno())
            again.write(b"again")
        self._trace.assert_equal("after a new lock", read_path(str(theirs)), b"again" + expected[5:])

    @staticmethod
    def _other_calls(path: Path, file: int, kind: str) -> dict[str, Callable[[], object]]:
        """Return the holder's other possible calls. Closing any descriptor would release a POSIX lock."""
        journal, new = Path(f"{path}-journal"), Path(f"{path}.new")
        calls: dict[str, Callable[[], object]] = {
            "lock again": partial(LOCK_FUNCTIONS[kind], file),
            "fsync": partial(os.fsync, file),
            "unlink": path.unlink,
            "truncate by name": partial(os.truncate, path, _FILE_BYTES + 1),
            "replace": lambda: (new.write_bytes(b"new"), new.rename(path)),
            "write the journal": partial(journal.write_bytes, b"stale"),
            "unlink the journal": journal.unlink,
            "rename the journal": partial(journal.rename, new),
        }
        if kind != "posix":
            calls["close a duplicate"] = lambda: os.close(os.dup(file))
            calls["append through another descriptor"] = partial(_append, path)
        return calls

    def check_lost_database_lock(self, name: str, journal_mode: str) -> None:
        rng, committed = self._rng, {"mine": 0, "theirs": 0}
        synchronous = rng.choice(["FULL", "FULL", "NORMAL", "OFF"])
        pragmas = [f"journal_mode={journal_mode}", f"synchronous={synchronous}"]
        own = ["locking_mode=EXCLUSIVE"] if synchronous == "FULL" and rng.random() < 0.3 else []
        # A cache spill without a durable journal does not survive a power failure either.
        is_durable = journal_mode == "WAL" or (synchronous == "FULL" and journal_mode not in ("MEMORY", "OFF"))
        if is_durable and rng.random() < 0.5:
            own.append("cache_size=2")
        # SQLite retries for ten seconds to start a transaction in WAL mode.
        is_idle = rng.random() < 0.3 and (journal_mode != "WAL" or self._slow)
        self._trace.record(f"0 opens {name} with {pragmas + own}; idle: {is_idle}")
        with closing(_connect(self._here / name, own + pragmas, timeout_s=0.1)) as mine:
            mine.executescript("CREATE TABLE line (who, text); CREATE INDEX by_text ON line (text)")
            committed["mine"] += self._insert_rows(mine, "mine", rng.randrange(1, 20))
            mine.execute("COMMIT")
            pending = 0 if is_idle else self._insert_rows(mine, "mine", rng.choice([1, 100]))
            with self._freeze(), closing(_connect(self._there / name, pragmas, timeout_s=60)) as theirs:
                committed["theirs"] += self._insert_rows(theirs, "theirs", rng.choice([1, 300]))
                theirs.execute("COMMIT")
            for _ in range(1 if journal_mode == "WAL" else 3):
                try:
                    if not mine.in_transaction:
                        pending = self._insert_rows(mine, "mine", 1)
                    mine.execute("COMMIT")
                    committed["mine"] += pending
                    self._trace.record("0 commits")
                except sqlite3.Error as error:
                    self._trace.record(f"0 fails: {error}")
                    pending = pending if mine.in_transaction else 0
        force_new_lease(self._here)
        for folder in (self._there, self._here):
            with closing(_connect(folder / name, [], timeout_s=60)) as db:
                self._trace.assert_equal("integrity", _rows_or_error(db, "PRAGMA integrity_check"), [("ok",)])
                counts = _rows_or_error(db, "SELECT who, count(*) FROM line GROUP BY who ORDER BY who")
                self._trace.assert_equal(f"rows at {folder}", counts, list(committed.items()))

    def _insert_rows(self, db: sqlite3.Connection, who: str, count: int) -> int:
        db.execute("BEGIN IMMEDIATE")
        db.executemany("INSERT INTO line VALUES (?, ?)", [(who, self._rng.randbytes(200)) for _ in range(count)])
        return count


def _connect(path: Path, pragmas: list[str], *, timeout_s: float) -> sqlite3.Connection:
    db = sqlite3.connect(path, isolation_level=None, timeout=timeout_s)
    for pragma in pragmas:
        db.execute(f"PRAGMA {pragma}").fetchall()
    return db


def _rows_or_error(db: sqlite3.Connection, query: str) -> list[object] | str:
    try:
        return db.execute(query).fetchall()
    except sqlite3.DatabaseError as error:
        return str(error)


def _append(path: Path) -> None:
    with path.open("ab") as file:
        file.write(b"appended")


def _write_mapped(file: int) -> None:
    with mmap.mmap(file, mmap.PAGESIZE) as mapped:
        mapped[:6] = b"mapped"
