"""Rollback detection: the leader distributes the log position that each member has acknowledged, and each member
compares its log with the position that others report for it. See docs/design/membership.md. Sans-IO."""

from __future__ import annotations

from collections.abc import Callable

from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.log.membership import Configuration
from raftfs.server.consensus.messages import Position
from raftfs.server.consensus.raft_state import Context
from raftfs.server.consensus.recovery.positions import KnownPositions, is_behind
from raftfs.server.consensus.recovery.rejoin import Rejoin


class RollbackDetector:
    """Keeps ``known_positions`` up to date, and starts a rejoin if this member is behind its own known position."""

    def __init__(
        self, context: Context, journal: Journal, known: KnownPositions, rejoin: Rejoin, step_down: Callable[[], None]
    ) -> None:
        self._state, self._clock, self._period_s = context.state, context.clock, context.times.heartbeat_ms / 1000
        self._journal, self.known, self._rejoin, self._step_down = journal, known, rejoin, step_down
        self._directories: dict[str, str] = {}  # member → key of its data directory
        self._sent: dict[str, tuple[int, int, float]] = {}  # member → (term, change count, time)
        self._detected: Position | None = None
        known.on_own = self.check

    def follow(self, configuration: Configuration, *, bound_only: bool) -> None:
        """Track a configuration's data directories. Without ``require_uuids``, names replace missing UUIDs."""
        self._directories = {m.id: m.uuid or m.id for m in configuration.members if m.uuid or not bound_only}
        self.known.prune(self._directories.values())

    def note_vote(self, peer: str) -> None:
        """Record that ``peer`` has voted in the current term."""
        if (directory := self._directories.get(peer)) is not None:
            self.known.advance(Position(directory, self._state.term))

    def note_match(self, peer: str, match_index: int) -> None:
        """As leader, record that the durable log of ``peer`` matches this log up to ``match_index``."""
        if match_index and (directory := self._directories.get(peer)) is not None:
            self.known.advance(self._position(directory, match_index))

    def _position(self, directory: str, index: int) -> Position:
        state, journal = self._state, self._journal
        of_this_term = index >= journal.first_index and journal.term(index) == state.term
        return Position(directory, state.term, index if of_this_term else 0, min(index, state.commit_index))

    def to_send(self, peer: str, *, with_entries: bool) -> list[Position] | None:
        """As leader, return the positions for the next append to ``peer``, or None if it already has them. Appends with
        entries carry positions at most once per heartbeat interval."""
        term, changes, sent_s = self._sent.get(peer, (0, 0, 0.0))
        same_term, now_s = term == self._state.term, self._clock()
        if same_term and with_entries and now_s - sent_s < self._period_s:
            return None
        self.known.advance(self._position(self.known.own, self._journal.durable_index))
        if same_term and changes == self.known.changes:
            return None
        self._sent[peer] = self._state.term, self.known.changes, now_s
        return self.known.all()

    def disconnected(self, peer: str) -> None:
        """Forget which positions were sent to ``peer``, because they may have been lost."""
        self._sent.pop(peer, None)

    def check(self, position: Position) -> bool:
        """Compare this member with a position that it is known to have reached, and return True if that starts a
        rejoin. Raises OSError if the rejoin mark cannot be written."""
        state, rejoin = self._state, self._rejoin
        if position == self._detected or not is_behind(position, state.term, state.last_entry):
            return False
        if rejoin.stage == "terms" or (rejoin.stage == "log" and position.term <= state.term):
            rejoin.note_term(position.term)  # the rejoin in progress restores the log
            return False
        rejoin.begin_after_rollback(
            f"it had reached log index {max(position.index, position.committed)} in term {position.term}, but is now "
            f"at index {state.last_index} in term {state.term}"
        )
        rejoin.note_term(position.term)
        self._detected = position
        if state.is_leader:
            self._step_down()
        return True
