"""The roster: the members that may connect to the peer port, and the data directory that each must have. Sans-IO.

A name does not identify a member: after a disk replacement it has the same name and address, but has lost its votes and
acknowledged entries. Every handshake therefore carries the UUID of the data directory. The configuration binds names to
UUIDs, and any other UUID is rejected. An unbound name (in a new cluster, or just added) is bound to the first directory
that connects under it. A disconnected learner's name can pass to an empty directory and back again, because the learner
may merely have started before its disk was mounted.

An empty node cannot know whether it had data before. It votes only if its log has a configuration, or if it is a
*founder*: it has heard from all members of its bootstrap configuration, and all were empty. See
docs/design/membership.md.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from raftfs.server.consensus.log.membership import Configuration, MemberRecord
from raftfs.server.consensus.recovery.positions import KnownPositions


class Roster:
    """The members known to this node, and the UUIDs seen under their names.

    ``configuration`` is the newest one in the log, at ``index`` (0 for the bootstrap configuration). ``uuid``
    identifies this node's data directory; tests leave it empty to disable UUID checks. ``is_fresh()`` returns whether
    this node has no data. ``save_founder`` durably stores ``is_founder``. ``has_replicas(name)`` returns whether the
    cluster relies on data that a learner stores. ``positions`` holds the members' known log positions.
    """

    def __init__(
        self, *, me: str, uuid: str, configuration: Configuration, index: int = 0,
        fresh: Callable[[], bool] = lambda: False, is_founder: bool = False,
        keep_founder: Callable[[], None] = lambda: None, has_copies: Callable[[str], bool] = lambda name: False,
        positions: KnownPositions | None = None,
    ) -> None:  # fmt: skip
        self.me, self.uuid, self.fresh = me, uuid, fresh
        self.is_founder, self._keep_founder, self._has_copies = is_founder, keep_founder, has_copies
        self.positions = positions or KnownPositions(uuid or me)
        self.on_change: Callable[[], None] = lambda: None
        self.hears_leader: Callable[[], bool] = lambda: False
        self.configuration, self.index = configuration, index
        self._learned: tuple[int, Configuration] = (0, configuration)
        """(index, configuration) from another member's handshake; used while its index exceeds ``index``"""
        self._ahead: tuple[int, str] = (0, "")
        """(configuration index, name) of an unknown member whose newer configuration lists this node"""
        self._committed = 0  # the highest seen
        self._leaving: dict[str, MemberRecord] = {}
        """members that an uncommitted entry removes or unbinds from their data directory"""
        self._seen: dict[str, str] = {me: uuid}  # by member name
        self._without_data: set[str] = set()  # members that were once seen without data
        self._newcomers: dict[str, str] = {}  # learner → UUID of another directory that may take over its name

    def __repr__(self) -> str:
        return f"<Roster of {self.me}: {', '.join(sorted(self.other_members))}; configuration of entry {self.index}>"

    @property
    def checks(self) -> bool:
        return bool(self.uuid)

    @property
    def other_members(self) -> dict[str, MemberRecord]:
        """The other members to connect to, by name. Includes those in a newer configuration that a peer reported, but
        only for their addresses: this node's log alone determines majorities."""
        records = {member.id: member for member in self.configuration.members} | self._leaving
        if self._learned[0] > self.index:
            records |= {member.id: member for member in self._learned[1].members}
        records.pop(self.me, None)
        return records

    def follow(self, index: int, configuration: Configuration) -> None:
        """Adopt the newest configuration in this node's log. A member that it removes or unbinds stays admitted until
        the entry is committed: until then, that member may become the leader whose log replaces the entry."""
        back = index < self.index  # entries were removed, so no member leaves and no binding ends
        for member in (*self.configuration.members, *self._leaving.values()):
            record = configuration.get(member.id)
            if not back and (record is None or (member.uuid and not record.uuid)):
                self._leaving.setdefault(member.id, member)
            else:
                self._leaving.pop(member.id, None)
        self._leaving.pop(self.me, None)
        for name in [name for name in self._seen if name != self.me]:
            before, record = self.configuration.get(name), configuration.get(name)
            released = not back and before is not None and before.uuid and record is not None and not record.uuid
            if record is None or released or record.uuid not in ("", self._seen[name]):
                del self._seen[name]
        self._newcomers.clear()  # they will connect again
        self.index, self.configuration = index, configuration
        self.on_change()

    @property
    def has_uncommitted(self) -> bool:
        """Whether ``record_commit_index`` has work to do once more entries are committed."""
        return bool(self._leaving) or self._learned[0] > self.index

    def note_committed(self, commit_index: int) -> None:
        """Forget members whose removal is now committed, and a peer-reported configuration at or below
        ``commit_index``: either this log has that configuration too, or no log ever will."""
        self._committed = max(self._committed, commit_index)
        if self.index < self._learned[0] <= self._committed:
            self._learned = (0, self.configuration)
            self.on_change()
        if self._leaving and commit_index >= self.index:
            for name in self._leaving:
                self._seen.pop(name, None)
            self._leaving.clear()
            self.on_change()

    def learn(self, index: int, configuration: Configuration) -> None:
        """Record the newest configuration in another member's log, if it is newer than all that are known here."""
        if index > max(self.index, self._learned[0], self._committed):
            self._learned = index, configuration
            self.on_change()

    def note_newer_member(self, name: str, index: int, own_uuid: str) -> bool:
        """Record a rejected handshake from ``name``, whose configuration at ``index`` binds this node's name to
        ``own_uuid``. Return True if this shows that the local configuration is outdated."""
        if not self.checks or own_uuid != self.uuid or index <= max(self.index, self._learned[0], self._committed):
            return False
        self._ahead = index, name
        return True

    @property
    def outdated(self) -> str | None:
        """The problem and its remedy, if members that are unknown to this node have a newer configuration."""
        index, name = self._ahead
        if index <= max(self.index, self._learned[0], self._committed):
            return None
        return (
            f"{self.me} was offline while the membership changed, and does not recognize {name} with its current data "
            f"directory. If {self.me} does not catch up by itself, list the current members (raftfs cluster status, "
            f"on {name}) in its configuration file, and restart it"
        )

    def admit(self, name: str, uuid: str, fresh: bool) -> str | None:
        """Check a handshake from ``name`` with the data directory ``uuid``, which is ``fresh`` if it has no data.
        Return the reason for rejecting it, or None if it is admitted."""
        record = self.other_members.get(name)
        if record is None:
            return f"{name!r} is not a member of this cluster; to add it, run on a member: raftfs cluster add {name}"
        if not self.checks:
            return None
        known = record.uuid or self._seen.get(name)
        if known is not None and known != uuid:
            if uuid and record.uuid and not record.voter and (fresh or uuid == record.former_uuid):
                self._newcomers[name] = uuid
            return (
                f"{name!r} has a different data directory (uuid {uuid or 'none'}) from the one registered for that "
                f"member ({known}); restore the original directory or, if it is lost, run: raftfs cluster replace "
                f"{name}"
            )
        if known is None and not record.voter and not fresh:
            return (
                f"{name!r} is joining as a new member but has data from an earlier membership; start it with an empty "
                "data directory"
            )
        self._seen[name] = uuid
        self._newcomers.pop(name, None)
        if fresh:
            self._without_data.add(name)
        return None

    @property
    def may_vote(self) -> bool:
        """Whether this node may vote: its log has a configuration, or it is a founder."""
        return not self.checks or self.index > 0 or self.is_founder

    @property
    def binds_all_voters(self) -> bool:
        """Whether every voter's name is bound to a UUID. No command is proposed until then, because a voter could
        acknowledge a write, lose its disk and return unnoticed."""
        return not self.checks or all(m.uuid or not m.voter for m in self.configuration.members)

    def become_founder(self) -> None:
        """Become a founder if all bootstrap members, this one included, were seen empty. May raise OSError."""
        if not self.may_vote and self.fresh() and not self.awaited:
            self._keep_founder()
            self.is_founder = True

    @property
    def awaited(self) -> list[str]:
        """The members that this node has not yet seen without data."""
        return sorted(self.configuration.ids - self._without_data - {self.me})

    def with_bindings(self, is_here: Callable[[str], bool] = lambda name: True) -> Configuration:
        """Return the configuration with unbound names bound to the UUIDs seen under them. If a learner's directory is
        disconnected and holds no needed replicas, rebind its name to a new empty directory or to its former one."""
        found = self.configuration
        for member in found.members:
            came: str | None = None
            if not member.uuid and member.id not in self._leaving:
                came = self._seen.get(member.id)
            elif member.uuid and not member.voter and not is_here(member.id):
                came = self._newcomers.get(member.id)
                came = None if came and self._has_copies(member.id) else came
            if came:
                found = found.with_member(msgspec.structs.replace(member, uuid=came, former_uuid=member.uuid))
        return found
