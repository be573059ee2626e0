"""Binds members to their data directories, and notices when this member's directory is new or rolled back."""

from collections.abc import Callable
from contextlib import suppress

from raftfs.server.consensus import messages as m
from raftfs.server.consensus.core.raft import Raft
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.recovery.rejoin import RejoinState
from raftfs.server.consensus.steady_state import SteadyState
from raftfs.server.consensus.transport.peer_port import PeerTransport
from raftfs.server.consensus.transport.roster import Roster


class MemberIdentity:
    def __init__(
        self,
        *,
        raft: Raft,
        journal: Journal,
        roster: Roster,
        mark: RejoinState,
        transport: PeerTransport,
        steady: SteadyState,
        wall_ms: Callable[[], int],
        request_tick: Callable[[], None],
        fail: Callable[[BaseException], None],
    ) -> None:
        self._raft = raft
        self._journal = journal
        self._roster = roster
        self._mark = mark
        self._transport = transport
        self._steady = steady
        self._wall_ms = wall_ms
        self._request_tick = request_tick
        self._fail = fail

    def bind_members_to_data_dirs(self) -> None:
        """As leader, propose a configuration that records the data directory UUID of each newly connected member."""
        if self._roster.checks_uuids and self._raft.state.is_leader:
            bound = self._roster.configuration_with_uuids(self._transport.connected)
            if bound != self._raft.configuration:
                with suppress(ValueError):  # another change is not committed yet: retry at the next tick
                    self._raft.propose_configuration(bound)

    def check_for_rollback(self, position: m.LogPosition) -> None:
        """Start a rejoin if this member's log is behind the position that another member reports for it."""
        try:
            if self._raft.rollback.start_rejoin_if_rolled_back(position):
                self._roster.positions.rollback_ms = self._wall_ms()
                self._roster.positions.on_change()
                self._steady.leave()
                self._request_tick()
        except Exception as error:
            self._fail(error)

    def has_no_data(self) -> bool:
        """Return True if this node has neither voted nor received the log since its data directory was created."""
        return self._journal.last_index <= 1 and self._raft.state.term == 0 and self._mark.stage is None
