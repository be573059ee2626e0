"""Checks retention against a state machine alone, where a run spans weeks and is much faster than with a cluster."""

import random
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from itertools import cycle, islice
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from raftfs import limits
from raftfs.compatibility.formats import Since
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.errors import DataTooNew
from raftfs.server.state import Reader, StateMachine
from raftfs.server.state import commands as c
from raftfs.server.state.files.snapshots import load_snapshots
from raftfs.server.state.reads.history import read_locked_versions
from raftfs.server.state.reads.housekeeping import needs_pruning
from raftfs.server.state.reads.listings import list_entries
from raftfs.server.state.reads.standby import read_standby_marker
from raftfs.server.state.rules import KEPT_LOCK_RECHECK_MS, RULES
from raftfs.server.state.standby_markers import StandbyMarker, StandbyMarkerChange
from raftfs.server.state.storage.pack_writer import PackSizeLimits
from raftfs.server.state.version_tables.history_policies import list_history_policies_in
from raftfs.server.state.version_tables.read_holds import load_read_holds
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.simulation.checks.authorship import AuthorshipChecker
from tests.fault_injection.simulation.checks.read_holds import ReadHoldChecker
from tests.fault_injection.simulation.checks.retention import DAY_MS, RetentionChecker
from tests.fault_injection.simulation.checks.standby import StandbyChecker
from tests.fault_injection.simulation.checks.versions import VersionChecker
from tests.fault_injection.simulation.environment.node import EPOCH_MS
from tests.fault_injection.simulation.workloads.command_generators import GENERATORS, CommandSource, replicate

_HOUR_MS: Final = 3_600_000
_CHECK_PERIOD_SCRIPTS: Final = 20
_LISTING_PERIOD_SCRIPTS: Final = 100
_AUTHORS: Final = (None, c.Author("root", "root"), c.Author("member", "n1"))
_NEWEST_RULES: Final = replace(
    RULES[FORMAT_VERSION],
    authorship_pass_runs_min=4,  # so that authors are pruned
    events_max=8,
    keeping_rows_per_command=6,  # so that other commands come between the steps of a keeping job
    keeping_rows_per_prune=12,
)
_RULES: Final = {**RULES, FORMAT_VERSION: _NEWEST_RULES}
_FIRST_FORMAT: Final = Since.KEPT_VERSIONS - 1
"""A run starts before the last change of how versions are stored, so that it covers their migration."""


class StateSearch:
    """One run, which ``seed`` determines, on a new database at ``path``. ``plant`` plants a bug in a state machine."""

    def __init__(self, seed: int, path: Path, plant: Callable[[StateMachine], None] = lambda _machine: None) -> None:
        self._rng, self._path, self._plant = random.Random(f"raftfs state search {seed}"), path, plant
        self._true_ms, self._offset_ms = 0, EPOCH_MS
        self._machine = self._open_machine()
        self.reader = Reader(path)
        self._checker = RetentionChecker(self.reader, lambda digest: self._source.chunks[digest])
        self._authors = AuthorshipChecker()
        self._versions = VersionChecker(self._checker)
        self._holds = ReadHoldChecker(self._checker)
        self._standby = StandbyChecker()
        self._source: CommandSource = CommandSource(self._checker, self._rng, _HOUR_MS, lambda: self._now_ms)

    @property
    def _now_ms(self) -> int:
        return self._true_ms + self._offset_ms

    def run(self, scripts: int) -> Counter[str]:
        """Return ``RetentionChecker.counts``, or raise ``Violation``."""
        try:
            for number in range(1, scripts + 1):
                self._disturb()
                for command in self._source.next_script():
                    self._apply(command, self._source.token())
                if number % _CHECK_PERIOD_SCRIPTS == 0:
                    self._checker.check(self.reader)
                    self._versions.check(self.reader)
                    self._holds.check(self.reader)
                if number % _LISTING_PERIOD_SCRIPTS == 0:
                    self._checker.check_version_listing()
                    self._authors.check(self.reader)
            counts = self._checker.counts.copy()
            self._check_that_locks_end()
            return counts
        finally:
            self.reader.close()
            self._machine.close()

    def run_on_standby(self, scripts: int, top: str) -> None:
        """Fill the store, make ``top`` a replicated path, and then send every kind of command in turn. ``run`` spends
        little time as a standby. Raises ``Violation``."""
        try:
            for _ in range(scripts):
                for command in self._source.next_script():
                    self._apply(command)
            stored = self.reader.run_query(read_standby_marker)
            marker = StandbyMarker("source", [top], self.reader.newest_revision(), version_cursor="0-0")
            step = c.Transaction([], [], StandbyMarkerChange(stored.version if stored else 0, marker))
            assert self._apply(step).code is c.Code.OK
            for kind in islice(cycle(GENERATORS), 4 * len(GENERATORS)):
                for command in self._source.script_for(kind):
                    if not isinstance(command, c.Transaction) or command.marker is None:
                        self._apply(command)
        finally:
            self.reader.close()
            self._machine.close()

    def _open_machine(self) -> StateMachine:
        machine = StateMachine(self._path, version=_FIRST_FORMAT, formats=_RULES, packs=PackSizeLimits(1, 4096))
        self._plant(machine)
        return machine

    def _apply(self, command: c.Command, token: int = 0, step: c.ClockStep | None = None) -> c.Result:
        self._true_ms += 100
        envelope = c.Envelope(
            command, self._now_ms, token=token, clock_step=step, author=_AUTHORS[self._true_ms // 100 % 3]
        )
        if self._rng.random() < 0.05:
            self._apply_and_roll_back(envelope)
        (result,) = self._machine.apply(self._machine.applied_index + 1, 1, [c.encode(envelope)])
        self._checker.observe(envelope, result, self._true_ms)
        self._authors.observe(self.reader, envelope, result)
        self._versions.observe(envelope, result)
        self._holds.observe(command, result)
        self._standby.observe(self.reader, command)
        return result

    def _apply_and_roll_back(self, envelope: c.Envelope) -> None:
        """Apply an entry that fails at its end, as on a full disk. It must leave nothing in the caches."""
        switches = [c.SwitchFormat(active, FORMAT_VERSION + 1) for active in (_FIRST_FORMAT, FORMAT_VERSION)]
        entry = [envelope, *(c.Envelope(one, self._now_ms) for one in switches)]
        with suppress(DataTooNew):
            self._machine.apply(self._machine.applied_index + 1, 1, [*map(c.encode, entry)])

    def _disturb(self) -> None:
        roll, length_ms = self._rng.random(), self._rng.choice((_HOUR_MS, DAY_MS, 400 * DAY_MS))
        if roll < 0.05:
            self._wait(self._rng.randint(1, self._rng.choice((1, 1, 8)) * _HOUR_MS))
        elif roll < 0.07:
            self._step_clock(length_ms)
        elif roll < 0.08:
            self._offset_ms += self._rng.choice((-length_ms, length_ms))  # a step that no leader reports
        elif roll < 0.085:
            self._restart()

    def _restart(self) -> None:
        self.reader.close()  # it verifies pages with the checksums of the writer that is closed next
        self._machine.close()
        self._machine = self._open_machine()
        self.reader = self._checker.reader = Reader(self._path)

    def _step_clock(self, length_ms: int) -> None:
        step, self._offset_ms = c.ClockStep(self._now_ms, length_ms), self._offset_ms + length_ms
        self._apply(c.Prune(), step=step)

    def _wait(self, duration_ms: int) -> None:
        """Let time pass on an idle cluster, whose leader prunes whenever that is due."""
        end_ms = self._true_ms + duration_ms
        while self._true_ms < end_ms:
            self._true_ms = min(end_ms, self._true_ms + _HOUR_MS // 2)
            if self.reader.run_query(needs_pruning, self._now_ms):
                self._apply(c.Prune())

    def _check_that_locks_end(self) -> None:
        """After the longest retention, an administrator must be able to delete everything and get the space back."""
        self._step_clock(100_000 * DAY_MS)  # past the dates that were requested while the clocks were ahead
        self._apply(replicate(self._source, is_last=True))
        self._apply(c.SetSettings({"history_age_s": 0, "snapshot_every_s": 0}))
        for one in self.reader.run_query(read_locked_versions, "/", limit=limits.PAGE_ENTRIES_MAX)[0]:
            if one.lock.legal_hold:
                self._apply(c.SetLegalHold(one.stat.path, one.stat.revision, legal_hold=False))
        self._wait(32 * _HOUR_MS)
        self._require_empty("locked_version")
        for snapshot in self.reader.run_query(load_snapshots):
            self._apply(c.SnapshotDelete(snapshot.name))
        self._apply(c.SetReadHolds(released=sorted(self.reader.run_query(load_read_holds))))
        for entry in self.reader.run_query(list_entries, "/", limit=limits.PAGE_ENTRIES_MAX).entries:
            self._apply(c.Remove(entry.path, recursive=True))
        for stored in self.reader.run_query(list_history_policies_in, "/"):
            if stored.ended_ms is None:  # the others end with their buckets
                self._apply(c.SetHistoryPolicy(stored.path, None))
        self._apply(c.UploadExpire())
        self._wait(KEPT_LOCK_RECHECK_MS)  # a kept version that was locked when it was due is examined again
        while self.reader.run_query(needs_pruning, self._now_ms) and self._apply(c.Prune()).pruned:
            pass
        self._require_empty("snapshot", "read_hold", "content", "content_appended", "content_share", "chunk")
        self._require_empty("kept_version", "kept_below", "keeping_job", "history_policy", "marker_id")

    def _require_empty(self, *tables: str) -> None:
        for table in tables:
            if rows := self._source.rows(f"SELECT * FROM {table}"):
                raise Violation("locks end", f"after all locks have ended, the table {table} still has {rows[0]}")
