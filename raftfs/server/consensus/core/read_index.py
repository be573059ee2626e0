"""ReadIndex, the protocol that makes reads linearizable (Raft dissertation, section 6.4). Sans-IO.

Once an entry of its term is committed, the leader records its commit index and has a majority confirm that there is no
newer leader. A read that waits until this index is applied sees every change acknowledged before the read started. A
follower requests the index from the leader. Waiting reads share a round, but never one that started before them.

Rounds and requests overlap if they are slow, so a read waits for little more than its own. A response also completes
the earlier ones, because it answers a message that was sent after they had started.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

import msgspec

from raftfs.limits import PIPELINE_INTERVAL_S, PIPELINED_ENTRIES_MAX
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.raft_state import RaftContext

_PROBE_ALL_EVERY_ROUNDS: Final = 64  # to find the fastest members again

ReadIndexCallback = Callable[[int | None], None]
"""Receives the read index, or None if no leader could provide one."""


class _LeadershipConfirmationRound(msgspec.Struct):
    """A commit index that the leader holds back until a majority has confirmed that there is no newer leader."""

    number: int
    term: int
    index: int
    sent_at_s: float
    callbacks: list[ReadIndexCallback]
    probed: frozenset[str]
    confirmed_by: set[str] = msgspec.field(default_factory=set)


class _PendingReadIndexRequest(msgspec.Struct):
    """A follower's request for a read index that awaits the leader's response."""

    number: int
    leader: str
    sent_at_s: float
    callbacks: list[ReadIndexCallback]


class ReadIndex:
    """The leader's and the follower's side of ReadIndex. Timing affects only latency, never safety."""

    def __init__(self, context: RaftContext) -> None:
        self._state, _, self._emit, self._clock, _, _ = context
        self._retry_interval_s = context.retry_interval_s
        # Numbers increase across restarts, so a late response to an earlier process never matches a current request.
        self._last_number = int(self._clock() * 1e9)
        self._waiting: list[ReadIndexCallback] = []  # reads that arrived after the newest round or request
        self._rounds: deque[_LeadershipConfirmationRound] = deque()  # only on the leader; of one term, oldest first
        self._requests: deque[_PendingReadIndexRequest] = deque()  # only on a follower; to one leader, oldest first
        self._fastest = frozenset[str]()  # the members that confirmed the last round; empty if it was slow

    def __repr__(self) -> str:
        return f"<ReadIndex, {len(self._rounds or self._requests)} pending, {len(self._waiting)} reads after them>"

    def request(self, callback: ReadIndexCallback) -> None:
        """Queue a request for the next ``tick``. ``callback`` later receives the read index, or None on failure."""
        self._waiting.append(callback)

    def tick(self) -> None:
        """Obtain a read index for waiting reads. Retry an overdue attempt, or fail it if the leader is gone."""
        if self._rounds:
            self._fail_or_retry_rounds()
        if self._requests:
            self._fail_or_retry_requests()
        if not self._waiting or self._clock() < self.next_start_s:
            return
        if not self._state.is_leader:
            self._request_index_from_leader()
        # Until an entry of its own term is committed, a new leader's commit index may miss acknowledged writes.
        elif self._state.leads_with_committed_term:
            self._start_round()

    @property
    def next_start_s(self) -> float:
        """When the waiting reads stop waiting for the pending round or request, and get their own."""
        pending = self._rounds or self._requests
        if not self._waiting or len(pending) >= PIPELINED_ENTRIES_MAX:
            return float("inf")
        return pending[-1].sent_at_s + PIPELINE_INTERVAL_S if pending else float("-inf")

    @property
    def next_deadline_s(self) -> float:
        """The time at which ``tick`` must be called even if no response arrives."""
        pending = self._rounds or self._requests
        return min(self.next_start_s, pending[-1].sent_at_s + self._retry_interval_s) if pending else float("inf")

    def close(self) -> None:
        """Complete all waiting callbacks with None."""
        _fail_all(self._rounds)
        _fail_all(self._requests)
        callbacks, self._waiting = self._waiting, []
        _run_callbacks(callbacks, None)

    def step(self, peer: str, message: m.Message) -> None:
        match message:
            case m.Probe():
                self.receive_probe(peer, message)
            case m.ProbeAck():
                self.receive_probe_ack(peer, message)
            case m.ReadIndexRequest():
                self.receive_request(peer, message)
            case m.ReadIndexAnswer():
                self.receive_response(peer, message)

    # --- leader --------------------------------------------------------------------------------------------------

    def _start_round(self) -> None:
        """Probe the members that were fastest last time, if they form a majority with this one; otherwise all."""
        self._last_number += 1
        state, number = self._state, self._last_number
        probed = self._fastest & state.peers
        if self._rounds or len(probed) + 1 < state.quorum_size or number % _PROBE_ALL_EVERY_ROUNDS == 0:
            probed = state.peers
        callbacks, self._waiting = self._waiting, []
        self._rounds.append(
            _LeadershipConfirmationRound(number, state.term, state.commit_index, self._clock(), callbacks, probed)
        )
        for peer in probed:
            self._emit(peer, m.Probe(state.term, number))
        self._finish_confirmed_rounds()

    def _fail_or_retry_rounds(self) -> None:
        state, newest = self._state, self._rounds[-1]
        if not state.is_leader or state.term != newest.term:
            return _fail_all(self._rounds)
        patience_s = self._retry_interval_s if newest.probed == state.peers else PIPELINE_INTERVAL_S
        if self._clock() - newest.sent_at_s > patience_s:
            # Probes can be lost with their connections. A response to a repeated probe is equally valid.
            newest.sent_at_s, newest.probed = self._clock(), state.peers
            for peer in state.peers - newest.confirmed_by:
                self._emit(peer, m.Probe(newest.term, newest.number))
            # The missing confirmations may belong to members that have since been removed.
            self._finish_confirmed_rounds()
        return None

    def receive_probe(self, peer: str, message: m.Probe) -> None:
        """Confirm a leader's probe, unless this member knows a newer term, in which another leader may have been
        elected. A rejoining member does not respond, because it may have forgotten a newer term."""
        if not self._state.is_participating:
            return
        if message.term >= self._state.term:
            self._emit(peer, m.ProbeAck(message.term, message.number))
        else:
            self._emit(peer, m.StaleTerm(self._state.term))

    def receive_probe_ack(self, peer: str, message: m.ProbeAck) -> None:
        if peer not in self._state.peers or not self._rounds:
            return
        if message.term != self._rounds[-1].term or message.number > self._rounds[-1].number:
            return
        for pending in self._rounds:
            # A confirmation says nothing about rounds that started after its probe was sent.
            if pending.number <= message.number:
                pending.confirmed_by.add(peer)
        self._finish_confirmed_rounds()
        self.tick()

    def _finish_confirmed_rounds(self) -> None:
        state, rounds = self._state, self._rounds
        while rounds and len(rounds[0].confirmed_by & state.peers) + 1 >= state.quorum_size:
            done = rounds.popleft()
            was_fast = self._clock() - done.sent_at_s < PIPELINE_INTERVAL_S
            self._fastest = frozenset(done.confirmed_by if was_fast else ())
            _run_callbacks(done.callbacks, done.index if state.is_leader and state.term == done.term else None)

    def receive_request(self, peer: str, message: m.ReadIndexRequest) -> None:
        """Treat a follower's request like a local read, or respond with None if this node is not the leader."""
        if not self._state.is_leader:
            self._emit(peer, m.ReadIndexAnswer(self._state.term, message.number, None))
            return
        self.request(lambda index: self._emit(peer, m.ReadIndexAnswer(self._state.term, message.number, index)))
        self.tick()

    # --- follower ------------------------------------------------------------------------------------------------

    def _request_index_from_leader(self) -> None:
        leader = self._state.leader_id
        callbacks, self._waiting = self._waiting, []
        if leader is None or leader == self._state.me:
            _run_callbacks(callbacks, None)
            return
        self._last_number += 1
        self._requests.append(_PendingReadIndexRequest(self._last_number, leader, self._clock(), callbacks))
        self._emit(leader, m.ReadIndexRequest(self._state.term, self._last_number))

    def _fail_or_retry_requests(self) -> None:
        newest, late_s = self._requests[-1], self._clock() - self._retry_interval_s
        if self._state.leader_id == newest.leader and newest.sent_at_s >= late_s:
            return
        if self._state.leader_id == newest.leader and self._state.leader_heard_s >= late_s:
            # The leader is alive but may be distant. Reuse the number, so that its first response still counts.
            newest.sent_at_s = self._clock()
            self._emit(newest.leader, m.ReadIndexRequest(self._state.term, newest.number))
        else:
            _fail_all(self._requests)

    def receive_response(self, peer: str, message: m.ReadIndexAnswer) -> None:
        requests = self._requests
        if not any((peer, message.number) == (request.leader, request.number) for request in requests):
            return
        while requests and requests[0].number <= message.number:
            _run_callbacks(requests.popleft().callbacks, message.index)
        self.tick()


def _fail_all(pending: deque[_LeadershipConfirmationRound] | deque[_PendingReadIndexRequest]) -> None:
    while pending:
        _run_callbacks(pending.popleft().callbacks, None)


def _run_callbacks(callbacks: list[ReadIndexCallback], index: int | None) -> None:
    for callback in callbacks:
        callback(index)
