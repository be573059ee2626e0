"""Adapter for PySyncObj 0.3.17: the only module that creates its objects and uses its private names.

PySyncObj counts votes, matches logs, counts replicas and computes the commit index. It applies nothing and treats
commands as opaque. Its messages to and from other members pass through ``raft``, which corrects them.
"""

import _socket
import logging
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache, lru_cache
from typing import Any, Final

from pysyncobj import SyncObj, SyncObjConf, syncobj, version
from pysyncobj.node import Node
from pysyncobj.transport import Transport

from raftfs.config import RaftTimes
from raftfs.errors import ConfigError
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.raft_state import RaftContext

PYSYNCOBJ_VERSION: Final = "0.3.17"

PRIVATE_NAMES: Final = {
    "_getLeader": "the leader, as far as this node knows",
    "_isLeader": "True if this node leads",
    "_SyncObj__doChangeCluster": "adds and removes one voting member, at once",
    "_SyncObj__lastResponseTime": "when each other member last answered this leader",
    "_poller": "waits for sockets at each tick: replaced, as there are none",
    "_checkCommandsToApply": "polls the command queue at each tick: replaced, as it is unused",
    "_SyncObj__tryLogCompaction": "checks at each tick whether to take a snapshot: replaced, as none are taken",
    "_SyncObj__applyLogEntries": "reads each committed entry, perhaps from the disk: replaced, as it applies none",
}
"""The private names of ``SyncObj`` that this module uses, each with its purpose. It also calls the ``_on...`` methods
of ``Transport``, and replaces ``createJournal`` and ``monotonicTime``. So any other release is rejected."""

# Set in PySyncObj's constructor, so not found on the class.
_INSTANCE_ATTRIBUTES: Final = {"_poller", "_SyncObj__lastResponseTime"}

_FOREVER_S: Final = 3e8
_journal_factory_lock = threading.Lock()

# PySyncObj has no snapshots here, and logs an error whenever a member needs one. ``raft`` handles that case.
logging.getLogger("pysyncobj.serializer").setLevel(logging.CRITICAL)

# Importing PySyncObj replaces this function for the whole process, with one that works only on Windows.
socket.inet_ntop = _socket.inet_ntop


class _Node(str, Node):  # type: ignore[misc]
    """A member's id as a PySyncObj node. It is hashed and compared as a string, which is much faster."""


_node = lru_cache(64)(_Node)


class RaftEngine(Transport):  # type: ignore[misc]  # PySyncObj has no types
    """PySyncObj without its network, timers and files. Raises ConfigError if another PySyncObj release is installed.

    Every call copies PySyncObj's term, leader, last entry and commit index to ``context.state``. During a call,
    ``send(peer, message)`` receives each outgoing message.
    """

    ready = True

    def __init__(self, context: RaftContext, journal: Journal, send: Callable[[str, dict[str, Any]], None]) -> None:
        _check_pysyncobj_version()
        super().__init__(None, None, [])
        self._context, self._state, self._journal, self._send = context, context.state, journal, send
        with _patch_journal_factory(journal):
            others, conf = [_node(peer) for peer in self._state.peers], _pysyncobj_config(context.times)
            self._raft = SyncObj(_node(self._state.me), others, conf=conf, transport=self)
        self._conf = conf  # PySyncObj keeps reading this object
        conf.appendEntriesPeriod = _FOREVER_S  # ``raft`` sends entries and heartbeats
        self._raft._poller = _NoOpPoller()
        self._raft._checkCommandsToApply = self._raft._SyncObj__tryLogCompaction = lambda: None
        self._raft._SyncObj__applyLogEntries = lambda: False
        for peer in others:  # PySyncObj starts no election without a connection, so report all as connected
            self._onNodeConnected(peer)
        self._copy_state_from_pysyncobj()

    def _copy_state_from_pysyncobj(self) -> None:
        raft, state, journal = self._raft, self._state, self._journal
        leader = raft._getLeader()
        state.term, state.is_leader, state.commit_index = raft.raftCurrentTerm, raft._isLeader(), raft.raftCommitIndex
        state.leader_id = None if leader is None else leader.id
        state.last_term, state.last_index = journal.last_term, journal.last_index
        state.leads_with_committed_term = state.is_leader and journal.term(state.commit_index) == state.term

    def send(self, node: Any, message: dict[str, Any]) -> bool:
        """Forward an outgoing message. PySyncObj calls this through its ``Transport`` interface."""
        self._send(node.id, message)
        return True

    def deliver_message(self, peer: str, **message: Any) -> None:
        """Pass a message from ``peer`` to PySyncObj. The keyword arguments are the fields of its message format."""
        self._onMessageReceived(_node(peer), message)
        self._copy_state_from_pysyncobj()

    def record_match_index(self, peer: str, index: int) -> None:
        """As leader, count the log of ``peer`` up to ``index``. This changes ``state`` only at the next tick."""
        message = {"type": "next_node_idx", "next_node_idx": index + 1, "reset": False, "success": True}
        self._onMessageReceived(_node(peer), message)

    def tick(self) -> None:
        """Let PySyncObj advance the commit index, start a due election, or step down if it has no quorum."""
        self._conf.leaderFallbackTimeout = self._context.contact_timeout_s
        self._raft.doTick(0.0)
        self._copy_state_from_pysyncobj()

    def extend_timeouts_after_stall(self, seconds: float) -> None:
        """Exclude ``seconds``, during which this process was stalled, from the time that followers have been silent."""
        responded_s, now_s = self._raft._SyncObj__lastResponseTime, self._context.clock()
        for node in responded_s:
            responded_s[node] = min(responded_s[node] + seconds, now_s)

    def mark_responsive(self, peer: str) -> None:
        """As leader, count ``peer`` as responsive although it has acknowledged nothing new."""
        responded_s = self._raft._SyncObj__lastResponseTime
        if _node(peer) in responded_s:
            responded_s[_node(peer)] = self._context.clock()

    def append(self, data: bytes) -> int:
        """As leader, append an entry directly to the log, bypassing PySyncObj's command queue. Return its index."""
        state = self._state
        self._journal.add(data, self._journal.last_index + 1, state.term)
        state.last_term, state.last_index = state.term, self._journal.last_index
        return state.last_index

    def start_election(self) -> None:
        """Start an election at the next tick, by sending PySyncObj a TimeoutNow on behalf of its last known leader."""
        self._onMessageReceived(self._raft._getLeader(), {"type": "timeout_now", "term": self._state.term})

    def change_peers(self, peers: frozenset[str]) -> None:
        for removed in self._state.peers - peers:
            self._raft._SyncObj__doChangeCluster(("rem", removed, _node(removed)))
            self._onNodeDisconnected(_node(removed))
        for new in peers - self._state.peers:
            self._raft._SyncObj__doChangeCluster(("add", new, _node(new)))
            self._onNodeConnected(_node(new))
        self._state.peers = peers

    def close(self) -> None:
        """Destroy PySyncObj, which also closes the journal."""
        self._raft.destroy()


class _NoOpPoller:
    """A no-op replacement for PySyncObj's poller. There are no sockets to poll, so it saves a system call per tick."""

    def poll(self, timeout: float) -> None:
        pass


@contextmanager
def patch_engine_clock(clock: Callable[[], float]) -> Iterator[None]:
    """Temporarily make PySyncObj use ``clock`` (monotonic seconds) throughout the process."""
    original: Any = syncobj.monotonicTime
    syncobj.monotonicTime = clock
    try:
        yield
    finally:
        syncobj.monotonicTime = original


def _pysyncobj_config(times: RaftTimes) -> SyncObjConf:
    return SyncObjConf(
        autoTick=False,
        # These never expire: ``elections`` starts all elections.
        raftMinTimeout=_FOREVER_S / 3,
        raftMaxTimeout=_FOREVER_S / 2,
        appendEntriesPeriod=times.heartbeat_ms / 1000,
        # A leader steps down after this long without responses from a majority.
        leaderFallbackTimeout=times.election_timeout_ms_max / 1000,
        connectionTimeout=_FOREVER_S,
    )


@contextmanager
def _patch_journal_factory(journal: Journal) -> Iterator[None]:
    """Temporarily make PySyncObj's module-level journal factory, which its constructor calls, return ``journal``. The
    lock is needed because several nodes in one process may start in separate threads."""
    with _journal_factory_lock:
        original: Any = syncobj.createJournal
        syncobj.createJournal = lambda _file: journal
        try:
            yield
        finally:
            syncobj.createJournal = original


@cache
def _check_pysyncobj_version() -> None:
    missing = [name for name in PRIVATE_NAMES if name not in _INSTANCE_ATTRIBUTES and not hasattr(SyncObj, name)]
    if version.VERSION != PYSYNCOBJ_VERSION or missing:
        raise ConfigError(
            f"raftfs needs pysyncobj {PYSYNCOBJ_VERSION}, found "
            f"{version.VERSION}{f' without {missing}' if missing else ''}; run: pip install "
            f"pysyncobj=={PYSYNCOBJ_VERSION}"
        )
