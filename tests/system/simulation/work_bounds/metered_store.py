"""A state machine and a reader that count SQLite's work for each log entry and each query."""

import sqlite3
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.server.state import Reader, StateMachine
from raftfs.server.state import commands as c
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.housekeeping import needs_pruning
from raftfs.server.state.rules import RULES
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.simulation.environment.node import EPOCH_MS

TABLE_ROWS_MAX: Final = 20
"""The limit on tokens, leases and the other objects whose number is limited."""

_LOW_LIMITS: Final = replace(
    RULES[FORMAT_VERSION],
    prune_rows_max=10,
    undelete_rows_max=20,
    searched_rows_max=30,
    rewind_rows_max=50,
    scanned_names_max=60,
    merged_chunks_max=30,
    lock_scan_rows_max=20,
    copy_entries_max=30,
    keeping_rows_per_command=6,
    keeping_rows_per_prune=12,
    events_min=10,
    events_pruned_max=10,
    idempotency_keys_min=10,
    outcomes_pruned_max=10,
    authorship_pass_runs_min=4,
    snapshots_max=TABLE_ROWS_MAX,
    leases_max=TABLE_ROWS_MAX,
    tokens_max=TABLE_ROWS_MAX,
    bindings_max=TABLE_ROWS_MAX,
    access_policies_max=TABLE_ROWS_MAX,
    sessions_max=TABLE_ROWS_MAX,
    shares_max=TABLE_ROWS_MAX,
    quotas_max=TABLE_ROWS_MAX,
    locked_directories_max=TABLE_ROWS_MAX,
    lifecycle_directories_max=TABLE_ROWS_MAX,
)
_INSTRUCTIONS_PER_TICK: Final = 4
_AUTHORS: Final = (c.Author("root", "root"), c.Author("member", "n1"))


class Cost(NamedTuple):
    """The ``instructions`` that SQLite has run and the rows that it has changed, for an entry of ``entry_bytes``."""

    instructions: int
    changed_rows: int = 0
    entry_bytes: int = 0


class MeteredStore:
    """``size``: the number of rows in each dimension of the state. ``costs``: the highest cost of each probe."""

    def __init__(self, path: Path, size: int) -> None:
        self.size = size
        formats = {**RULES, FORMAT_VERSION: _LOW_LIMITS}
        self.machine = StateMachine(path, version=FORMAT_VERSION, formats=formats, verify_reads=False)
        self.reader = Reader(path, formats)
        self.now_ms = EPOCH_MS
        self.costs: dict[str, Cost] = {}
        self.probed_commands: set[type] = set()
        self._commands = 0

    def close(self) -> None:
        self.reader.close()
        self.machine.close()

    def add(self, commands: Iterable[c.Command], *, pause_ms: int = 1, until_limit: bool = False) -> list[c.Result]:
        """Apply commands in one entry without measuring it. All must succeed; with ``until_limit``, only the first."""
        results = self._apply([self._encode(command, pause_ms) for command in commands])
        for result in results[:1] if until_limit else results:
            assert result.code < c.Code.NOT_FOUND, result
        return results

    def probe(self, command: c.Command, variant: str = "", *, token: int = 0, fails: bool = False) -> c.Result:
        """Measure a command in an entry of its own. ``fails``: it must be rejected, because it exceeds a limit."""
        name = f"{type(command).__name__} {variant}".strip()
        encoded = self._encode(command, 1, token)
        with self._measure(name, self.machine._db, len(encoded)):
            (result,) = self._apply([encoded])
        if (result.code >= c.Code.NOT_FOUND) != fails:
            raise Violation("bounded work", f"the probe {name} has the unexpected result {result}")
        self.probed_commands.add(type(command))
        return result

    def query[T](self, name: str, read: Callable[[Reader], T]) -> T:
        with self._measure(name, self.reader._db):
            return read(self.reader)

    def prune(self, variant: str, *, after_ms: int = 0) -> None:
        """Let time pass, and measure all background steps that are due."""
        self.now_ms += after_ms
        while self.query(f"is_prune_due {variant}", lambda reader: reader.run_query(needs_pruning, self.now_ms + 1)):
            if not self.probe(c.Prune(), variant).pruned and self.reader.run_query(needs_pruning, self.now_ms):
                raise Violation("bounded work", f"pruning is due {variant}, but makes no progress")

    def stat(self, path: str) -> c.Stat:
        found = self.reader.run_query(stat_path, path)
        assert found is not None, path
        return found

    def rows(self, query: str) -> list[Any]:
        return self.reader.run_query(lambda db: db.execute(query).fetchall())

    def _encode(self, command: c.Command, pause_ms: int, token: int = 0) -> bytes:
        """Each command gets a stored result, and another author than the previous one."""
        self.now_ms += pause_ms
        self._commands += 1
        author = _AUTHORS[self._commands % 2]
        return c.encode(c.Envelope(command, self.now_ms, f"{self._commands:08}", token=token, author=author))

    def _apply(self, envelopes: list[bytes]) -> list[c.Result]:
        results = self.machine.apply(self.machine.applied_index + 1, 1, envelopes)
        if self.machine.pacer.needs_emptying:
            self.machine.pacer.empty_if_too_large()
        return results

    @contextmanager
    def _measure(self, name: str, db: sqlite3.Connection, entry_bytes: int = 0) -> Iterator[None]:
        ticks = bytearray()
        changes_before = db.total_changes
        db.set_progress_handler(partial(ticks.append, 0), _INSTRUCTIONS_PER_TICK)
        try:
            yield
        finally:
            db.set_progress_handler(None, 0)
        cost = Cost(len(ticks) * _INSTRUCTIONS_PER_TICK, db.total_changes - changes_before, entry_bytes)
        self.costs[name] = Cost(*map(max, cost, self.costs.get(name, cost), strict=True))
