"""Raft consensus: orders commands identically on every member and makes reads linearizable.

``member`` connects the protocol (``core``) to the disk (``log``), the network (``transport``) and the state machine.
``recovery`` handles members that lost data. This package must never acknowledge, count or apply an entry before it is
durable on this node, remove an entry that matches the leader's, report an unknown outcome as known, or unpickle bytes
from the network or the disk. Start reading at ``member``.
"""

from raftfs.server.consensus.cluster_time import ClusterClock, wall_ms
from raftfs.server.consensus.interfaces import ConsensusStatus, LogSizeLimits, PeerStatus
from raftfs.server.consensus.log.entries import NO_OP, CommittedEntry, decode_entry
from raftfs.server.consensus.log.journal import BEGUN_FILE_NAME, Journal
from raftfs.server.consensus.log.membership import (
    Configuration,
    MemberRecord,
    decode_configuration,
    encode_configuration,
)
from raftfs.server.consensus.log.segments import verify_segment
from raftfs.server.consensus.log.term_file import TermFile
from raftfs.server.consensus.log.write_latency import WriteLatency
from raftfs.server.consensus.member import Consensus
from raftfs.server.consensus.read_barrier import FollowerBehind, MovableRead
from raftfs.server.consensus.recovery.position_file import LogPositionFile
from raftfs.server.consensus.recovery.rejoin import RejoinStage
from raftfs.server.consensus.recovery.rejoin_file import RejoinFile
from raftfs.server.consensus.transport.compatibility import local_versions
from raftfs.server.consensus.transport.peer_port import PeerTransport
from raftfs.server.consensus.transport.roster import Roster

__all__ = [
    "BEGUN_FILE_NAME",
    "NO_OP",
    "ClusterClock",
    "CommittedEntry",
    "Configuration",
    "Consensus",
    "ConsensusStatus",
    "FollowerBehind",
    "Journal",
    "LogPositionFile",
    "LogSizeLimits",
    "MemberRecord",
    "MovableRead",
    "PeerStatus",
    "PeerTransport",
    "RejoinFile",
    "RejoinStage",
    "Roster",
    "TermFile",
    "WriteLatency",
    "decode_configuration",
    "decode_entry",
    "encode_configuration",
    "local_versions",
    "verify_segment",
    "wall_ms",
]
