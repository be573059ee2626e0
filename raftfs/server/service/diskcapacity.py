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
from collections import Counter
from collections.abc import Set

from raftfs import limits
from raftfs.disk.space import WAY_OUT
from raftfs.errors import RaftfsError, StorageFull, Unavailable
from raftfs.server.service.cluster import Cluster, NodeStatus
from raftfs.server.service.ports import Context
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


class DiskCapacity:
    """Watches the disks of the members, and refuses writes or hands the leadership over when they are full."""

    def __init__(self, context: Context, cluster: Cluster) -> None:
        self._space, self._consensus, self._cluster = context.space, context.consensus, cluster
        self._workers, self._clock = context.workers, context.clock
        self._reader = context.reader
        # other members whose last answer was that their disk is full, and those with too little left for the log
        self._full: set[str] = set()
        self._scarce: set[str] = set()
        self._silent = Counter[str]()  # other members → how many times in a row they did not answer
        self._pause_until_s = 0.0  # monotonic time before which the leadership is not handed over again

    def __repr__(self) -> str:
        return f"<DiskCapacity, full: {sorted(self._full)}>"

    def require(self, command: Command) -> None:
        """Raise the error of ``refusal`` if there is one and the command needs free space."""
        if (self._full or self._space.full) and takes_room(command):
            refusal = self.refusal(chunks=isinstance(command, commands.UploadBegin))
            if refusal is not None:
                raise refusal

    def refusal(self, *, chunks: bool = True) -> RaftfsError | None:
        """Return the error with which this leader rejects a write now; None if it accepts it. ``chunks``: the write
        stores chunks, not only a log entry. StorageFull if too few members have free space; Unavailable if only this
        disk is full, as another member will lead soon. Both are not applied."""
        me, voters = self._cluster.node_id, self._consensus.configuration.voters
        full = self._full_members() & voters
        if not full:
            return None
        away = {name for name, times in self._silent.items() if times >= limits.SPACE_SILENCES_MAX}
        table, majority = self._reader.placement(), len(voters) // 2 + 1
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
            f"the disk of {me}, which leads, is full: a member that has room takes over",
            outcome="not_applied", retry_after_s=limits.FAILOVER_S,
        )  # fmt: skip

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
        answers = await self._cluster.ask_all()
        del answers[self._cluster.node_id]
        self._silent = Counter({name: self._silent[name] + 1 for name, said in answers.items() if said is None})
        self._full = {name for name, said in answers.items() if (name in self._full if said is None else said.full)}
        self._scarce = {
            name for name, said in answers.items() if (name in self._scarce if said is None else _is_scarce(said))
        }
        lacking = self._without_log_room(self._reader.placement())
        if self._cluster.node_id in lacking and self._clock.monotonic() >= self._pause_until_s:
            await self._hand_over(answers, lacking)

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
        log.warning("the disk is full: handing the leadership over to %s", best)
        if not await self._consensus.transfer(timeout_s=limits.SPACE_HAND_OVER_S_MAX, to=best):
            self._pause_until_s = self._clock.monotonic() + limits.SPACE_HAND_OVER_PAUSE_S


def _is_scarce(said: NodeStatus) -> bool:
    """Return True if a full disk has less than half of its reserve left. Older releases do not report that, so the
    default reserve is assumed for them."""
    if said.reserve_low is not None:
        return said.reserve_low
    reserve = min((said.total_bytes or 0) * limits.RESERVE_DISK_PERCENTS // 100, limits.RESERVE_BYTES_MAX)
    return said.full and (said.free_bytes or 0) < reserve // 2
