"""Decides whether an event needs a full tick, or only the processing of entries, which is much cheaper."""

from raftfs.server.consensus.core.raft import Raft
from raftfs.server.consensus.tick_scheduler import TickScheduler


class SteadyState:
    """A full tick that leaves no work for the next one records the leadership. While that is unchanged, proposals,
    entries and acknowledgements need only a partial tick (``Consensus._process_entries``)."""

    def __init__(self, raft: Raft, scheduler: TickScheduler) -> None:
        self._raft = raft
        self._state = raft.state
        self._scheduler = scheduler
        self._stable_leadership: object = None  # ``_leadership_fingerprint`` at the last full tick, if it left no work

    def enter(self) -> None:
        self._stable_leadership = self._leadership_fingerprint()

    def leave(self) -> None:
        self._stable_leadership = None

    @property
    def was_entered(self) -> bool:
        """Whether the last full tick left no work. Unlike ``is_stable``, this ignores later changes of leadership."""
        return self._stable_leadership is not None

    def is_stable(self) -> bool:
        return self._stable_leadership == self._leadership_fingerprint()

    def _leadership_fingerprint(self) -> object:
        """Return a value that changes with the term, the leader or the configuration."""
        state = self._state
        return state.term, state.leader_id, state.leads_with_committed_term, self._raft.configuration_index

    def schedule_entry_processing(self) -> None:
        """Schedule a partial tick, or a full one if the term, the leader or the configuration has changed."""
        if self.is_stable():
            self._scheduler.request_partial_tick()
        else:
            self._scheduler.request_tick()

    def ensure_processing_scheduled(self) -> None:
        """Schedule the processing of a new proposal, unless a tick of either kind is already scheduled."""
        if not self._scheduler.is_scheduled:
            self.schedule_entry_processing()
