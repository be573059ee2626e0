"""Rollback detection: the leader distributes the log position that each member has acknowledged, and each member
compares its log with the position that others report for it. See docs/design/membership.md. Sans-IO."""

from collections.abc import Callable

from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.log.membership import Configuration
from raftfs.server.consensus.messages import LogPosition
from raftfs.server.consensus.raft_state import RaftContext
from raftfs.server.consensus.recovery.positions import KnownLogPositions, is_rolled_back
from raftfs.server.consensus.recovery.rejoin import Rejoin


class RollbackDetector:
    """Tracks the log position that each member has reached, and starts a rejoin if this member falls behind its own."""

    def __init__(
        self,
        context: RaftContext,
        journal: Journal,
        known: KnownLogPositions,
        rejoin: Rejoin,
        step_down: Callable[[], None],
    ) -> None:
        self._state, self._clock, self._period_s = context.state, context.clock, context.times.heartbeat_ms / 1000
        self._journal, self.known_positions, self._rejoin, self._step_down = journal, known, rejoin, step_down
        self._directories: dict[str, str] = {}  # member → key of its data directory
        self._last_sent: dict[str, tuple[int, int, float]] = {}  # member → (term, change count, time)
        self._detected_position: LogPosition | None = None
        known.on_own_position = self.start_rejoin_if_rolled_back

    def set_configuration(self, configuration: Configuration, *, require_uuids: bool) -> None:
        """Track the data directory of each member: by its UUID or, unless ``require_uuids``, by name if it has none."""
        self._directories = {m.id: m.uuid or m.id for m in configuration.members if m.uuid or not require_uuids}
        self.known_positions.prune(self._directories.values())

    def record_vote(self, peer: str) -> None:
        if (directory := self._directories.get(peer)) is not None:
            self.known_positions.advance(LogPosition(directory, self._state.term))

    def record_match_index(self, peer: str, match_index: int) -> None:
        """As leader, record that the durable log of ``peer`` matches this log up to ``match_index``."""
        if match_index and (directory := self._directories.get(peer)) is not None:
            self.known_positions.advance(self._log_position_at_index(directory, match_index))

    def _log_position_at_index(self, directory: str, index: int) -> LogPosition:
        state, journal = self._state, self._journal
        of_this_term = index >= journal.first_index and journal.term(index) == state.term
        return LogPosition(directory, state.term, index if of_this_term else 0, min(index, state.commit_index))

    def positions_to_send(self, peer: str, *, with_entries: bool) -> list[LogPosition] | None:
        """As leader, return the positions for the next append to ``peer``, or None if it already has them. Appends with
        entries carry positions at most once per heartbeat interval."""
        term, changes, sent_s = self._last_sent.get(peer, (0, 0, 0.0))
        same_term, now_s = term == self._state.term, self._clock()
        if same_term and with_entries and now_s - sent_s < self._period_s:
            return None
        self.known_positions.advance(
            self._log_position_at_index(self.known_positions.own_key, self._journal.durable_index)
        )
        if same_term and changes == self.known_positions.change_count:
            return None
        self._last_sent[peer] = self._state.term, self.known_positions.change_count, now_s
        return self.known_positions.all()

    def on_disconnected(self, peer: str) -> None:
        """Forget which positions were sent to ``peer``, because they may have been lost."""
        self._last_sent.pop(peer, None)

    def start_rejoin_if_rolled_back(self, position: LogPosition) -> bool:
        """Start a rejoin if this member is behind a position that it once reached. Return True if one was started."""
        state, rejoin = self._state, self._rejoin
        if position == self._detected_position or not is_rolled_back(position, state.term, state.last_entry):
            return False
        if rejoin.stage == "terms" or (rejoin.stage == "log" and position.term <= state.term):
            rejoin.record_min_term(position.term)  # the rejoin in progress restores the log
            return False
        rejoin.start_after_rollback(
            f"it had reached log index {max(position.index, position.committed)} in term {position.term}, but is now "
            f"at index {state.last_index} in term {state.term}"
        )
        rejoin.record_min_term(position.term)
        self._detected_position = position
        if state.is_leader:
            self._step_down()
        return True
