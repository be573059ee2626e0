"""The write quorum of new chunks: which members receive a chunk, and when enough of them have it. No I/O, no clock.

Without a placement table, every member gets every chunk, and a majority of the voters, including the leader, must have
it before the log references it. With a table, a chunk goes to its replica owners. If an owner is offline, full or
silent, the chunk goes to a *substitute*: another voter that is not draining, and the witness only as the last
choice. Any ``copies_min`` members then form a quorum, and ``copies`` replicas are the target.
"""

from collections.abc import Collection, Iterable, Sequence
from typing import Literal, TypeAlias

import msgspec

from raftfs.common.wording import plural
from raftfs.server.consensus import Configuration
from raftfs.server.state.commands import Placement

QuorumGoal: TypeAlias = Literal["enough", "copies", "holders"]
"""The members that must have a chunk: ``enough`` for the log to reference it, ``copies`` (the replication factor), or
``holders`` (all replica owners)."""


class _ChunkQuorum(msgspec.Struct):
    holders: Sequence[str]
    substitutes: Sequence[str]  # in order of preference
    counted: frozenset[str]  # members whose replicas count towards the quorum
    mandatory: frozenset[str]  # members that every quorum must include
    size: int
    copies: int  # target number of replicas
    tried: list[str] = msgspec.field(default_factory=list)
    sent_at_s: dict[str, float] = msgspec.field(default_factory=dict)  # member → start time of its successful put

    @property
    def replica_count(self) -> int:
        return len(self.sent_at_s.keys() & self.counted)

    def choose_targets(self, unhealthy: Collection[str]) -> list[str]:
        """Return the additional members to send the chunk to now, and record them as tried."""
        expected = sum(
            member in self.counted and (member in self.sent_at_s or member not in unhealthy) for member in self.tried
        )
        targets = [member for member in self.holders if member not in self.tried and member not in unhealthy]
        expected += len(self.counted.intersection(targets))
        others = [member for member in self.substitutes if member not in self.tried and member not in unhealthy]
        targets += others[: max(0, self.copies - expected)]
        if expected + len(others) < self.size:  # too few healthy members, so try the unhealthy ones too
            targets += [
                one for one in (*self.holders, *self.substitutes) if one not in self.tried and one not in targets
            ]
        self.tried += targets
        return targets

    def record_stored(self, member: str, sent_s: float) -> None:
        self.sent_at_s[member] = sent_s
        if member not in self.tried:
            self.tried.append(member)

    def is_reached(self) -> bool:
        return self.replica_count >= self.size and self.mandatory <= self.sent_at_s.keys()

    def oldest_send_time_s(self) -> float:
        """Return the send time of the oldest replica in a quorum made of the most recently sent replicas."""
        others = sorted(
            (self.sent_at_s[one] for one in self.sent_at_s.keys() & self.counted - self.mandatory), reverse=True
        )
        return min([*(self.sent_at_s[one] for one in self.mandatory), *others[: self.size - len(self.mandatory)]])


class WriteQuorum:
    """Tracks the replicas of a set of new chunks. ``me`` is the id of the leader."""

    def __init__(
        self, table: Placement, members: Configuration, me: str, digests: Iterable[bytes], goal: QuorumGoal = "enough"
    ) -> None:
        self.is_sharded = bool(table.slots)
        self.needs_all = goal == "holders"
        self.allows_substitutes = self.is_sharded and not self.needs_all
        build = _sharded_quorum if table.slots else _full_replication_quorum
        self._chunks = {digest: build(table, members, me, digest, goal) for digest in digests}

    def choose_targets(self, unhealthy: Collection[str]) -> dict[str, list[bytes]]:
        """Return the members to send chunks to now, each with its digests. Avoid ``unhealthy`` members if possible."""
        targets: dict[str, list[bytes]] = {}
        for digest, chunk in self._chunks.items():
            for member in chunk.choose_targets(unhealthy):
                targets.setdefault(member, []).append(digest)
        return targets

    def record_stored(self, member: str, digests: Iterable[bytes], sent_s: float) -> None:
        """Record that the chunks, which were sent at ``sent_s``, are durable on a member."""
        for digest in digests:
            self._chunks[digest].record_stored(member, sent_s)

    def has_any_replica(self) -> bool:
        return any(chunk.sent_at_s for chunk in self._chunks.values())

    def is_reached(self) -> bool:
        return all(chunk.is_reached() for chunk in self._chunks.values())

    def is_reachable_with_in_flight(self, in_flight: Collection[str]) -> bool:
        """Return True if every chunk reaches its quorum once the transfers to the ``in_flight`` members succeed."""
        return all(
            len(chunk.counted & (chunk.sent_at_s.keys() | set(in_flight).intersection(chunk.tried))) >= chunk.size
            for chunk in self._chunks.values()
        )

    def is_reachable_without(self, full: Collection[str]) -> bool:
        return all(len(chunk.counted.difference(full)) >= chunk.size for chunk in self._chunks.values())

    def oldest_send_time_s(self) -> float:
        """Return the send time of the oldest replica that any chunk's quorum needs. Its grace period against garbage
        collection ends first. Requires ``is_reached``."""
        return min(chunk.oldest_send_time_s() for chunk in self._chunks.values())

    def members_with_replica(self, digest: bytes, since_s: float) -> list[str]:
        """Return the members that have stored a chunk that was sent to them at ``since_s`` or later."""
        return sorted(member for member, sent_s in self._chunks[digest].sent_at_s.items() if sent_s >= since_s)

    def under_replicated_digests(self) -> list[bytes]:
        return [digest for digest, chunk in self._chunks.items() if chunk.replica_count < chunk.copies]

    def describe_shortfall(self) -> str:
        chunk = min(self._chunks.values(), key=lambda chunk: chunk.replica_count - chunk.size)
        return f"a chunk is stored durably on {plural(chunk.replica_count, 'member')}, but {chunk.size} are required"


def _full_replication_quorum(
    table: Placement, members: Configuration, me: str, digest: bytes, goal: QuorumGoal
) -> _ChunkQuorum:
    voters = members.voters  # replicas on learners do not count
    size = len(voters) if goal == "holders" else len(voters) // 2 + 1
    return _ChunkQuorum([member.id for member in members.members], (), voters, frozenset((me,)), size, len(voters))


def _sharded_quorum(table: Placement, members: Configuration, me: str, digest: bytes, goal: QuorumGoal) -> _ChunkQuorum:
    owners = [one for one in table.slots[digest[0]] if one in members.ids]
    others = sorted(members.voters.difference(owners, table.draining))
    shift = digest[1] % len(others) if others else 0  # rotate to spread the load over the substitutes
    substitutes = [] if goal == "holders" else others[shift:] + others[:shift]
    if table.witness:
        substitutes.sort(key=lambda member: member == table.witness)
    size = {"enough": table.write_quorum, "copies": table.replicas, "holders": max(len(owners), table.write_quorum)}[
        goal
    ]
    return _ChunkQuorum(
        owners,
        substitutes,
        members.ids.difference(table.draining),
        frozenset(owners) if goal == "holders" else frozenset(),
        size,
        table.replicas,
    )
