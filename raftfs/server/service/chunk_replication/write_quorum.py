"""Which members take a new chunk, when enough of them have it, and which take it in place of others.

Without a table, every member gets every chunk, and a majority of the voters, the leader among them, must have it before
the log refers to it. With a table, a chunk goes to its holders. For a holder that is away, full or silent, a
*substitute* takes it: another voter that does not leave. ``copies_min`` members must have it then, whichever they are,
and ``copies`` members should. Nothing here sends anything, or looks at a clock.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import Literal, TypeAlias

import msgspec

from raftfs.server.consensus import Configuration
from raftfs.server.state import Placement
from raftfs.wording import plural

Goal: TypeAlias = Literal["enough", "copies", "holders"]
"""How many members must have a chunk: ``enough`` for the log to refer to it, as many as the table's ``copies``, or all
``holders``."""


class _Chunk(msgspec.Struct):
    """The copies of one chunk."""

    holders: Sequence[str]
    substitutes: Sequence[str]  # in the order in which they are asked
    counted: frozenset[str]  # members whose copies count
    must: frozenset[str]  # those without which it is never enough
    need: int  # how many of them must have the chunk
    copies: int  # how many should
    asked: list[str] = msgspec.field(default_factory=list)
    held: dict[str, float] = msgspec.field(default_factory=dict)  # member → when its put began

    @property
    def copies_now(self) -> int:
        return len(self.held.keys() & self.counted)

    def next(self, unfit: Collection[str]) -> list[str]:
        """Return the members that are to take the chunk from now on, beside those that were asked already."""
        coming = sum(member in self.counted and (member in self.held or member not in unfit) for member in self.asked)
        now = [member for member in self.holders if member not in self.asked and member not in unfit]
        coming += len(self.counted.intersection(now))
        others = [member for member in self.substitutes if member not in self.asked and member not in unfit]
        now += others[: max(0, self.copies - coming)]
        if coming + len(others) < self.need:  # better a member that was silent a moment ago than none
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
        """Return when the oldest put began among the newest copies that are enough."""
        others = sorted((self.held[one] for one in self.held.keys() & self.counted - self.must), reverse=True)
        return min([*(self.held[one] for one in self.must), *others[: self.need - len(self.must)]])


class Spread:
    """The copies of new chunks, by digest.

    ``table``: says who holds what. ``members``: the configuration, ``me`` the leader in it. ``digests``: the chunks.
    """

    def __init__(
        self, table: Placement, members: Configuration, me: str, digests: Iterable[bytes], goal: Goal = "enough"
    ) -> None:
        self.divided = bool(table.slots)
        """Whether members get different chunks."""
        self.choosy = self.divided and goal != "holders"
        """Whether substitutes can take the chunks, so that it matters which members are fit."""
        place = _on_holders if table.slots else _on_all
        self._chunks = {digest: place(table, members, me, digest, goal) for digest in digests}

    def next(self, unfit: Collection[str]) -> dict[str, list[bytes]]:
        """Return the members that are to take chunks from now on, each with the digests of its chunks. ``unfit``: those
        that are away, full or silent."""
        asked: dict[str, list[bytes]] = {}
        for digest, chunk in self._chunks.items():
            for member in chunk.next(unfit):
                asked.setdefault(member, []).append(digest)
        return asked

    def note(self, member: str, digests: Iterable[bytes], began_s: float) -> None:
        """Note that the chunks are durable on a member. ``began_s``: when they were sent to it."""
        for digest in digests:
            self._chunks[digest].note(member, began_s)

    def is_begun(self) -> bool:
        """Return True if a member has some chunk."""
        return any(chunk.held for chunk in self._chunks.values())

    def is_enough(self) -> bool:
        """Return True if enough members have each chunk."""
        return all(chunk.is_enough() for chunk in self._chunks.values())

    def can_be_enough(self, coming: Collection[str]) -> bool:
        """Return True if the members in ``coming``, which are being sent chunks, can still make it enough."""
        return all(
            len(chunk.counted & (chunk.held.keys() | set(coming).intersection(chunk.asked))) >= chunk.need
            for chunk in self._chunks.values()
        )

    def fits(self, full: Collection[str]) -> bool:
        """Return True if enough members have room, when those in ``full`` have none."""
        return all(len(chunk.counted.difference(full)) >= chunk.need for chunk in self._chunks.values())

    def since(self) -> float:
        """Return the moment after which enough copies of each chunk were put. Requires ``is_enough``."""
        return min(chunk.since() for chunk in self._chunks.values())

    def held_by(self, digest: bytes, since_s: float) -> list[str]:
        """Return the members that have a chunk by now, if it was sent to them at ``since_s`` or later."""
        return sorted(member for member, began_s in self._chunks[digest].held.items() if began_s >= since_s)

    def short(self) -> list[bytes]:
        """Return the chunks of which there are fewer copies than there should be."""
        return [digest for digest, chunk in self._chunks.items() if chunk.copies_now < chunk.copies]

    def describe(self) -> str:
        """Return how many copies the rarest chunk has."""
        chunk = min(self._chunks.values(), key=lambda chunk: chunk.copies_now - chunk.need)
        return f"a chunk is stored durably on {plural(chunk.copies_now, 'member')}, but {chunk.need} are required"


def _on_all(table: Placement, members: Configuration, me: str, digest: bytes, goal: Goal) -> _Chunk:
    voters = members.voters  # copies of learners do not count
    need = len(voters) if goal == "holders" else len(voters) // 2 + 1
    return _Chunk([member.id for member in members.members], (), voters, frozenset((me,)), need, len(voters))


def _on_holders(table: Placement, members: Configuration, me: str, digest: bytes, goal: Goal) -> _Chunk:
    holders = [one for one in table.slots[digest[0]] if one in members.ids]
    others = sorted(members.voters.difference(holders, table.leaving))
    turn = digest[1] % len(others) if others else 0  # so that the substitutes share the work
    need = {"enough": table.copies_min, "copies": table.copies, "holders": max(len(holders), table.copies_min)}[goal]
    return _Chunk(
        holders, [] if goal == "holders" else others[turn:] + others[:turn], members.ids.difference(table.leaving),
        frozenset(holders) if goal == "holders" else frozenset(), need, table.copies,
    )  # fmt: skip
