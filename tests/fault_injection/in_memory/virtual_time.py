"""A virtual clock and network, with which a test drives an in-process Raft cluster through any schedule, repeatably.

Both work with any implementation of Raft. The network delivers messages only when the test asks it to. Links behave
like TCP connections: messages arrive in order, and none is lost until the connection breaks, which drops all messages
in flight. A test can also delay a link, or duplicate a message as an on-path attacker could.
"""

from collections import deque
from collections.abc import Callable, Iterable
from typing import Final

DELIVERIES_MAX: Final = 1_000_000  # more deliveries in one drain indicate an endless exchange of messages


class VirtualClock:
    """A manually advanced clock. Each read also adds ``step_s``, so that busy-wait loops terminate."""

    def __init__(self, start_s: float = 1000.0, step_s: float = 1e-6) -> None:
        self.now_s = start_s
        self._step_s = step_s
        self._stall: tuple[int, float] = (0, 0.0)

    def __call__(self) -> float:
        left, seconds = self._stall
        self._stall = (left - 1, seconds)
        self.now_s += self._step_s + (seconds if left == 1 else 0.0)
        return self.now_s

    def stall_before_nth_read(self, nth_read: int, seconds: float) -> None:
        """Advance the clock by ``seconds`` just before it is read for the nth time from now (1 is the next read)."""
        self._stall = (nth_read, seconds)

    def advance(self, seconds: float) -> None:
        self.now_s += seconds


class VirtualNetwork[Message]:
    """Directed links between named nodes, each of which delivers messages in order.

    ``deliver(source, target, message)`` passes a message to its target. ``on_link_change(node, peer, up)`` notifies a
    node that its connection to a peer was established or broken. Two nodes may be connected in only one direction.
    """

    def __init__(
        self,
        names: Iterable[str],
        deliver: Callable[[str, str, Message], None],
        on_link_change: Callable[[str, str, bool], None],
    ) -> None:
        self.names = sorted(names)
        self._deliver = deliver
        self._on_link_change = on_link_change
        self.links = [(a, b) for a in self.names for b in self.names if a != b]
        self._queues: dict[tuple[str, str], deque[Message]] = {link: deque() for link in self.links}
        self._late_queues: dict[tuple[str, str], deque[Message]] = {link: deque() for link in self.links}
        self._connected_links: set[tuple[str, str]] = set()
        self._blocked: set[tuple[str, str]] = set()

    def connected(self, source: str, target: str) -> bool:
        return (source, target) in self._connected_links

    def connect(self, a: str, b: str) -> None:
        """Connect two nodes in both directions and notify them. Links that are already up are unchanged."""
        for link in ((a, b), (b, a)):
            self.connect_one_way(*link)

    def connect_one_way(self, source: str, target: str) -> None:
        if (source, target) not in self._connected_links:
            self._connected_links.add((source, target))
            self._on_link_change(source, target, True)

    def connect_all(self) -> None:
        for link in self.links:
            self.connect_one_way(*link)

    def reset(self, a: str, b: str) -> None:
        """Break the connection between two nodes and notify them. Messages in flight are lost in both directions."""
        broken = [link for link in ((a, b), (b, a)) if link in self._connected_links]
        for link in broken:
            self._connected_links.discard(link)
            self._queues[link].clear()
        for source, target in broken:
            self._on_link_change(source, target, False)

    def disconnect_one_way(self, source: str, target: str, *, late: bool = False) -> None:
        """Break the link in one direction and notify the sender.

        With ``late``, messages in flight may still arrive, even after messages sent on the next connection: the
        receiver then has two sockets and may read them in any order.
        """
        if (source, target) in self._connected_links:
            self._connected_links.discard((source, target))
            if late:
                self._late_queues[source, target].extend(self._queues[source, target])
            self._queues[source, target].clear()
            self._on_link_change(source, target, False)

    def isolate(self, name: str) -> None:
        for other in self.names:
            if other != name:
                self.reset(name, other)

    def drop_late_messages_to(self, name: str) -> None:
        """Drop the messages to an exited node that are left over from broken connections."""
        for source, target in self.links:
            if target == name:
                self._late_queues[source, target].clear()

    def send(self, source: str, target: str, message: Message) -> bool:
        """Queue a message on a link. If the link is down, drop the message and return False."""
        if not self.connected(source, target):
            return False
        self._queues[source, target].append(message)
        return True

    def block(self, source: str, target: str) -> None:
        """Hold back all messages from ``source`` to ``target`` until ``unblock`` is called."""
        self._blocked.add((source, target))

    def hold_back_node_messages(self, name: str) -> None:
        for other in self.names:
            if other != name:
                self.block(name, other)
                self.block(other, name)

    def release_messages(self, source: str, target: str) -> None:
        self._blocked.discard((source, target))

    def release_all_messages(self) -> None:
        self._blocked.clear()

    def messages_in_flight(self, source: str, target: str) -> list[Message]:
        return list(self._queues[source, target])

    def deliverable_links(self) -> list[tuple[str, str]]:
        """Return the unblocked links that have queued messages, in a fixed order."""
        return [link for link, queue in self._queues.items() if queue and link not in self._blocked]

    def deliver(self, source: str, target: str, count: int = 1) -> int:
        """Deliver up to ``count`` of a link's oldest messages, even if it is blocked. Return the number delivered."""
        done = 0
        while done < count and self._queues[source, target]:
            self._deliver(source, target, self._queues[source, target].popleft())
            done += 1
        return done

    def links_with_late_messages(self) -> list[tuple[str, str]]:
        return [link for link, queue in self._late_queues.items() if queue]

    def deliver_late_message(self, source: str, target: str) -> None:
        """Deliver the oldest message that is left over from a broken connection."""
        self._deliver(source, target, self._late_queues[source, target].popleft())

    def drain(self) -> int:
        """Deliver messages round-robin until all unblocked links are empty. Return the number delivered."""
        done = 0
        while links := self.deliverable_links():
            for source, target in links:
                done += self.deliver(source, target)
            if done > DELIVERIES_MAX:
                raise RuntimeError(f"the network does not come to rest: {done} deliveries")
        return done
