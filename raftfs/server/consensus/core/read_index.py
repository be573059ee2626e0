"""ReadIndex, the protocol that makes reads linearizable (Raft dissertation, section 6.4). Sans-IO.

Once an entry of its term is committed, the leader records its commit index and has a majority confirm that there is no
newer leader. A read that waits until this index is applied sees every change acknowledged before the read started. A
follower requests the index from the leader. Waiting reads share a round, but never one that started before them.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from raftfs.server.consensus import messages as m
from raftfs.server.consensus.raft_state import RaftContext

ReadIndexCallback = Callable[[int | None], None]
"""Receives the read index, or None if no leader could provide one."""


class _LeadershipConfirmationRound(msgspec.Struct):
    """A commit index that the leader holds back until a majority has confirmed that there is no newer leader."""

    number: int
    term: int
    index: int
    sent_at_s: float
    callbacks: list[ReadIndexCallback]
    confirmed_by: set[str] = msgspec.field(default_factory=set)


class _PendingReadIndexRequest(msgspec.Struct):
    """A follower's request for a read index that awaits the leader's response."""

    number: int
    leader: str
    sent_at_s: float
    callbacks: list[ReadIndexCallback]


class ReadIndex:
    """The leader's and the follower's side of ReadIndex. At most one round and one request are pending at a time."""

    def __init__(self, context: RaftContext) -> None:
        self._state, _, self._emit, self._clock, _, _ = context
        self._retry_interval_s = context.retry_interval_s
        # Numbers increase across restarts, so a late response to an earlier process never matches a current request.
        self._last_number = int(self._clock() * 1e9)
        self._waiting: list[ReadIndexCallback] = []  # reads that arrived after the pending round or request
        self._round: _LeadershipConfirmationRound | None = None  # only on the leader
        self._pending_request: _PendingReadIndexRequest | None = None  # only on a follower

    def __repr__(self) -> str:
        return f"<ReadIndex, {self._round or self._pending_request}, {len(self._waiting)} reads after it>"

    def request(self, callback: ReadIndexCallback) -> None:
        """Queue a request for the next ``tick``. ``callback`` later receives the read index, or None on failure."""
        self._waiting.append(callback)

    def tick(self) -> None:
        """Obtain a read index for waiting reads. Retry an overdue attempt, or fail it if the leader is gone."""
        self._fail_or_retry_round()
        self._fail_or_retry_request()
        if not self._waiting:
            return
        if self._state.is_leader:
            if self._round is None and self._state.leads_with_committed_term:
                self._start_round()
        elif self._pending_request is None:
            self._request_index_from_leader()

    @property
    def next_deadline_s(self) -> float:
        """The time at which ``tick`` must be called even if no response arrives."""
        pending = self._pending_request if self._round is None else self._round
        return float("inf") if pending is None else pending.sent_at_s + self._retry_interval_s

    def close(self) -> None:
        """Complete all waiting callbacks with None."""
        for callbacks in (self._waiting, *(x.callbacks for x in (self._round, self._pending_request) if x is not None)):
            _run_callbacks(callbacks, None)
        self._waiting, self._round, self._pending_request = [], None, None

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
        self._last_number += 1
        callbacks, self._waiting = self._waiting, []
        self._round = _LeadershipConfirmationRound(
            self._last_number, self._state.term, self._state.commit_index, self._clock(), callbacks
        )
        for peer in self._state.peers:
            self._emit(peer, m.Probe(self._state.term, self._last_number))
        self._finish_round_if_confirmed()

    def _fail_or_retry_round(self) -> None:
        current = self._round
        if current is None:
            return
        if not self._state.is_leader or self._state.term != current.term:
            self._round = None
            _run_callbacks(current.callbacks, None)
        elif self._clock() - current.sent_at_s > self._retry_interval_s:
            # Probes can be lost with their connections. A response to a repeated probe is equally valid.
            current.sent_at_s = self._clock()
            for peer in self._state.peers - current.confirmed_by:
                self._emit(peer, m.Probe(current.term, current.number))
            # The missing confirmations may belong to members that have since been removed.
            self._finish_round_if_confirmed()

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
        current = self._round
        if current is None or (message.number, message.term) != (current.number, current.term):
            return
        if peer in self._state.peers:
            current.confirmed_by.add(peer)
        self._finish_round_if_confirmed()

    def _finish_round_if_confirmed(self) -> None:
        current = self._round
        assert current is not None
        if len(current.confirmed_by & self._state.peers) + 1 < self._state.quorum_size:
            return
        self._round = None
        still_leads = self._state.is_leader and self._state.term == current.term
        _run_callbacks(current.callbacks, current.index if still_leads else None)
        self.tick()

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
        self._pending_request = _PendingReadIndexRequest(self._last_number, leader, self._clock(), callbacks)
        self._emit(leader, m.ReadIndexRequest(self._state.term, self._last_number))

    def _fail_or_retry_request(self) -> None:
        request, late_s = self._pending_request, self._clock() - self._retry_interval_s
        if request is None or (self._state.leader_id == request.leader and request.sent_at_s >= late_s):
            return
        if self._state.leader_id == request.leader and self._state.leader_heard_s >= late_s:
            # The leader is alive but may be distant. Reuse the number, so that its first response still counts.
            request.sent_at_s = self._clock()
            self._emit(request.leader, m.ReadIndexRequest(self._state.term, request.number))
        else:
            self._pending_request = None
            _run_callbacks(request.callbacks, None)

    def receive_response(self, peer: str, message: m.ReadIndexAnswer) -> None:
        request = self._pending_request
        if request is None or (peer, message.number) != (request.leader, request.number):
            return
        self._pending_request = None
        _run_callbacks(request.callbacks, message.index)
        self.tick()


def _run_callbacks(callbacks: list[ReadIndexCallback], index: int | None) -> None:
    for callback in callbacks:
        callback(index)
