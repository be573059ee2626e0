"""A machine freezes while a program there holds a lock, and another machine takes the lock over. The guarantees:

- nothing that the first machine does afterwards undoes the work of the second one;
- if the first program's writes were dropped, its ``fsync`` and ``close`` fail;
- every SQLite commit that succeeded, on either machine, is in the database, and the database is intact;
- once the first program has closed the file, its machine can lock and write it again.
"""

from __future__ import annotations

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
from tests.mount.conftest import Mounted
from tests.mount.model_checking.trace import Trace, answer, read_path

JOURNAL_MODES: Final = ("DELETE", "TRUNCATE", "PERSIST", "MEMORY", "OFF", "WAL")
_ROUNDS: Final = 4
_FILE_BYTES: Final = 2 * mmap.PAGESIZE
_AUTOSAVE_S: Final = 7.0  # by then, the mount has tried to save an open file in the background


def _lock_open_file(file: int) -> None:
    fcntl.fcntl(file, fcntl.F_OFD_SETLKW, struct.pack("hhqqi4x", fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0))


LOCKS: Final[dict[str, Callable[[int], None]]] = {
    "flock": lambda file: fcntl.flock(file, fcntl.LOCK_EX),
    "posix": lambda file: fcntl.lockf(file, fcntl.LOCK_EX),
    "ofd": _lock_open_file,
}


def revoke_lease(fs: Client, mounted: Mounted) -> None:
    """Release a mount's lease without its knowledge, as if it had expired while the machine was suspended."""
    for lease in fs.lease_list():
        if lease.holder.endswith(f"mount {mounted.process.pid}"):
            with suppress(NotFound):
                fs.lease_release(lease.name)


def renew_lease(folder: Path) -> None:
    """Lock a new file, which forces the mount to contact the store and find out that it needs a new lease."""
    with (folder / f"probe-{time.monotonic_ns()}").open("wb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)


@contextmanager
def frozen(fs: Client, mounted: Mounted, *, revoke: bool = True) -> Iterator[None]:
    """Suspend the mount process. Without ``revoke``, other machines must wait until its lease expires."""
    mounted.process.send_signal(signal.SIGSTOP)
    try:
        if revoke:
            revoke_lease(fs, mounted)
        yield
    finally:
        mounted.process.send_signal(signal.SIGCONT)


class Frozen:
    """Random operations by a lock holder whose mount freezes. ``here``: a directory in ``mounted``. ``there``: the same
    directory in another mount. ``slow``: also wait for lease expiry and background saves."""

    def __init__(self, fs: Client, mounted: Mounted, here: Path, there: Path, seed: int, *, slow: bool = False) -> None:
        self._fs, self._mounted, self._here, self._there = fs, mounted, here, there
        self._draw, self._slow = random.Random(seed), slow
        self._trace = Trace(f"seed {seed}, a frozen lock holder")

    def run(self) -> None:
        """Run all rounds, and raise Difference if a guarantee is violated."""
        for number in range(_ROUNDS):
            if self._draw.random() < 0.5:
                self._lose_lock(f"file-{number}")
            else:
                self.lose_database(f"db-{number}", self._draw.choice(JOURNAL_MODES))

    def _rarely(self) -> bool:
        return self._draw.random() < 0.02 and self._slow

    @contextmanager
    def _frozen(self) -> Iterator[None]:
        expires = self._rarely()
        self._trace.note(f"0 freezes, and its lease {'expires' if expires else 'is revoked'}")
        with frozen(self._fs, self._mounted, revoke=not expires):
            yield
        time.sleep(self._draw.choice([0, 0, 0.2]))  # with a delegation, the mount notices within this time

    def _do(self, what: str, call: Callable[[], object]) -> bool:
        """Run and trace a call, and return True if it succeeds."""
        said = answer(call)
        self._trace.note(f"0: {what}: {said}")
        return not isinstance(said, str)

    def _lose_lock(self, name: str) -> None:
        draw, mine, theirs = self._draw, self._here / name, self._there / name
        kind = draw.choice(list(LOCKS))
        mine.write_bytes(bytes(_FILE_BYTES))
        file = os.open(mine, os.O_RDWR)
        LOCKS[kind](file)
        self._trace.note(f"0 locks {name} with {kind}")
        is_unsynced = draw.random() < 0.5 and self._do("write", partial(os.pwrite, file, b"early", 100))
        with self._frozen(), theirs.open("r+b") as other:
            LOCKS[kind](other.fileno())
            is_unsynced &= b"early" not in other.read()
            expected = draw.randbytes(_FILE_BYTES)
            os.pwrite(other.fileno(), expected, 0)
            Path(f"{theirs}-journal").write_bytes(expected)
        changes: dict[str, Callable[[], object]] = {
            "write": partial(os.pwrite, file, b"late", draw.randrange(2 * _FILE_BYTES)),
            "truncate": partial(os.ftruncate, file, _FILE_BYTES + 1),
        }
        if kind != "posix":  # Python's mmap closes a duplicate of the descriptor
            changes["write to a mapping"] = partial(_write_mapped, file)
        others = self._other_calls(mine, file, kind)
        for what in draw.choices([*changes, *others], k=draw.randrange(1, 8)):
            is_unsynced |= self._do(what, (changes | others)[what]) and what in changes
            if self._rarely():
                time.sleep(_AUTOSAVE_S)
        for what, call in (("fsync", os.fsync), ("close", os.close)):
            if self._do(what, partial(call, file)):
                self._trace.same(f"{what} succeeded, and writes were dropped", is_unsynced, False)
        for path in (theirs, f"{theirs}-journal", mine):
            self._trace.same(f"what is in {path}", answer(partial(read_path, str(path))), expected)
        renew_lease(self._here)
        with mine.open("r+b") as again:
            LOCKS[kind](again.fileno())
            again.write(b"again")
        self._trace.same("after a new lock", read_path(str(theirs)), b"again" + expected[5:])

    @staticmethod
    def _other_calls(path: Path, file: int, kind: str) -> dict[str, Callable[[], object]]:
        """Return the holder's other possible calls. Closing any descriptor would release a POSIX lock."""
        journal, new = Path(f"{path}-journal"), Path(f"{path}.new")
        calls: dict[str, Callable[[], object]] = {
            "lock again": partial(LOCKS[kind], file),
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

    def lose_database(self, name: str, journal_mode: str) -> None:
        draw, committed = self._draw, {"mine": 0, "theirs": 0}
        synchronous = draw.choice(["FULL", "FULL", "NORMAL", "OFF"])
        pragmas = [f"journal_mode={journal_mode}", f"synchronous={synchronous}"]
        own = ["locking_mode=EXCLUSIVE"] if synchronous == "FULL" and draw.random() < 0.3 else []
        # A cache spill without a durable journal does not survive a power failure either.
        is_durable = journal_mode == "WAL" or (synchronous == "FULL" and journal_mode not in ("MEMORY", "OFF"))
        if is_durable and draw.random() < 0.5:
            own.append("cache_size=2")
        # SQLite retries for ten seconds to start a transaction in WAL mode.
        is_idle = draw.random() < 0.3 and (journal_mode != "WAL" or self._slow)
        self._trace.note(f"0 opens {name} with {pragmas + own}; idle: {is_idle}")
        with closing(_connect(self._here / name, own + pragmas, timeout_s=0.1)) as mine:
            mine.executescript("CREATE TABLE line (who, text); CREATE INDEX by_text ON line (text)")
            committed["mine"] += self._insert(mine, "mine", draw.randrange(1, 20))
            mine.execute("COMMIT")
            pending = 0 if is_idle else self._insert(mine, "mine", draw.choice([1, 100]))
            with self._frozen(), closing(_connect(self._there / name, pragmas, timeout_s=60)) as theirs:
                committed["theirs"] += self._insert(theirs, "theirs", draw.choice([1, 300]))
                theirs.execute("COMMIT")
            for _ in range(1 if journal_mode == "WAL" else 3):
                try:
                    if not mine.in_transaction:
                        pending = self._insert(mine, "mine", 1)
                    mine.execute("COMMIT")
                    committed["mine"] += pending
                    self._trace.note("0 commits")
                except sqlite3.Error as error:
                    self._trace.note(f"0 fails: {error}")
                    pending = pending if mine.in_transaction else 0
        renew_lease(self._here)
        for folder in (self._there, self._here):
            with closing(_connect(folder / name, [], timeout_s=60)) as db:
                self._trace.same("integrity", _rows(db, "PRAGMA integrity_check"), [("ok",)])
                counts = _rows(db, "SELECT who, count(*) FROM line GROUP BY who ORDER BY who")
                self._trace.same(f"rows at {folder}", counts, list(committed.items()))

    def _insert(self, db: sqlite3.Connection, who: str, count: int) -> int:
        db.execute("BEGIN IMMEDIATE")
        db.executemany("INSERT INTO line VALUES (?, ?)", [(who, self._draw.randbytes(200)) for _ in range(count)])
        return count


def _connect(path: Path, pragmas: list[str], *, timeout_s: float) -> sqlite3.Connection:
    db = sqlite3.connect(path, isolation_level=None, timeout=timeout_s)
    for pragma in pragmas:
        db.execute(f"PRAGMA {pragma}").fetchall()
    return db


def _rows(db: sqlite3.Connection, query: str) -> list[object] | str:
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
