"""Keeps requests and background jobs away from a state in an old data format (docs/design/versions.md).

Below ``SERVED_FORMAT_MIN``, a node only applies its log and switches, so the code above the state machine needs no
fallbacks. The exceptions run in every format: authentication, status reports, repairs and the checks of the disks.
"""

from raftfs import limits
from raftfs.compatibility.version_numbers import SERVED_FORMAT_MIN, UNDECIDED
from raftfs.errors import Unavailable
from raftfs.server.service.context import ServiceContext


class FormatGate:
    def __init__(self, context: ServiceContext) -> None:
        self._context = context
        self._format = UNDECIDED  # the last one seen active; it never decreases

    @property
    def is_open(self) -> bool:
        if self._format < SERVED_FORMAT_MIN:
            self._format = self._context.reader.applied_position().format
        return self._format >= SERVED_FORMAT_MIN

    @property
    def has_old_format(self) -> bool:
        """Whether the gate is closed although the state has a format. A new member or cluster has none yet."""
        return not self.is_open and self._format != UNDECIDED

    def require_open(self) -> None:
        """Raise Unavailable (not applied), with the reason, unless the node serves requests in its active format."""
        if not self.is_open:
            raise Unavailable(self.explain_wait(self._format), outcome="not_applied", retry_after_s=limits.FAILOVER_S)

    def explain_wait(self, active_format: int) -> str:
        """Return why a node is still in a format in which it serves no requests. Any thread may call this."""
        if active_format == UNDECIDED:
            return "the cluster is still forming: its members have not agreed on a data format yet"
        return (
            f"this node has data format {active_format}, and serves no requests until the cluster has switched to "
            f"format {SERVED_FORMAT_MIN}: {self._describe_obstacle()}"
        )

    def _describe_obstacle(self) -> str:
        config = self._context.config
        status = self._context.consensus.status()
        if not config.auto_switch:
            return (
                "remove `auto_switch = false` from the configuration of every member, and restart them. The switch "
                "cannot be undone"
            )
        if status.is_out_of_space or self._context.space.full:
            return (
                f"the disk of {config.id} is full, and no history is pruned before the switch. Free some space on that "
                "disk, or enlarge it"
            )
        if not status.quorum:
            return "start a majority of the members with this release, and with free disk space"
        return (
            f"it is waiting for the leader {status.leader_id}. If that lasts, check that the leader does not have "
            "`auto_switch = false`, and that a majority of the members have free disk space"
        )
