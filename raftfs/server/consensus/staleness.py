"""Staleness of a member's state: for how long it may have been missing acknowledged changes. Sans-IO.

Once a leader has committed an entry of its own term, its commit index covers every change acknowledged so far (Raft
paper, section 8). A member that has applied that index is at least as up to date as the cluster was when it was sent.
"""

from collections.abc import Callable
from typing import Final

_NEVER: Final = float("-inf")


class StalenessTracker:
    """Tracks when this member's state was last known to be up to date. ``term_at`` returns the term of a log entry or
    raises IndexError. ``clock`` returns monotonic seconds."""

    def __init__(self, clock: Callable[[], float], term_at: Callable[[int], int]) -> None:
        self._clock, self._term_at = clock, term_at
        self._up_to_date_at_s = _NEVER  # when the state last provably contained every acknowledged change
        self._pending_commit: tuple[float, int, int] | None = None
        """(time, term, commit index) of the oldest reported commit index that has not been applied yet"""

    def record_commit_index(self, at_s: float, term: int, commit_index: int, applied_index: int) -> None:
        """Record that the leader of ``term`` had ``commit_index`` at time ``at_s``. ``at_s`` is minus infinity if the
        leader has not heard from a majority yet, so that a newer leader may exist."""
        self._refresh_if_commit_applied(applied_index)
        if self._pending_commit is None:
            self._pending_commit = at_s, term, commit_index

    def age_s(self, applied_index: int) -> float | None:
        """Return the seconds since the state was last known to have every acknowledged write; None if it never was."""
        self._refresh_if_commit_applied(applied_index)
        return None if self._up_to_date_at_s == _NEVER else max(0.0, self._clock() - self._up_to_date_at_s)

    def _refresh_if_commit_applied(self, applied_index: int) -> None:
        """If the pending commit index is applied, the state was up to date at the time when the leader reported it."""
        if self._pending_commit is None or self._pending_commit[2] > applied_index:
            return
        (at_s, term, index), self._pending_commit = self._pending_commit, None
        try:
            known = self._term_at(index) == term
        except IndexError:  # compacted: the index came from a new leader that does not know yet what is committed
            known = False
        if known:
            self._up_to_date_at_s = max(self._up_to_date_at_s, at_s)
