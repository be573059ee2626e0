"""Stock PySyncObj, without the rules that raftfs adds. This module only translates its messages.

It uses raftfs's journal but, like PySyncObj, never waits for an entry to be durable. PySyncObj's own timer triggers
elections. The timeout is drawn once per node start, because PySyncObj's random source is not controlled by the seed.
"""

from typing import Any

from raftfs.server.consensus import messages as m
from raftfs.server.consensus.core.elections import ElectionTimer
from raftfs.server.consensus.core.raft import Raft

_TICK_S = 0.02


class _StockElections(ElectionTimer):
    """Leaves elections to PySyncObj's own timer, and only ensures that the timer is checked often enough."""

    def tick(self) -> None:
        pass

    @property
    def next_deadline_s(self) -> float:
        return self._clock() + _TICK_S


class StockPySyncObjRaft(Raft):
    """PySyncObj used as its documentation describes, but with raftfs's journal."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options, elections=_StockElections)
        times, clock, raft = options["times"], options["clock"], self._engine._raft
        timeout_s = options["rng"].uniform(times.election_timeout_ms_min, times.election_timeout_ms_max) / 1000
        raft._SyncObj__conf.raftMinTimeout = raft._SyncObj__conf.raftMaxTimeout = timeout_s
        raft._SyncObj__raftElectionDeadline = clock() + timeout_s
        raft._SyncObj__conf.appendEntriesPeriod = times.heartbeat_ms / 1000

    @property
    def max_applicable_index(self) -> int:
        return self.state.commit_index

    def tick(self, applied_index: int) -> None:
        self._engine.tick()
        self.reads.tick()

    def _send_engine_message(self, peer: str, message: dict[str, Any]) -> None:
        kind, term = message["type"], message.get("term", 0)
        if kind == "append_entries" and message.get("prevLogIdx") is not None and message["prevLogTerm"] is not None:
            entries = [m.WireEntry(entry_term, bytes(data)) for data, _, entry_term in message["entries"]]
            commit = message["commit_index"]
            self._emit(peer, m.Append(term, 0, message["prevLogIdx"], message["prevLogTerm"], commit, entries))
        elif kind == "next_node_idx":
            term = self._engine._raft.raftCurrentTerm
            self._emit(peer, m.AppendAck(term, 0, message["next_node_idx"] - 1, message["reset"]))
        elif kind == "request_vote":
            self._emit(peer, m.VoteRequest(term, message["last_log_index"], message["last_log_term"]))
        elif kind == "response_vote":
            self._emit(peer, m.VoteGrant(term))
        elif kind == "timeout_now":
            self._emit(peer, m.TimeoutNow(term))

    def step(self, peer: str, message: m.Message) -> None:
        if isinstance(message, m.READ_INDEX_MESSAGES):
            self.reads.step(peer, message)
        elif isinstance(message, m.Append):
            self.state.leader_heard_s = self._clock()
            first = message.prev_index + 1
            self._engine.deliver_message(
                peer,
                type="append_entries",
                term=message.term,
                commit_index=message.commit_index,
                prevLogIdx=message.prev_index,
                prevLogTerm=message.prev_term,
                entries=[(entry.data, first + at, entry.term) for at, entry in enumerate(message.entries)],
            )
        elif isinstance(message, m.AppendAck):
            self._engine.deliver_message(
                peer,
                type="next_node_idx",
                next_node_idx=message.match_index + 1,
                reset=message.reset,
                success=not message.reset,
            )
        elif isinstance(message, m.VoteRequest):
            self._engine.deliver_message(
                peer,
                type="request_vote",
                term=message.term,
                last_log_index=message.last_log_index,
                last_log_term=message.last_log_term,
            )
        elif isinstance(message, m.VoteGrant):
            self._engine.deliver_message(peer, type="response_vote", term=message.term)
        elif isinstance(message, m.TimeoutNow):
            self._engine.deliver_message(peer, type="timeout_now", term=message.term)

    def flush_deferred_acks(self) -> None:
        """Do nothing: stock PySyncObj never waits for the disk."""
