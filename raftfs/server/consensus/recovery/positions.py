"""The log position that each data directory is known to have reached, used to detect rollbacks. Sans-IO.

A member's term and log only advance, so a member that is behind a position it once reported must be running on an older
copy of its data directory (see docs/design/membership.md). Positions are optional message fields and add no field to
``rejoin.json``, so older releases ignore them and a rejoining node can be downgraded.
"""

from collections.abc import Callable, Collection, Iterable
from typing import Final

from raftfs.limits import MEMBERS_MAX
from raftfs.server.consensus.messages import LogPosition

_POSITIONS_MAX: Final = 2 * MEMBERS_MAX  # allows for members that this node's log does not list yet or any more


def is_rolled_back(position: LogPosition, term: int, last_entry: tuple[int, int]) -> bool:
    """Return True if a member's current term and last entry are older than a ``position`` that it once reached."""
    last_term, last_index = last_entry
    if last_term > position.term:  # a later leader has given it all committed entries
        return False
    if max(term, last_term) < position.term or last_index < position.committed:
        return True
    # Only the leader of a later term can truncate acknowledged entries.
    return term == position.term and position.index > 0 and last_entry < (position.term, position.index)


class KnownLogPositions:
    """The highest known log position of each data directory; ``own`` is the key of this node's directory. Every
    position is a lower bound, so a lost or outdated one causes no false alarm."""

    def __init__(self, own: str, positions: Iterable[LogPosition] = ()) -> None:
        self.own_key = own
        self._positions = {position.directory: position for position in positions}
        self.change_count = 0
        self.rollback_ms = 0
        """when a rollback of this node's directory was last detected, in Unix ms; 0 if never"""
        self.on_change: Callable[[], None] = lambda: None
        self.on_own_position: Callable[[LogPosition], object] = lambda _position: None
        """called whenever another member reports a position for this node's directory"""

    def get(self, directory: str) -> LogPosition | None:
        return self._positions.get(directory)

    def all(self) -> list[LogPosition]:
        return list(self._positions.values())

    def advance(self, position: LogPosition) -> None:
        """Record a position unless a higher one is known. A position of a later term also replaces the indexes, because
        the log may be shorter after a majority was rolled back."""
        known = self._positions.get(position.directory)
        if known is not None and known.term >= position.term:
            if known.term > position.term or (known.index >= position.index and known.committed >= position.committed):
                return
            index, committed = max(known.index, position.index), max(known.committed, position.committed)
            position = LogPosition(position.directory, position.term, index, committed)
        self._positions[position.directory] = position
        self.change_count += 1
        self.on_change()

    def merge(self, positions: Iterable[LogPosition]) -> None:
        for position in positions:
            if position.directory == self.own_key:
                self.on_own_position(position)
            self.advance(position)

    def prune(self, members: Collection[str]) -> None:
        """If there are too many positions, keep only those of the directories in ``members``."""
        if len(self._positions) > _POSITIONS_MAX:
            self._positions = {
                key: one for key, one in self._positions.items() if key in members or key == self.own_key
            }
