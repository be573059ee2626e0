"""The roster: the members that may connect to this node's peer port, and the data directory that each must have.

A name does not identify a member: after its disk was replaced, it has the same name and address, but has lost its votes
and the entries that it acknowledged. So each data directory has a UUID, which every greeting carries. The configuration
binds names to UUIDs, and a greeting with another UUID is refused. An unbound name (at the formation of a cluster, or
just added) is bound to the first directory that is seen under it.

A node without data cannot know if it had some before. It votes only if its log has a configuration, or if it is a
founder: it has heard all members of its bootstrap configuration, and none of them had data either.
docs/design/membership.md has the reasons. Sans-IO.

A disconnected learner's name can pass to an empty directory, and back again: the learner may merely have been started
before its disk was mounted.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from raftfs.server.consensus.log.membership import Configuration, MemberRecord
from raftfs.server.consensus.recovery.positions import KnownPositions


class Roster:
    """The members known to this node, and the UUIDs seen under their names.

    ``configuration``: the newest one in the log, at ``index``, or that of the bootstrap (index 0). ``uuid``: that of
    this node's data directory; empty in tests that need no identities, then no UUID is checked. ``fresh()``: whether
    this node has no data. ``is_founder``: this node took part in the formation of the cluster; ``keep_founder`` stores
    that, durably when it returns. ``has_copies(name)``: whether others count on what a learner has stored.
    ``positions``: the log positions that the members' data directories are known to have reached.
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
        """(index, configuration) from another member's greeting; counts while its index is higher than ``index``"""
        self._ahead: tuple[int, str] = (0, "")
        """(index of its configuration, name) of an unknown member that lists this node in a newer configuration"""
        self._committed = 0  # the highest commit index seen
        self._leaving: dict[str, MemberRecord] = {}
        """members that were removed, or released from their data directory, by an entry that is not committed yet"""
        self._seen: dict[str, str] = {me: uuid}  # name → UUID that was admitted under it
        self._without_data: set[str] = set()  # members that were once seen without data
        self._newcomers: dict[str, str] = {}  # learner → UUID of another directory that its name may be bound to

    def __repr__(self) -> str:
        return f"<Roster of {self.me}: {', '.join(sorted(self.other_members))}; configuration of entry {self.index}>"

    @property
    def checks(self) -> bool:
        """True if UUIDs are checked."""
        return bool(self.uuid)

    @property
    def other_members(self) -> dict[str, MemberRecord]:
        """The other members to connect to, by name. Includes those of a newer configuration that another member has
        shown, but only to find their addresses: majorities are counted by this node's log alone."""
        records = {member.id: member for member in self.configuration.members} | self._leaving
        if self._learned[0] > self.index:
            records |= {member.id: member for member in self._learned[1].members}
        records.pop(self.me, None)
        return records

    def follow(self, index: int, configuration: Configuration) -> None:
        """Adopt the newest configuration in this node's log. A member that it removes, or releases from its data
        directory, stays admitted until it is committed: if it never is, that very member may be the leader whose log
        replaces it."""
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
        """True if ``note_committed`` still has something to do when more entries are committed."""
        return bool(self._leaving) or self._learned[0] > self.index

    def note_committed(self, commit_index: int) -> None:
        """Entries up to ``commit_index`` are committed. Forget members whose removal is among them, and a configuration
        that another member has shown with an index up to there: either this log has it, too, or no log ever will."""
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
        """Note the newest configuration in another member's log, if it is newer than all known here."""
        if index > max(self.index, self._learned[0], self._committed):
            self._learned = index, configuration
            self.on_change()

    def note_newer_member(self, name: str, index: int, own_uuid: str) -> bool:
        """Note a refused greeting from ``name``, whose configuration at ``index`` binds this node's name to
        ``own_uuid``. Return True if that shows that this node's configuration is outdated."""
        if not self.checks or own_uuid != self.uuid or index <= max(self.index, self._learned[0], self._committed):
            return False
        self._ahead = index, name
        return True

    @property
    def outdated(self) -> str | None:
        """The problem and its remedy, if members that this node does not know have a newer configuration."""
        index, name = self._ahead
        if index <= max(self.index, self._learned[0], self._committed):
            return None
        return (
            f"{self.me} was offline while the membership changed, and does not recognize {name} with its current data "
            f"directory. If {self.me} does not catch up by itself, list the current members (raftfs cluster status, "
            f"on {name}) in its configuration file, and restart it"
        )

    def admit(self, name: str, uuid: str, fresh: bool) -> str | None:
        """Check a greeting by ``name`` from the data directory ``uuid``; ``fresh``: that directory has no data. Return
        why it is refused, None if it is admitted."""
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
        """True if this node may vote: its log has a configuration, or it is a founder."""
        return not self.checks or self.index > 0 or self.is_founder

    @property
    def binds_all_voters(self) -> bool:
        """True if the names of all voters are bound to UUIDs. Before that, no command is proposed: a voter could
        acknowledge a write, lose its disk, and come back unnoticed."""
        return not self.checks or all(m.uuid or not m.voter for m in self.configuration.members)

    def become_founder(self) -> None:
        """Become a founder if this node has no data and has heard all members of the bootstrap configuration without
        data. Raises OSError if that cannot be stored."""
        if not self.may_vote and self.fresh() and not self.awaited:
            self._keep_founder()
            self.is_founder = True

    @property
    def awaited(self) -> list[str]:
        """The members that this node has not seen without data yet."""
        return sorted(self.configuration.ids - self._without_data - {self.me})

    def with_bindings(self, is_here: Callable[[str], bool] = lambda name: True) -> Configuration:
        """Return the configuration with unbound names bound to the UUIDs that were seen under them. While a learner's
        directory is not connected, as ``is_here(name)`` says, and nothing counts on it, its name is bound anew to an
        empty one that came, or to the one that it had before."""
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
