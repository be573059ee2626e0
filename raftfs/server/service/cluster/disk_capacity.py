"""Disk space in the cluster: which members have room for new bytes, whether writes are accepted, and which member
should lead.

Every member watches its own disk; the leader asks the others for theirs. Full members are no obstacle while a majority
has room: they go on applying what the others write, on their reserve. Once no majority has room, the leader accepts
only commands that need no room: those that make room have to fit into the log, and full members must be able to apply
them.

Small files and names need only the log, so full members may spend half of their reserve on it in two cases: with a
placement table, where disks fill one after the other, and while a full minority is needed for the quorum because other
members are unreachable. Large files also need as many members with free space as must hold each chunk.
"""

from __future__ import annotations

import logging
import math
from collections import Counter
from collections.abc import Callable, Set

from raftfs import limits
from raftfs.disk.space import WAY_OUT
from raftfs.errors import Overloaded, RaftfsError, StorageFull, Unavailable
from raftfs.server.service.cluster.status import Cluster, NodeStatus
from raftfs.server.service.context import Context
from raftfs.server.state import Placement, commands
from raftfs.server.state.commands import Command

log = logging.getLogger(__name__)

FITS_ALWAYS = (
    commands.Remove, commands.Forget, commands.Prune, commands.SetSettings, commands.SetQuota, commands.SnapshotCreate,
    commands.SnapshotDelete, commands.UploadAbort, commands.UploadExpire, commands.UploadChunk,
    commands.UploadCopy, commands.CompactAppends, commands.FoldPatches,
    commands.SwitchVersion, commands.TokenCreate, commands.TokenRevoke, commands.LeaseAcquire, commands.LeaseRenew,
    commands.LeaseRelease, commands.LockSet, commands.SetClock, commands.ShareCreate, commands.ShareRevoke,
    commands.Place, commands.Delegate, commands.GiveBack, commands.NoteLag, commands.Erase,
    commands.TruncateContent, commands.ReplaceChunk,
)  # fmt: skip
"""Commands that a full cluster accepts: they make room, or a client needs them to make room safely, or their bytes are
stored already."""


def takes_room(command: Command) -> bool:
    """Return True if a full cluster refuses the command."""
    if isinstance(command, commands.CommitFile | commands.Append):
        return command.upload is None
    if isinstance(command, commands.Transaction):
        return any(map(takes_room, command.operations))
    return not isinstance(command, FITS_ALWAYS)


def _is_deletion(command: Command) -> bool:
    if isinstance(command, commands.Transaction):
        return any(map(_is_deletion, command.operations))
    return isinstance(command, commands.Remove)


def _is_undo(command: Command) -> bool:
    """Return True for a replicator's transaction that undoes an unfinished step, or that stores only directories and
    metadata. A full standby cannot be promoted without these."""
    if not isinstance(command, commands.Transaction) or command.marker is None:
        return False
    only_rows = commands.Undelete | commands.Remove | commands.MakeDirectory | commands.SetMetadata
    return command.marker.marker.is_promoted or all(isinstance(one, only_rows) for one in command.operations)


def _inline_bytes(command: Command) -> int:
    """Return the bytes of files that a command carries."""
    if isinstance(command, commands.CommitFile | commands.Append):
        return len(command.data or b"")
    if isinstance(command, commands.PatchFile):
        return sum(len(patch.data) for patch in command.patches)
    return sum(map(_inline_bytes, command.operations)) if isinstance(command, commands.Transaction) else 0


class DiskCapacity:
    """Watches the disks of the members, and refuses writes or hands the leadership over when they are full."""

    def __init__(self, context: Context, cluster: Cluster) -> None:
        self._space, self._consensus, self._cluster = context.space, context.consensus, cluster
        self._workers, self._clock = context.workers, context.clock
        self._reader, self._background = context.reader, context.background
        # other members whose last answer was that their disk is full, and those with too little left for the log
        self._full: set[str] = set()
        self._scarce: set[str] = set()
        self._critical: set[str] = set()  # see Space.is_reserve_critical
        self._until_poll_bytes = math.inf  # inline bytes after which the members are asked again, before the next round
        self._silent = Counter[str]()  # other members → how many times in a row they did not answer
        self._pause_until_s = 0.0  # monotonic time before which the leadership is not handed over again

    def __repr__(self) -> str:
        return f"<DiskCapacity, full: {sorted(self._full)}>"

    @property
    def has_full_member(self) -> bool:
        """Return True if this leader knows of a full disk."""
        return bool(self._full) or self._space.full

    def require(self, command: Command) -> None:
        """Raise the error of ``refusal`` if there is one and the command needs free space, and that of
        ``_check_deletion``."""
        if self._full or self._space.full:
            needs_space = takes_room(command) and not (_is_undo(command) and not self._critical_majority())
            if needs_space and (refusal := self.refusal(chunks=isinstance(command, commands.UploadBegin))):
                raise refusal
            if _is_deletion(command):
                self._check_deletion()
        self._until_poll_bytes -= _inline_bytes(command)
        if self._until_poll_bytes < 0:  # within one round, small files could exhaust the reserve of a small disk
            self._until_poll_bytes = math.inf
            self._background.spawn(self._poll(), "free space")

    def _check_deletion(self) -> None:
        """A deletion takes space until its history is pruned. Reject it (not applied) if that would take the rest of
        the reserve, without which history cannot be pruned."""
        if not (critical := self._critical_majority()):
            return
        where = f"the reserved disk space on {', '.join(sorted(critical))} is nearly exhausted"
        if self._reader.prune_is_due(self._consensus.clocks.time_ms()):
            detail = f"{where}; deletions resume when old history has been pruned"
            raise Overloaded(detail, outcome="not_applied", retry_after_s=limits.SPACE_POLL_S)
        if self._reader.settings()["history_age_s"]:
            raise StorageFull(
                f"{where}, and deleted files stay in the history. Shorten the history retention first (raftfs cluster "
                "settings history_age_s=0 deletes all history permanently), or enlarge the disks",
                outcome="not_applied",
            )

    def _critical_majority(self) -> Set[str]:
        """Return the members whose reserve is nearly exhausted; none if the others form a majority."""
        me, voters = self._cluster.node_id, self._consensus.configuration.voters
        critical = (self._critical | {me} if self._space.is_reserve_critical else self._critical) & voters
        return set() if len(voters - critical - self._away()) > len(voters) // 2 else critical

    def _away(self) -> set[str]:
        return {name for name, times in self._silent.items() if times >= limits.SPACE_SILENCES_MAX}

    def refusal(self, *, chunks: bool = True) -> RaftfsError | None:
        """Return the error with which this leader rejects a write now; None if it accepts it. ``chunks``: the write
        stores chunks, not only a log entry. StorageFull if too few members have free space; Unavailable if only this
        disk is full, as another member will lead soon. Both are not applied."""
        me, voters = self._cluster.node_id, self._consensus.configuration.voters
        full = self._full_members() & voters
        if not full:
            return None
        away, table, majority = self._away(), self._reader.placement(), len(voters) // 2 + 1
        may_use_reserve = bool(table.slots) or len(voters - full) >= majority
        for_log = voters.difference(self._scarce_members() if may_use_reserve else full, away)
        for_chunks = voters.difference(full, away, table.leaving)
        if len(for_log) < majority or (chunks and len(for_chunks) < (table.copies_min or majority)):
            where = self._space.describe() if full == {me} else f"the disks of {', '.join(sorted(full))} are full"
            gone = f", and {', '.join(sorted(away - full))} cannot be reached" if away - full else ""
            return StorageFull(f"{where}{gone}. {WAY_OUT}", outcome="not_applied")
        if me not in self._without_log_room(table):
            return None
        return Unavailable(
            f"the disk of the leader {me} is full: the leadership is being transferred to a member with free space",
            outcome="not_applied",
            retry_after_s=limits.FAILOVER_S,
        )

    def _full_members(self) -> set[str]:
        return self._full | {self._cluster.node_id} if self._space.full else self._full

    def _scarce_members(self) -> set[str]:
        return self._scarce | {self._cluster.node_id} if self._space.is_reserve_low else self._scarce

    def _without_log_room(self, table: Placement) -> set[str]:
        """Return the members that should not lead."""
        return self._scarce_members() if table.slots else self._full_members()

    async def round(self) -> None:
        """Look at this node's disk; as leader, ask the others for theirs, and hand the leadership to a member with room
        if this disk is full."""
        await self._workers.run(self._space.measure)
        if not self._consensus.is_leader:
            return
        answers = await self._poll()
        self._silent = Counter({name: self._silent[name] + 1 for name, said in answers.items() if said is None})
        lacking = self._without_log_room(self._reader.placement())
        if self._cluster.node_id in lacking and self._clock.monotonic() >= self._pause_until_s:
            await self._hand_over(answers, lacking)

    async def _poll(self) -> dict[str, NodeStatus | None]:
        """Ask the other members for the state of their disks. One that does not respond keeps its last state."""
        answers = await self._cluster.ask_all()
        smallest = min(said.total_bytes or math.inf for said in answers.values() if said is not None)
        self._until_poll_bytes = smallest / limits.SPACE_POLL_DISK_PARTS
        del answers[self._cluster.node_id]

        def members(before: set[str], applies: Callable[[NodeStatus], bool]) -> set[str]:
            return {name for name, said in answers.items() if (name in before if said is None else applies(said))}

        self._full = members(self._full, lambda said: said.full)
        self._scarce = members(self._scarce, _is_scarce)
        self._critical = members(self._critical, lambda said: said.reserve_critical)
        return answers

    async def _hand_over(self, answers: dict[str, NodeStatus | None], lacking: Set[str]) -> None:
        voters, peers = self._consensus.configuration.voters, self._consensus.status().peers
        fit = {
            name: peers[name].match_index or 0
            for name, said in answers.items()
            if name in voters and name in peers and said is not None and name not in lacking and said.rejoining is None
        }
        if not fit:
            return
        best = max(fit, key=lambda name: fit[name])
        log.warning("the disk is full: transferring the leadership to %s", best)
        if not await self._consensus.transfer(timeout_s=limits.SPACE_HAND_OVER_S_MAX, to=best):
            self._pause_until_s = self._clock.monotonic() + limits.SPACE_HAND_OVER_PAUSE_S


def _is_scarce(said: NodeStatus) -> bool:
    """Return True if a full disk has less than half of its reserve left. Older releases do not report that, so the
    default reserve is assumed for them."""
    if said.reserve_low is not None:
        return said.reserve_low
    reserve = min((said.total_bytes or 0) * limits.RESERVE_DISK_PERCENTS // 100, limits.RESERVE_BYTES_MAX)
    return said.full and (said.free_bytes or 0) < reserve // 2
