"""Raft consensus: puts commands into one order, the same on every member, and makes reads linearizable.

Commands come in as bytes (``Consensus.propose``), are batched into entries, and are replicated by the Raft engine of
PySyncObj. The engine uses no sockets and no files: ``journal`` stores the log, ``peers`` is the network, and ``raft``
checks and corrects each message to and from the engine, which breaks some rules of Raft. Committed entries go in order
to an ``Applier``, the state machine, whose results answer the proposals; ``Consensus.barrier`` makes reads
linearizable. The code of this package must never acknowledge, count or apply an entry before it is durable on this
node, remove an entry that equals the leader's, report an unknown outcome as a known one, or unpickle bytes from the
network or the disk.
"""

from raftfs.server.consensus.clocks import Clocks, wall_ms
from raftfs.server.consensus.compatibility import our_versions
from raftfs.server.consensus.entries import NO_OP, Entry, decode_entry
from raftfs.server.consensus.journal import BEGUN, Journal
from raftfs.server.consensus.member import Consensus
from raftfs.server.consensus.membership import Configuration, MemberRecord, decode_configuration, encode_configuration
from raftfs.server.consensus.parts import ConsensusStatus, LogSizes, PeerStatus
from raftfs.server.consensus.peers import PeerTransport
from raftfs.server.consensus.positionfile import PositionFile
from raftfs.server.consensus.rejoin import Stage
from raftfs.server.consensus.rejoinfile import RejoinFile
from raftfs.server.consensus.roster import Roster
from raftfs.server.consensus.segments import verify_segment
from raftfs.server.consensus.termfile import TermFile

__all__ = [
    "BEGUN",
    "NO_OP",
    "Clocks",
    "Configuration",
    "Consensus",
    "ConsensusStatus",
    "Entry",
    "Journal",
    "LogSizes",
    "MemberRecord",
    "PeerStatus",
    "PeerTransport",
    "PositionFile",
    "RejoinFile",
    "Roster",
    "Stage",
    "TermFile",
    "decode_configuration",
    "decode_entry",
    "encode_configuration",
    "our_versions",
    "verify_segment",
    "wall_ms",
]
