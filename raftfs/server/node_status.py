"""The status that a node reports to the application that embeds it."""

from dataclasses import dataclass
from typing import Final, Literal, Self, TypeAlias

lazy from raftfs.config import NodeConfig
lazy from raftfs.server.consensus import Consensus, PeerTransport
lazy from raftfs.server.service.cluster.status import ClusterView

Role: TypeAlias = Literal["leader", "follower", "learner", "loading", "removed", "stopped"]

_QUORUM_LOST: Final = (
    "too many members have lost their data to be replaced: restore their directories, or run `raftfs cluster recover`"
)


@dataclass(frozen=True, slots=True)
class NodeStatus:
    """A node's own view of the cluster at one moment, from ``Node.status``."""

    id: str
    """ID of this node."""
    role: Role
    """``leader``, ``follower``, ``learner`` (added, but not voting yet), ``loading`` (reading its data), ``removed``
    (no longer a member) or ``stopped`` (not running, or failed)."""
    leader: str | None
    """ID of the leader, or None if this node has no contact with one."""
    term: int | None
    """The Raft term, which increases with each election. None if the node is loading or stopped."""
    members: dict[str, str]
    """The URL of each member, by ID. If the node is loading or stopped, they are those of its configuration."""
    ready: bool
    """Whether the cluster has a quorum, and this node serves requests. It is what ``/readyz`` reports."""
    reason: str | None
    """Why the node is not ready, or None."""
    needs_operator: bool = False
    """Whether the node is not ready, and waiting for other members to start will not help. See ``reason``."""
    address_problem: str | None = None
    """How the configured addresses differ from those that the cluster has stored, and the remedy; or None."""

    @property
    def is_leader(self) -> bool:
        """Whether ``role`` is ``leader``. Two nodes may briefly both report that, so use a lease for exclusive work."""
        return self.role == "leader"

    def summarize(self, config: NodeConfig) -> str:
        return f"{self.id} of {config.cluster_id}: {self.reason or self.role}"

    @classmethod
    def inactive(cls, config: NodeConfig, role: Role, reason: str) -> Self:
        members = {member.id: member.url for member in config.members}
        return cls(config.id, role, leader=None, term=None, members=members, ready=False, reason=reason)

    @classmethod
    def stopped(cls, config: NodeConfig, failure: BaseException | None = None) -> Self:
        reason = "this node is not running" if failure is None else f"this node has failed: {failure}"
        return cls.inactive(config, "stopped", reason)


def read_status(consensus: Consensus, transport: PeerTransport, cluster: ClusterView, active_format: int) -> NodeStatus:
    raft = consensus.status()
    members = {member.id: member.url for member in cluster.members}
    problems = cluster.readiness_problems(active_format)
    address_problems = cluster.address_problems
    if not raft.quorum and not raft.is_removed:
        problems += [f"{name}: {peer.outage}" for name, peer in raft.peers.items() if peer.outage]
        if problems:
            problems += address_problems
        voters = consensus.configuration.voters
        if 2 * sum(map(transport.has_lost_data_directory, voters)) >= len(voters):
            problems.append(_QUORUM_LOST)
    is_cut_off = bool(problems) and not raft.quorum and transport.needs_operator

    role: Role
    if raft.is_removed:
        role = "removed"
        members.pop(cluster.node_id, None)
    elif raft.is_leader:
        role = "leader"
    elif cluster.node_id in consensus.configuration.voters:
        role = "follower"
    else:
        role = "learner"
    return NodeStatus(
        id=cluster.node_id,
        role=role,
        leader=raft.leader_id if raft.quorum else None,
        term=raft.term,
        members=members,
        ready=not problems,
        reason="; ".join(problems) or None,
        needs_operator=raft.is_removed or is_cut_off,
        address_problem="; ".join(address_problems) or None,
    )
