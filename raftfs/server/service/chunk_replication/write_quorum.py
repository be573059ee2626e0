"""The write quorum of new chunks: which members receive a chunk, and when enough of them have it. No I/O, no clock.

Without a placement table, every member gets every chunk, and a majority of the voters, including the leader, must have
it before the log references it. With a table, a chunk goes to its replica owners. If an owner is offline, full or
silent, the chunk goes to a *substitute*: another voter that is not draining. Any ``copies_min`` members then form a
quorum, and ``copies`` replicas are the target.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import Literal, TypeAlias

import msgspec

from raftfs.server.consensus import Configuration
from raftfs.server.state import Placement
from raftfs.wording import plural

Goal: TypeAlias = Literal["enough", "copies", "holders"]
"""The members that must have a chunk: ``enough`` for the log to reference it, ``copies`` (the replication factor), or
``holders`` (all replica owners)."""


class _Chunk(msgspec.Struct):
    holders: Sequence[str]
    substitutes: Sequence[str]  # in order of preference
    counted: frozenset[str]  # members whose replicas count towards the quorum
    must: frozenset[str]  # members that every quorum must include
    need: int  # quorum size
    copies: int  # target number of replicas
    asked: list[str] = msgspec.field(default_factory=list)
    held: dict[str, float] = msgspec.field(default_factory=dict)  # member → start time of its successful put

    @property
    def copies_now(self) -> int:
        return len(self.held.keys() & self.counted)

    def next(self, unfit: Collection[str]) -> list[str]:
        """Return the additional members to send the chunk to now, and record them as tried."""
        coming = sum(member in self.counted and (member in self.held or member not in unfit) for member in self.asked)
        now = [member for member in self.holders if member not in self.asked and member not in unfit]
        coming += len(self.counted.intersection(now))
        others = [member for member in self.substitutes if member not in self.asked and member not in unfit]
        now += others[: max(0, self.copies - coming)]
        if coming + len(others) < self.need:  # too few healthy members, so try the unhealthy ones too
            now += [one for one in (*self.holders, *self.substitutes) if one not in self.asked and one not in now]
        self.asked += now
        return now

    def note(self, member: str, began_s: float) -> None:
        self.held[member] = began_s
        if member not in self.asked:
            self.asked.append(member)

    def is_enough(self) -> bool:
        return self.copies_now >= self.need and self.must <= self.held.keys()

    def since(self) -> float:
        """Return the start time of the oldest put in the quorum that consists of the newest replicas."""
        others = sorted((self.held[one] for one in self.held.keys() & self.counted - self.must), reverse=True)
        return min([*(self.held[one] for one in self.must), *others[: self.need - len(self.must)]])


class Spread:
    """Tracks the replicas of a set of new chunks. ``me`` is the id of the leader."""

    def __init__(
        self, table: Placement, members: Configuration, me: str, digests: Iterable[bytes], goal: Goal = "enough"
    ) -> None:
        self.divided = bool(table.slots)
        self.choosy = self.divided and goal != "holders"
        place = _on_holders if table.slots else _on_all
        self._chunks = {digest: place(table, members, me, digest, goal) for digest in digests}

    def next(self, unfit: Collection[str]) -> dict[str, list[bytes]]:
        """Return the members to send chunks to now, each with its digests. Avoid ``unhealthy`` members if possible."""
        asked: dict[str, list[bytes]] = {}
        for digest, chunk in self._chunks.items():
            for member in chunk.next(unfit):
                asked.setdefault(member, []).append(digest)
        return asked

    def note(self, member: str, digests: Iterable[bytes], began_s: float) -> None:
        """Record that the chunks, which were sent at ``sent_s``, are durable on a member."""
        for digest in digests:
            self._chunks[digest].note(member, began_s)

    def is_begun(self) -> bool:
        return any(chunk.held for chunk in self._chunks.values())

    def is_enough(self) -> bool:
        return all(chunk.is_enough() for chunk in self._chunks.values())

    def can_be_enough(self, coming: Collection[str]) -> bool:
        """Return True if every chunk reaches its quorum once the transfers to the ``in_flight`` members succeed."""
        return all(
            len(chunk.counted & (chunk.held.keys() | set(coming).intersection(chunk.asked))) >= chunk.need
            for chunk in self._chunks.values()
        )

    def fits(self, full: Collection[str]) -> bool:
        """Return True if the members that are not ``full`` can form a quorum for every chunk."""
        return all(len(chunk.counted.difference(full)) >= chunk.need for chunk in self._chunks.values())

    def since(self) -> float:
        """Return the earliest send time among the replicas that form the chunks' quorums. Requires ``is_reached``."""
        return min(chunk.since() for chunk in self._chunks.values())

    def held_by(self, digest: bytes, since_s: float) -> list[str]:
        """Return the members that have stored a chunk that was sent to them at ``since_s`` or later."""
        return sorted(member for member, began_s in self._chunks[digest].held.items() if began_s >= since_s)

    def short(self) -> list[bytes]:
        return [digest for digest, chunk in self._chunks.items() if chunk.copies_now < chunk.copies]

    def describe(self) -> str:
        chunk = min(self._chunks.values(), key=lambda chunk: chunk.copies_now - chunk.need)
        return f"a chunk is stored durably on {plural(chunk.copies_now, 'member')}, but {chunk.need} are required"


def _on_all(table: Placement, members: Configuration, me: str, digest: bytes, goal: Goal) -> _Chunk:
    voters = members.voters  # replicas on learners do not count
    need = len(voters) if goal == "holders" else len(voters) // 2 + 1
    return _Chunk([member.id for member in members.members], (), voters, frozenset((me,)), need, len(voters))


def _on_holders(table: Placement, members: Configuration, me: str, digest: bytes, goal: Goal) -> _Chunk:
    holders = [one for one in table.slots[digest[0]] if one in members.ids]
    others = sorted(members.voters.difference(holders, table.leaving))
    turn = digest[1] % len(others) if others else 0  # rotate to spread the load over the substitutes
    need = {"enough": table.copies_min, "copies": table.copies, "holders": max(len(holders), table.copies_min)}[goal]
    return _Chunk(
        holders, [] if goal == "holders" else others[turn:] + others[:turn], members.ids.difference(table.leaving),
        frozenset(holders) if goal == "holders" else frozenset(), need, table.copies,
    )  # fmt: skip
