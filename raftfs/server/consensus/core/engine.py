"""Adapter for PySyncObj 0.3.17: the only module that creates its objects and uses its private names.

PySyncObj counts votes, matches logs, counts replicas and computes the commit index. It applies nothing: commands are
opaque entries to it. Its messages to and from other members pass through ``raft.py``, which corrects them.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from typing import Any, Final

from pysyncobj import SyncObj, SyncObjConf, syncobj, version
from pysyncobj.node import Node
from pysyncobj.transport import Transport

from raftfs.errors import ConfigError
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.raft_state import Context
from raftfs.settings import RaftTimes

VERSION: Final = "0.3.17"

NAMES: Final = {
    "_getLeader": "the leader, as far as this node knows",
    "_isLeader": "True if this node leads",
    "_SyncObj__doChangeCluster": "adds and removes one voting member, at once",
    "_SyncObj__lastResponseTime": "when each other member last answered this leader",
    "_poller": "waits for sockets at each tick: replaced, as there are none",
    "_SyncObj__raftLastApplied": "set to the commit index, or each tick would visit all entries again to apply them",
}
"""Private names of PySyncObj that this module uses → what for."""

_OF_INSTANCES: Final = {
    "_poller",
    "_SyncObj__lastResponseTime",
    "_SyncObj__raftLastApplied",
}  # set in its constructor, so not found in the class

_FOREVER_S: Final = 3e8
_building = threading.Lock()  # held while PySyncObj's journal factory is replaced

# PySyncObj logs an error whenever a member needs a snapshot, as it has none; raft.py handles that case.
logging.getLogger("pysyncobj.serializer").setLevel(logging.CRITICAL)


class Engine(Transport):  # type: ignore[misc]  # PySyncObj has no types
    """PySyncObj without its network, its timers and its files.

    After each call, the context's ``state`` has PySyncObj's present term, leader, log end and commit index.
    ``send(peer, message)`` gets each message that PySyncObj wants to send, while a call is still under way. Raises
    ConfigError if another version of PySyncObj is installed.
    """

    ready = True

    def __init__(self, context: Context, journal: Journal, send: Callable[[str, dict[str, Any]], None]) -> None:
        _check_installed()
        super().__init__(None, None, [])
        self._context, self._state, self._journal, self._send = context, context.state, journal, send
        with _journal_instead(journal):
            others, conf = [Node(peer) for peer in self._state.peers], _conf(context.times)
            self._raft = SyncObj(Node(self._state.me), others, conf=conf, transport=self)
        self._conf = conf  # which PySyncObj goes on reading
        conf.appendEntriesPeriod = _FOREVER_S  # raft.py sends entries and heartbeats
        self._raft._poller = _IdlePoller()
        for peer in others:  # PySyncObj begins no election without a connection, so it is told that all are connected
            self._onNodeConnected(peer)
        self._read()

    def _read(self) -> None:
        raft, state, journal = self._raft, self._state, self._journal
        leader = raft._getLeader()
        state.term, state.is_leader, state.commit_index = raft.raftCurrentTerm, raft._isLeader(), raft.raftCommitIndex
        state.leader_id = None if leader is None else leader.id
        state.last_term, state.last_index = journal.last_term, journal.last_index
        state.leads_with_committed_term = state.is_leader and journal.term(state.commit_index) == state.term

    def send(self, node: Any, message: dict[str, Any]) -> bool:
        """Pass on a message that PySyncObj wants to send. PySyncObj calls it, as the interface ``Transport`` says."""
        self._send(node.id, message)
        return True

    def deliver(self, peer: str, **message: Any) -> None:
        """Give PySyncObj a message from ``peer``; ``message`` has PySyncObj's own fields."""
        self._onMessageReceived(Node(peer), message)
        self._read()

    def tick(self) -> None:
        """Let PySyncObj compute the commit index, begin an election that is due, or step down without a quorum."""
        self._conf.leaderFallbackTimeout = self._context.longest_s
        self._raft._SyncObj__raftLastApplied = self._raft.raftCommitIndex
        self._raft.doTick(0.0)
        self._read()

    def slept(self, seconds: float) -> None:
        """Do not count this time, in which the leader could not hear, as silence of the others."""
        answered_s, now_s = self._raft._SyncObj__lastResponseTime, self._context.clock()
        for node in answered_s:
            answered_s[node] = min(answered_s[node] + seconds, now_s)

    def heard(self, peer: str) -> None:
        """As leader, count ``peer`` as responsive although it has acknowledged nothing new."""
        answered_s = self._raft._SyncObj__lastResponseTime
        if Node(peer) in answered_s:
            answered_s[Node(peer)] = self._context.clock()

    def append(self, data: bytes) -> int:
        """As leader, append an entry to the log and return its index. PySyncObj's own queue for commands is not needed,
        as it counts every entry of the log."""
        self._journal.add(data, self._journal.last_index + 1, self._state.term)
        self._read()
        return self._state.last_index

    def begin_election(self) -> None:
        """Let PySyncObj begin an election at its next tick. Its own timer never fires, so it gets a TimeoutNow in the
        name of the leader that it knows."""
        self._onMessageReceived(self._raft._getLeader(), {"type": "timeout_now", "term": self._state.term})

    def change_peers(self, peers: frozenset[str]) -> None:
        """Make ``peers`` the other voting members."""
        for gone in self._state.peers - peers:
            self._raft._SyncObj__doChangeCluster(("rem", gone, Node(gone)))
            self._onNodeDisconnected(Node(gone))
        for new in peers - self._state.peers:
            self._raft._SyncObj__doChangeCluster(("add", new, Node(new)))
            self._onNodeConnected(Node(new))
        self._state.peers = peers

    def close(self) -> None:
        """End PySyncObj, which also closes the journal."""
        self._raft.destroy()


class _IdlePoller:
    """Replaces PySyncObj's poller, which has no sockets here, and saves a system call in each tick."""

    def poll(self, timeout: float) -> None:
        pass


@contextmanager
def engine_time(clock: Callable[[], float]) -> Iterator[None]:
    """Let PySyncObj use ``clock`` (monotonic seconds) in the whole process. It reads the time through a name of its
    module ``syncobj``, which is replaced meanwhile."""
    original: Any = syncobj.monotonicTime
    syncobj.monotonicTime = clock
    try:
        yield
    finally:
        syncobj.monotonicTime = original


def _conf(times: RaftTimes) -> SyncObjConf:
    return SyncObjConf(
        autoTick=False,
        # These never run out: elections.py begins the elections.
        raftMinTimeout=_FOREVER_S / 3,
        raftMaxTimeout=_FOREVER_S / 2,
        appendEntriesPeriod=times.heartbeat_ms / 1000,
        # A leader without answers from a majority for this long steps down.
        leaderFallbackTimeout=times.election_timeout_ms_max / 1000,
        connectionTimeout=_FOREVER_S,
        # Its snapshots are never used: the state is a database already.
        logCompactionMinEntries=2**62,
        logCompactionMinTime=_FOREVER_S,
    )


@contextmanager
def _journal_instead(journal: Journal) -> Iterator[None]:
    """Replace PySyncObj's journal factory, which its constructor looks up in its module, by one that returns
    ``journal``. The lock is needed as several nodes of one process may start in threads of their own."""
    with _building:
        original: Any = syncobj.createJournal
        syncobj.createJournal = lambda _file: journal
        try:
            yield
        finally:
            syncobj.createJournal = original


@cache
def _check_installed() -> None:
    missing = [name for name in NAMES if name not in _OF_INSTANCES and not hasattr(SyncObj, name)]
    if version.VERSION != VERSION or missing:
        raise ConfigError(
            f"raftfs needs pysyncobj {VERSION}, found {version.VERSION}{f' without {missing}' if missing else ''}; "
            f"run: pip install pysyncobj=={VERSION}"
        )
