"""The configuration (the list of cluster members), its encoding in the log, and the rules for changing it.

The newest configuration entry in a node's log is in effect, committed or not (Raft dissertation, section 4.1), so a
follower that truncates the entry reverts to the previous one. At most one voter is added or removed at a time. Old and
new majorities then always overlap, so no joint consensus is needed. Learners receive the log but do not vote or count.
"""

from collections.abc import Iterable
from typing import Final

import msgspec

from raftfs.common.net.decoding import UNDECODABLE
from raftfs.limits import MEMBERS_MAX

CONFIGURATION_TYPE: Final = 0x11
"""First byte of a configuration entry. PySyncObj does not know this type and ignores it."""


class MemberRecord(msgspec.Struct, frozen=True, array_like=True):
    """One member. ``peer`` is the ``host:port`` of its peer port, and ``url`` that of its client API. ``uuid``
    identifies its data directory and is empty until that directory has connected. ``voter`` is False for a learner.
    ``former_uuid`` identifies the directory that a learner had before an empty one replaced it."""

    id: str
    peer: str
    url: str
    uuid: str = ""
    voter: bool = True
    former_uuid: str = ""


class Configuration(msgspec.Struct, frozen=True, array_like=True):
    """All cluster members, in the order in which they were added."""

    members: tuple[MemberRecord, ...]

    @classmethod
    def from_ids(cls, ids: Iterable[str]) -> Configuration:
        """Return a configuration of voters without addresses, for callers that need only ids."""
        return cls(tuple(MemberRecord(id_, "", "") for id_ in sorted(ids)))

    @property
    def ids(self) -> frozenset[str]:
        return frozenset(member.id for member in self.members)

    @property
    def voters(self) -> frozenset[str]:
        return frozenset(member.id for member in self.members if member.voter)

    def get(self, name: str) -> MemberRecord | None:
        return next((member for member in self.members if member.id == name), None)

    def with_member(self, record: MemberRecord) -> Configuration:
        """Return a copy in which ``record`` replaces the member with the same id, or is added at the end."""
        if record.id not in self.ids:
            return Configuration((*self.members, record))
        return Configuration(tuple(record if member.id == record.id else member for member in self.members))

    def without_member(self, name: str) -> Configuration:
        return Configuration(tuple(member for member in self.members if member.id != name))


_decoder = msgspec.msgpack.Decoder(Configuration)


def encode_configuration(configuration: Configuration) -> bytes:
    return bytes([CONFIGURATION_TYPE]) + msgspec.msgpack.encode(configuration)


def decode_configuration(data: bytes) -> Configuration:
    """Decode a configuration entry. Raises ValueError if ``data`` is not a configuration that a leader may propose."""
    if data[:1] != bytes([CONFIGURATION_TYPE]):
        raise ValueError(f"an entry of type {data[:1]!r} is not a membership configuration")
    try:
        found = _decoder.decode(data[1:])
        _check_configuration(found)
    except (ValueError, *UNDECODABLE) as error:
        raise ValueError(f"invalid membership configuration: {error}") from None
    return found


def _check_configuration(configuration: Configuration) -> None:
    if len(configuration.ids) != len(configuration.members):
        raise ValueError("two members have the same id")
    if len(configuration.members) > MEMBERS_MAX:
        raise ValueError(f"a cluster can have at most {MEMBERS_MAX} members")
    if not configuration.voters:
        raise ValueError("a cluster needs a voting member")


def check_configuration_transition(old: Configuration, new: Configuration) -> None:
    """Raise ValueError if changing the cluster's configuration from ``old`` to ``new`` in one step is not allowed."""
    _check_configuration(new)
    changed = old.voters ^ new.voters
    if len(changed) > 1:
        raise ValueError(
            f"only one voter can be added or removed at a time, but this change affects {', '.join(sorted(changed))}"
        )
    for name in old.voters & new.voters:
        before, after = old.get(name), new.get(name)
        assert before is not None
        assert after is not None
        if before.uuid and before.uuid != after.uuid:
            # Another data directory would not know the votes and acknowledgements that this member has given.
            raise ValueError(f"{name} is a voter, so its data directory cannot be changed")
