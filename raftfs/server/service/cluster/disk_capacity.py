"""Cluster-wide handling of full disks: which writes are accepted, and which member should lead.

Every member monitors its own disk, and the leader polls the others. Writes continue while a majority has free space;
full members apply them using their reserve. Without such a majority, the leader accepts only commands that need no
space, because the commands that free space must still fit in the log and be applied by full members.

Small files and names need only the log, so full members may spend half of their reserve on it in two cases: with a
placement table, where disks fill one after another, and while a full minority is needed for the quorum because other
members are unreachable. Large files also need a write quorum of members with free space.

A member whose separate chunk disk is full counts as full only for chunks.

A witness rejects chunks before its disk is full. That affects writes only while it has to stand in for a data node.
"""

import logging
import math
from collections import Counter
from collections.abc import Callable, Set
from typing import Final

from msgspec.structs import replace

from raftfs import limits
from raftfs.common.disk.cached_reads import NotCached, if_cached
from raftfs.common.disk.space import FULL_DISK_ADVICE
from raftfs.errors import Overloaded, RaftfsError, StorageFull, Unavailable
from raftfs.server.service.cluster.status import ClusterView, NodeStatus
from raftfs.server.service.cluster.successors import Handicap, Succession
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.placement import witness
from raftfs.server.state import commands
from raftfs.server.state.command_properties import Space
from raftfs.server.state.commands import Command, Placement
from raftfs.server.state.reads.housekeeping import needs_pruning, read_cluster_settings

log = logging.getLogger(__name__)

SPACE_POLL_DISK_PARTS: Final = 200  # the leader also polls once small files have filled 1/N of the smallest disk
SPACE_SILENCES_MAX: Final = 5  # after this many polls without a response, a member counts as full
SPACE_HAND_OVER_PAUSE_S: Final = 10.0  # after a failed leadership transfer

_COPIES_PER_MEMBER: Final = 2  # an entry's bytes are stored in the log and in the state

_WithoutFileData = commands.Undelete | commands.Remove | commands.MakeDirectory | commands.SetMetadata


def needs_free_space(command: Command) -> bool:
    if isinstance(command, commands.Transaction):
        return any(map(needs_free_space, command.operations))
    if isinstance(command, commands.CompleteMultipart):
        return needs_free_space(command.file)
    if command.properties.space is Space.FOR_INLINE_DATA:
        assert isinstance(command, commands.CommitFile | commands.Append)
        return command.upload is None
    return command.properties.space is Space.FREE


def _is_deletion(command: Command) -> bool:
    if isinstance(command, commands.Transaction):
        return any(map(_is_deletion, command.operations))
    if isinstance(command, commands.DeleteKeys):  # deleting a version frees space
        return any(key.version_id is None for key in command.keys)
    if isinstance(command, commands.Expire):
        return bool(command.files)
    return command.properties.space is Space.RESERVE


def _is_restore(command: Command) -> bool:
    """Return True for a command that restores old versions and stores no new data. After an attack that has filled the
    disks, locked snapshots may prevent freeing any space."""
    operations = command.operations if isinstance(command, commands.Transaction) else [command]
    return any(isinstance(one, commands.Undelete) for one in operations) and all(
        isinstance(one, _WithoutFileData) for one in operations
    )


def _is_needed_to_promote_standby(command: Command) -> bool:
    """Return True for a replication transaction that undoes an unfinished step or stores only directories and metadata.
    A full standby cannot be promoted without such transactions."""
    if not isinstance(command, commands.Transaction) or command.marker is None:
        return False
    return command.marker.marker.is_promoted or all(isinstance(one, _WithoutFileData) for one in command.operations)


def _inline_bytes(command: Command) -> int:
    if isinstance(command, commands.CommitFile | commands.Append):
        return len(command.data or b"")
    if isinstance(command, commands.CompleteMultipart):
        return _inline_bytes(command.file)
    if isinstance(command, commands.PatchFile):
        return sum(len(patch.data) for patch in command.patches)
    return sum(map(_inline_bytes, command.operations)) if isinstance(command, commands.Transaction) else 0


class FullDiskPolicy:
    def __init__(self, context: ServiceContext, cluster: ClusterView, succession: Succession) -> None:
        self._succession = succession
        self._space, self._consensus, self._cluster = context.space, context.consensus, cluster
        self._context = context
        self._workers, self._clock = context.workers, context.clock
        self._reader, self._background = context.reader, context.background
        # Peers whose last status reported a full disk, less than half of the reserve, or a nearly exhausted reserve.
        self._full_peers: set[str] = set()
        self._low_reserve_peers: set[str] = set()
        self._critical_reserve_peers: set[str] = set()
        self._full_log_peers: set[str] = set()  # those of the full peers whose full disk holds the log
        self._peers_needing_snapshot: set[str] = set()  # they cannot acknowledge entries, whatever space they have
        self._is_witness_full = False  # it accepts no more chunks, although it may have space for the log
        # The inline bytes accepted so far, and the totals at which the next poll starts and writes wait for its result.
        self._accepted_bytes = 0
        self._poll_at_bytes = (self._space.total_bytes or math.inf) / SPACE_POLL_DISK_PARTS
        self._pause_at_bytes = self._poll_at_bytes + max(self._poll_at_bytes, self._space.reserve_bytes / 4)
        self.polled_statuses: dict[str, NodeStatus] = {}  # of the members that responded to this leader's last poll
        self._missed_polls = Counter[str]()  # peer → consecutive polls without a response
        self._next_transfer_s = 0.0  # monotonic time before which no leadership transfer is retried

    def __repr__(self) -> str:
        return f"<FullDiskPolicy, full: {sorted(self._full_peers)}>"

    @property
    def has_full_member(self) -> bool:
        return bool(self._full_peers) or self._context.has_full_disk

    @property
    def accepted_inline_bytes(self) -> int:
        """The data of small files that this node has accepted as the leader."""
        return self._accepted_bytes

    def require_space_for(self, command: Command, is_restore: bool = False) -> None:
        """Raise the error of ``disk_full_write_error`` or ``_require_reserve_for_deletion`` if full disks prevent this
        command, or Overloaded if the members' free space must be measured again first."""
        if self.has_full_member:
            needs_space = needs_free_space(command) and not self._may_use_reserve(command, is_restore)
            if needs_space and (error := self.disk_full_write_error(chunks=isinstance(command, commands.UploadBegin))):
                raise error
            if _is_deletion(command):
                self._require_reserve_for_deletion()
        if size := _inline_bytes(command):
            self._account_for_inline_bytes(size)

    def _account_for_inline_bytes(self, size: int) -> None:
        """Poll ahead of the next round, within which small files could exhaust the reserve of a small disk."""
        is_paused = self._accepted_bytes > self._pause_at_bytes
        self._accepted_bytes += 0 if is_paused else size
        if self._accepted_bytes > self._poll_at_bytes:
            self._poll_at_bytes = math.inf
            self._background.spawn(self._poll_peer_disks(), "free space")
        if is_paused:
            detail = "a disk is nearly full, and the leader is waiting for the members to report their free space"
            raise Overloaded(detail, outcome="not_applied", retry_after_s=limits.RETRY_PAUSE_S_MAX)

    def _may_use_reserve(self, command: Command, is_restore: bool) -> bool:
        if _is_needed_to_promote_standby(command):
            return not self._full_voters_blocking_quorum()
        voters = self._consensus.configuration.voters
        with_reserve = voters.difference(self._low_reserve_members(), self._peers_without_log())
        return (is_restore or _is_restore(command)) and len(with_reserve) > len(voters) // 2

    def _require_reserve_for_deletion(self) -> None:
        """Reject a deletion (not applied) if it could use up the reserve. A deletion takes space until its history is
        pruned, and pruning needs the reserve."""
        if not (critical := self._full_voters_blocking_quorum()):
            return
        where = f"the reserved disk space on {', '.join(sorted(critical))} is nearly exhausted"
        try:
            is_pruning = if_cached(self._reader.run_query, needs_pruning, self._consensus.clocks.time_ms())
        except NotCached:  # the pruning job loads these pages, so a retry will know
            is_pruning = True
        if is_pruning:
            detail = f"{where}; deletions resume when old history has been pruned"
            raise Overloaded(detail, outcome="not_applied", retry_after_s=limits.SPACE_POLL_S)
        if self._reader.run_query(read_cluster_settings)["history_age_s"]:
            raise StorageFull(
                f"{where}, so files can be deleted only with the setting history_age_s=0, which permanently deletes "
                f"all history. There may be a better way. {FULL_DISK_ADVICE}",
                outcome="not_applied",
            )

    def _full_voters_blocking_quorum(self) -> Set[str]:
        """Return the voters whose reserve is nearly exhausted if a majority needs them; otherwise an empty set."""
        me, voters = self._cluster.node_id, self._consensus.configuration.voters
        peers = self._critical_reserve_peers
        critical = (peers | {me} if self._space.is_reserve_critical else peers) & voters
        return set() if len(voters - critical - self._peers_without_log()) > len(voters) // 2 else critical

    def unreachable_peers(self) -> set[str]:
        return {name for name, times in self._missed_polls.items() if times >= SPACE_SILENCES_MAX}

    def peers_that_missed_last_poll(self) -> Set[str]:
        return self._missed_polls.keys()

    def _peers_without_log(self) -> set[str]:
        """Return the peers that cannot store new log entries for a reason other than a full disk."""
        return self.unreachable_peers() | self._peers_needing_snapshot

    def disk_full_write_error(self, *, chunks: bool = True) -> RaftfsError | None:
        """Return the error (not applied) with which this leader rejects a write now, or None. ``chunks``: the write
        stores chunks as well as a log entry. The error is StorageFull if too few members have free space, and
        Unavailable if only the leader's disk is full, because another member will take over soon."""
        if chunks and self._is_witness_full and (error := self.witness_full_error()):
            return error
        me, voters = self._cluster.node_id, self._consensus.configuration.voters
        full = self._full_members() & voters
        if not full:
            return None
        unreachable, table, majority = self.unreachable_peers(), self._reader.placement(), len(voters) // 2 + 1
        full_logs = self._full_log_members()
        may_use_reserve = bool(table.slots) or len(voters - full_logs) >= majority
        without_space = self._low_reserve_members() if may_use_reserve else full_logs
        for_log = voters.difference(without_space, self._peers_without_log())
        for_chunks = voters.difference(full, unreachable, table.draining)
        if table.witness:  # the replacement of a data node accepts chunks before it votes
            for_chunks |= witness.data_nodes(table, self._consensus.configuration) - self._full_members() - unreachable
        if len(for_log) < majority or (chunks and len(for_chunks) < (table.write_quorum or majority)):
            own_space = self._space if self._space.full else self._context.chunk_space
            where = own_space.describe() if full == {me} else f"the disks of {', '.join(sorted(full))} are full"
            where = where.removesuffix(f". {FULL_DISK_ADVICE}")
            note = f", and {', '.join(sorted(unreachable - full))} cannot be reached" if unreachable - full else ""
            if behind := self._peers_needing_snapshot - unreachable - full:
                note += f", and {', '.join(sorted(behind))} cannot catch up without a state snapshot"
            return StorageFull(f"{where}{note}. {FULL_DISK_ADVICE}", outcome="not_applied")
        if me not in full_logs or me not in self._members_too_full_to_lead(table):
            return None
        detail = f"the disk of the leader {me} is full: the leadership is being transferred to a member with free space"
        return Unavailable(detail, outcome="not_applied", retry_after_s=limits.FAILOVER_S)

    def witness_full_error(self, found_full: Set[str] = frozenset()) -> StorageFull | None:
        """Return an error (not applied) if new chunks need the witness and it has no space for them. ``found_full``:
        the members that have just rejected a chunk, which the last poll may not show."""
        table, unreachable = self._reader.placement(), self.unreachable_peers()
        if not (self._is_witness_full or table.witness in found_full):
            return None
        unavailable = unreachable | self._full_members() | found_full
        if not (absent := witness.stands_in_for(table, self._consensus.configuration, unavailable)):
            return None
        name = absent[0]
        cause, advice = f"the disk of {name} is full", FULL_DISK_ADVICE
        if name in unreachable:
            cause = f"{name} cannot be reached"
            advice = (
                f"Start {name}, replace it if it is lost (raftfs cluster replace {name}), or enlarge the witness's disk"
            )
        return StorageFull(
            f"the witness {table.witness} has no space left for the second replica of large files, and {cause}. They "
            f"are rejected rather than stored on one machine. {advice}",
            outcome="not_applied",
        )

    def _full_members(self) -> set[str]:
        return self._full_peers | {self._cluster.node_id} if self._context.has_full_disk else self._full_peers

    def _full_log_members(self) -> set[str]:
        peers = self._full_log_peers
        return peers | {self._cluster.node_id} if self._space.full else peers

    def _low_reserve_members(self) -> set[str]:
        peers = self._low_reserve_peers
        return peers | {self._cluster.node_id} if self._space.is_reserve_low else peers

    def _members_too_full_to_lead(self, table: Placement) -> set[str]:
        if table.slots:
            return self._low_reserve_members()
        if self._space.full:  # a successor that lacks only space for chunks still accepts small files
            return self._full_log_members()
        return self._full_members()

    async def run_round(self) -> None:
        """Measure the local disk. On the leader, poll the peers and transfer the leadership if this disk is full."""
        for space in self._context.spaces:
            await self._workers.run(space.measure)
        if not self._consensus.is_leader:
            self._is_witness_full = False  # it may have freed its space by the time this node leads again
            self.polled_statuses = {}
            return
        statuses = await self._poll_peer_disks()
        self._missed_polls = Counter(
            {name: self._missed_polls[name] + 1 for name, status in statuses.items() if status is None}
        )
        too_full = self._members_too_full_to_lead(self._reader.placement())
        if self._cluster.node_id in too_full and self._clock.monotonic() >= self._next_transfer_s:
            await self._transfer_leadership_if_possible(too_full)

    async def _poll_peer_disks(self) -> dict[str, NodeStatus | None]:
        """Query the peers' disk status. A peer that does not respond keeps its last known status."""
        accepted_bytes = self._accepted_bytes
        reported = await self._cluster.query_statuses()
        # These describe the disks that hold the log.
        statuses = {
            name: one and self._project_after_backlog(one.for_disk("metadata")) for name, one in reported.items()
        }
        projected = {name: one for name, one in statuses.items() if one is not None}
        self._schedule_next_poll(accepted_bytes, projected)
        self.polled_statuses = projected | {name: one for name, one in reported.items() if one and one.disks}
        name = witness.active_witness(self._reader.placement(), self._consensus.configuration)
        status = self.polled_statuses.get(name or "")
        self._is_witness_full = status is not None and not witness.free_bytes_for_chunks(status)
        del statuses[self._cluster.node_id]

        def matching_peers(before: set[str], applies: Callable[[NodeStatus], bool]) -> set[str]:
            return {
                name for name, status in statuses.items() if (name in before if status is None else applies(status))
            }

        self._full_peers = matching_peers(self._full_peers, lambda status: status.full or status.for_disk("chunk").full)
        self._full_log_peers = matching_peers(self._full_log_peers, lambda status: status.full)
        self._low_reserve_peers = matching_peers(self._low_reserve_peers, lambda status: status.reserve_low)
        self._critical_reserve_peers = matching_peers(
            self._critical_reserve_peers, lambda status: status.reserve_critical
        )
        peers = self._consensus.status().peers
        self._peers_needing_snapshot = {
            name
            for name, status in statuses.items()
            if status is not None
            and name in peers
            and self._consensus.retention.is_compacted(max(status.applied_index, peers[name].match_index or 0))
        }
        return statuses

    def _project_after_backlog(self, status: NodeStatus) -> NodeStatus:
        """Return the status that a member will have once it has applied the leader's whole log. A lagging member still
        reports the space that those entries will take."""
        if status.free_bytes is None:
            return status
        free_bytes = status.free_bytes - _COPIES_PER_MEMBER * self._consensus.retention.log_bytes_after(
            status.applied_index
        )
        if free_bytes < min(status.free_bytes, status.reserve_bytes // 2):
            return replace(status, free_bytes=free_bytes, full=True, reserve_low=True)
        return replace(status, free_bytes=free_bytes)

    def _schedule_next_poll(self, accepted_bytes: int, statuses: dict[str, NodeStatus]) -> None:
        """Set the limits that follow from a poll that started at ``accepted_bytes``. A poll takes as long as its
        slowest response; meanwhile, writes must not take a member far below half of its reserve."""
        voters = self._consensus.configuration.voters
        table = self._reader.placement()
        data_nodes = {name: one for name, one in statuses.items() if name != table.witness}
        if sum(name in voters and not one.reserve_low for name, one in data_nodes.items()) > len(voters) // 2:
            statuses = data_nodes  # a witness that the quorum does not need must not slow writes down
        interval = min(one.total_bytes or math.inf for one in statuses.values()) / SPACE_POLL_DISK_PARTS
        self._poll_at_bytes = accepted_bytes + interval
        responding = [one for name, one in statuses.items() if name in voters]
        spare = [(one.free_bytes or 0) - one.reserve_bytes // 2 for one in responding if not one.reserve_low]
        if len(spare) < len(responding) and len(spare) <= len(voters) // 2:
            self._pause_at_bytes = -math.inf  # unless a silent member returns, each write takes a low reserve
        else:
            self._pause_at_bytes = accepted_bytes + max(2 * interval, min(spare, default=0) / _COPIES_PER_MEMBER)

    async def _transfer_leadership_if_possible(self, too_full: Set[str]) -> None:
        # The ranking may come from another poll, which a member answered whose space is unknown here.
        with_space = self.polled_statuses.keys() - too_full
        successors = self._succession.choose(worst=Handicap.FULL_DISK)
        best = next((name for name in successors if name in with_space), None)
        if best is None:
            return
        log.warning("the disk is full: transferring the leadership to %s", best)
        if not await self._consensus.leadership.transfer_leadership(timeout_s=limits.SPACE_HAND_OVER_S_MAX, to=best):
            self._next_transfer_s = self._clock.monotonic() + SPACE_HAND_OVER_PAUSE_S
