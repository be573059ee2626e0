"""Holds a member's outgoing messages while its hard state is not durable (rule 1). Sans-IO."""

from collections.abc import Callable

from raftfs.server.consensus.log.hard_state import HardStateWrites
from raftfs.server.consensus.messages import Message, ReadIndexRequest


class Outbox:
    """Holds only the newest message of each type for each peer, so that a disk that hangs costs no memory. Raft
    tolerates the loss of the others."""

    def __init__(self, hard_state: HardStateWrites, emit: Callable[[str, Message], None]) -> None:
        self._hard_state = hard_state
        self._emit = emit
        self._held: dict[str, list[Message]] = {}

    def send(self, peer: str, message: Message) -> None:
        if self._hard_state.is_durable or isinstance(message, ReadIndexRequest):  # its receiver ignores the term
            self._emit(peer, message)
        else:
            others = [held for held in self._held.get(peer, ()) if type(held) is not type(message)]
            self._held[peer] = [*others, message]

    def release(self) -> None:
        """Send the held messages. Call this when the hard state has become durable."""
        held = self._held
        self._held = {}
        for peer, messages in held.items():
            for message in messages:
                self.send(peer, message)

    def discard(self, peer: str) -> None:
        self._held.pop(peer, None)
