"""The roster: the members that may connect to the peer port, and the data directory that each must have. Sans-IO.

A name does not identify a member: after a disk replacement it has the same name and address, but has lost its votes and
acknowledged entries. Every handshake therefore carries the UUID of the data directory. The configuration binds names to
UUIDs, and any other UUID is rejected. An unbound name (in a new cluster, or just added) is bound to the first directory
that connects under it. A disconnected learner's name can pass to an empty directory and back again, because the learner
may merely have started before its disk was mounted.

An empty node cannot know whether it had data before. It votes only if its log has a configuration, or if it is a
*founder*: it has seen all members of its bootstrap configuration empty. See docs/design/membership.md.
"""

from collections.abc import Callable

import msgspec

from raftfs.server.consensus.log.hard_state import Write, write_now
from raftfs.server.consensus.log.membership import Configuration, MemberRecord
from raftfs.server.consensus.recovery.positions import KnownLogPositions


class Roster:
    """The members known to this node, and the UUIDs seen under their names.

    ``configuration`` is the newest one in the log, at ``index`` (0 for the bootstrap configuration). ``uuid``
    identifies this node's data directory; tests leave it empty to disable UUID checks. ``is_fresh()`` returns whether
    this node has no data. ``save_founder`` durably stores ``is_founder``. ``has_replicas(name)`` returns whether the
    cluster relies on data that a learner stores. ``positions`` holds the members' known log positions.
    ``may_become_founder`` is False if the cluster is known to have formed.
    """

    def __init__(
        self,
        *,
        me: str,
        uuid: str,
        configuration: Configuration,
        index: int = 0,
        is_fresh: Callable[[], bool] = lambda: False,
        is_founder: bool = False,
        save_founder: Callable[[], None] = lambda: None,
        has_replicas: Callable[[str], bool] = lambda name: False,
        positions: KnownLogPositions | None = None,
        may_become_founder: bool = True,
    ) -> None:
        self.me, self.uuid, self.is_fresh = me, uuid, is_fresh
        self.is_founder, self._save_founder, self._has_replicas = is_founder, save_founder, has_replicas
        self._may_become_founder = may_become_founder
        self.positions = positions or KnownLogPositions(uuid or me)
        self.on_change: Callable[[], None] = lambda: None
        self.has_leader_contact: Callable[[], bool] = lambda: False
        self.configuration, self.index = configuration, index
        self._peer_configuration: tuple[int, Configuration] = (0, configuration)
        """(index, configuration) from another member's handshake; used while its index exceeds ``index``"""
        self._newer_member: tuple[int, str] = (0, "")
        """(configuration index, name) of an unknown member whose newer configuration lists this node"""
        self._commit_index = 0  # the highest seen
        self._pending_removals: dict[str, MemberRecord] = {}
        """members that an uncommitted entry removes or unbinds from their data directory"""
        self._admitted_uuids: dict[str, str] = {me: uuid}  # by member name
        self._seen_empty: set[str] = set()  # members that were once seen without data
        self._candidate_uuids: dict[str, str] = {}  # learner → UUID of another directory that may take over its name
        self._removal_reporters: set[str] = set()  # members whose last handshake said that this node was removed

    def __repr__(self) -> str:
        return f"<Roster of {self.me}: {', '.join(sorted(self.other_members))}; configuration of entry {self.index}>"

    @property
    def checks_uuids(self) -> bool:
        return bool(self.uuid)

    @property
    def other_members(self) -> dict[str, MemberRecord]:
        """The other members to connect to, by name. Includes those in a newer configuration that a peer reported, but
        only for their addresses: this node's log alone determines majorities."""
        records = {member.id: member for member in self.configuration.members} | self._pending_removals
        if self._peer_configuration[0] > self.index:
            records |= {member.id: member for member in self._peer_configuration[1].members}
        records.pop(self.me, None)
        return records

    def set_configuration(self, index: int, configuration: Configuration) -> None:
        """Adopt the newest configuration in this node's log. A member that it removes or unbinds stays admitted until
        the entry is committed: until then, that member may become the leader whose log replaces the entry."""
        truncated = index < self.index  # entries were removed, so no member leaves and no binding ends
        for member in (*self.configuration.members, *self._pending_removals.values()):
            record = configuration.get(member.id)
            if not truncated and (record is None or (member.uuid and not record.uuid)):
                self._pending_removals.setdefault(member.id, member)
            else:
                self._pending_removals.pop(member.id, None)
        self._pending_removals.pop(self.me, None)
        for name in [name for name in self._admitted_uuids if name != self.me]:
            before, record = self.configuration.get(name), configuration.get(name)
            released = not truncated and before is not None and before.uuid and record is not None and not record.uuid
            if record is None or released or record.uuid not in ("", self._admitted_uuids[name]):
                del self._admitted_uuids[name]
        self._candidate_uuids.clear()  # they will connect again
        self.index, self.configuration = index, configuration
        self.on_change()

    @property
    def has_uncommitted_changes(self) -> bool:
        """Whether a removal or a peer-reported configuration still awaits its commit; see ``record_commit_index``."""
        return bool(self._pending_removals) or self._peer_configuration[0] > self.index

    def record_commit_index(self, commit_index: int) -> None:
        """Forget members whose removal is now committed, and a peer-reported configuration at or below
        ``commit_index``: either this log has that configuration too, or no log ever will."""
        self._commit_index = max(self._commit_index, commit_index)
        if self.index < self._peer_configuration[0] <= self._commit_index:
            self._peer_configuration = (0, self.configuration)
            self.on_change()
        if self._pending_removals and commit_index >= self.index:
            for name in self._pending_removals:
                self._admitted_uuids.pop(name, None)
            self._pending_removals.clear()
            self.on_change()

    def record_peer_configuration(self, index: int, configuration: Configuration) -> None:
        """Record the newest configuration in another member's log, if it is newer than all that are known here."""
        if index > max(self.index, self._peer_configuration[0], self._commit_index):
            self._peer_configuration = index, configuration
            self.on_change()

    def detect_outdated_configuration(self, name: str, index: int, own_uuid: str) -> bool:
        """Record a rejected handshake from ``name``, whose configuration at ``index`` binds this node's name to
        ``own_uuid``. Return True if this shows that the local configuration is outdated."""
        if (
            not self.checks_uuids
            or own_uuid != self.uuid
            or index <= max(self.index, self._peer_configuration[0], self._commit_index)
        ):
            return False
        self._newer_member = index, name
        return True

    @property
    def outdated_reason(self) -> str | None:
        """A message with the remedy if unknown members have a newer configuration than this node; otherwise None."""
        index, name = self._newer_member
        if index <= max(self.index, self._peer_configuration[0], self._commit_index):
            return None
        return (
            f"{self.me} was offline while the membership changed, and does not recognize {name} with its current data "
            f"directory. If {self.me} does not catch up by itself, list the current members (raftfs cluster status, "
            f"on {name}) in its configuration file, and restart it"
        )

    def has_removed(self, name: str, uuid: str, index: int) -> bool:
        """Return True if the configuration is newer than the one at ``index``, and lacks that member's directory."""
        record = self.other_members.get(name)
        is_listed = record is not None and uuid in (record.uuid, record.former_uuid)
        return self.index > index and not is_listed

    def record_removal_report(self, name: str, is_removed: bool) -> None:
        """Record what the member ``name`` said about this node in a handshake; see ``has_removed``."""
        own = self.configuration.get(self.me)
        was_member = self.index > 0 and own is not None and own.uuid == self.uuid  # otherwise it waits to be added
        if is_removed and was_member:
            self._removal_reporters.add(name)
        else:
            self._removal_reporters.discard(name)

    @property
    def is_removed(self) -> bool:
        """Whether this node was removed or replaced. It is only reported, and never affects votes or data."""
        if not self._removal_reporters or self.has_leader_contact():
            return False
        return not self._removal_reporters.isdisjoint(self.other_members)

    def admit(self, name: str, uuid: str, fresh: bool) -> str | None:
        """Check a handshake from ``name`` with the data directory ``uuid``, which is ``fresh`` if it has no data.
        Return the reason for rejecting it, or None if it is admitted."""
        record = self.other_members.get(name)
        if record is None:
            return f"{name!r} is not a member of this cluster; to add it, run on a member: raftfs cluster add {name}"
        if not self.checks_uuids:
            return None
        known = record.uuid or self._admitted_uuids.get(name)
        if known is not None and known != uuid:
            if uuid and record.uuid and not record.voter and (fresh or uuid == record.former_uuid):
                self._candidate_uuids[name] = uuid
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
        self._admitted_uuids[name] = uuid
        self._candidate_uuids.pop(name, None)
        if fresh:
            self._seen_empty.add(name)
        return None

    @property
    def may_vote(self) -> bool:
        """Whether this node may vote: its log has a configuration, or it has seen all bootstrap members empty."""
        return not self.checks_uuids or self.index > 0 or self.is_founder

    @property
    def all_voters_have_uuids(self) -> bool:
        """Whether every voter's name is bound to a UUID. No command is proposed until then, because a voter could
        acknowledge a write, lose its disk and return unnoticed."""
        return not self.checks_uuids or all(m.uuid or not m.voter for m in self.configuration.members)

    def become_founder_if_all_empty(self, schedule_write: Callable[[str, Write], None] = write_now) -> None:
        """Durably let this node vote if it and all other bootstrap members were seen empty."""
        if not self.may_vote and self._may_become_founder and self.is_fresh() and not self.awaited_bootstrap_members:
            schedule_write("founder", self._save_founder)
            self.is_founder = True

    @property
    def is_barred_from_founding(self) -> bool:
        """Whether all bootstrap members were seen empty, although the cluster is known to have formed."""
        return not self.may_vote and not self._may_become_founder and not self.awaited_bootstrap_members

    @property
    def awaited_bootstrap_members(self) -> list[str]:
        """The members of the bootstrap configuration that have not yet connected with an empty data directory."""
        return sorted(self.configuration.ids - self._seen_empty - {self.me})

    def configuration_with_uuids(self, is_connected: Callable[[str], bool] = lambda name: True) -> Configuration:
        """Return the configuration with unbound names bound to the UUIDs seen under them. If a learner's directory is
        disconnected and holds no needed replicas, rebind its name to a new empty directory or to its former one."""
        found = self.configuration
        for member in found.members:
            uuid: str | None = None
            if not member.uuid and member.id not in self._pending_removals:
                uuid = self._admitted_uuids.get(member.id)
            elif member.uuid and not member.voter and not is_connected(member.id):
                uuid = self._candidate_uuids.get(member.id)
                uuid = None if uuid and self._has_replicas(member.id) else uuid
            if uuid:
                found = found.with_member(msgspec.structs.replace(member, uuid=uuid, former_uuid=member.uuid))
        return found
