"""Adapts the state machine to the interface that consensus expects; see ``StateMachineApplier``."""

import logging
import threading
from collections.abc import Callable, Sequence
from typing import Any

from raftfs.common.limit_waits import waits_at
from raftfs.errors import StorageFull
from raftfs.server.consensus import CommittedEntry
from raftfs.server.state import StateMachine

log = logging.getLogger(__name__)


class StateApplier:
    """Every method that runs in the apply thread first ends the transaction that ``try_apply_deferred`` has left open.
    Maintenance, checkpoints and garbage collection thus work only on committed state."""

    def __init__(self, state: StateMachine) -> None:
        self._state = state
        self._checkpoint_waits = waits_at("wal_checkpoint")
        self.pending_commit: threading.Event | None = None
        # An error other than a full disk in a deferred transaction, which the next ``apply`` raises.
        self._deferred_error: Exception | None = None

    @property
    def applied_index(self) -> int:
        return self._state.applied_index

    @property
    def time_ms(self) -> int:
        return self._state.time_ms

    def apply(self, entries: Sequence[CommittedEntry]) -> list[list[Any]]:
        """Apply entries and return their results. If the disk fills up, return the results so far: consensus responds
        to those commands, and applies the remaining entries later."""
        with self._state.activity:
            return self._apply_entries(entries)

    def _apply_entries(self, entries: Sequence[CommittedEntry]) -> list[list[Any]]:
        self.commit_deferred()
        if self._deferred_error is not None:
            raise self._deferred_error
        # These entries were in the deferred transaction, and their clients already have the results.
        results: list[list[Any]] = [[] for entry in entries if entry.index <= self._state.applied_index]
        while rest := [(one.index, one.term, one.commands, one.configuration) for one in entries[len(results) :]]:
            if self._state.pacer.needs_emptying:
                self._empty_wal()
            if len(rest) > 1 and (applied := self._state.apply_together(rest)):
                results += (entry_results for entry_results, _ in applied)
                continue
            try:
                results.append(self._apply_entry(entries[len(results)]))
            except StorageFull:
                if not results:
                    raise
                break
        return results

    def _apply_entry(self, entry: CommittedEntry) -> list[Any]:
        arguments = entry.index, entry.term, entry.commands, entry.configuration
        try:
            return list(self._state.apply(*arguments))
        except StorageFull:
            self._state.wal.try_empty()  # on a small disk, the database's write-ahead log may be using the space
            return list(self._state.apply(*arguments))

    def try_apply_deferred(self, index: int, term: int, commands: Sequence[bytes]) -> list[Any] | None:
        if self._deferred_error is not None:
            return None
        try:
            applied = self._state.try_apply_deferred(index, term, commands)
        except Exception as error:
            self._note_rollback(error)
            self._end_pending_commit()
            return None
        if applied is None:
            return None
        if self.pending_commit is None:
            self.pending_commit = threading.Event()
        results, _ = applied
        return results

    def commit_deferred(self) -> None:
        try:
            self._state.commit_deferred()
        except Exception as error:
            self._note_rollback(error)
        finally:
            self._end_pending_commit()

    def _note_rollback(self, error: Exception) -> None:
        # The rolled-back entries are acknowledged, but remain in the log, so applying them again repeats their results.
        if isinstance(error, StorageFull):
            log.warning("reapplying the entries after index %d from the Raft log: %s", self.applied_index, error)
        else:
            self._deferred_error = error

    def _end_pending_commit(self) -> None:
        ended = self.pending_commit
        self.pending_commit = None
        if ended is not None:
            ended.set()

    @property
    def needs_maintenance(self) -> bool:
        return self._state.pacer.needs_emptying

    def run_maintenance(self) -> None:
        self.commit_deferred()
        with self._state.activity:
            self._empty_wal()

    def _empty_wal(self) -> None:
        with self._checkpoint_waits.measure():
            self._state.pacer.empty_if_too_large()

    def run_on_state_machine[T](self, work: Callable[[StateMachine], T]) -> T:
        self.commit_deferred()
        with self._state.activity:
            return work(self._state)

    def checkpoint(self) -> None:
        self.commit_deferred()
        with self._state.activity:
            self._state.wal.checkpoint(should_copy=self._state.pacer.can_copy_at_once())
