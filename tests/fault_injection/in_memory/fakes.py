"""In-memory consensus, transport and clock, for tests of the service layer.

``FakeLog`` is the replicated log of all members, each of which applies its commands to a real state machine.
``FakeNetwork`` connects the members. Members can be stopped or partitioned, requests can hang, and responses can be
lost. Nothing is durable, and there are no elections: the test chooses the leader.
"""

import asyncio
import errno
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from raftfs.common.disk.fsync import Kernel
from raftfs.common.disk.space import Volume
from raftfs.errors import Conflict, InvalidRequest, NotLeader, Unavailable, UnknownOutcome
from raftfs.server.consensus import ClusterClock, Configuration, ConsensusStatus, PeerStatus
from raftfs.server.consensus.log.write_latency import WriteLatency
from raftfs.server.consensus.raft_state import RaftState
from raftfs.server.consensus.transport.link_state import BulkTransferState
from raftfs.server.service.caller import CallerScope
from raftfs.server.service.context import Buffer, Clock, PeerRequestHandler
from raftfs.server.state import StateMachine
from raftfs.server.state.commands import Result


class ManualClock:
    def __init__(self, wall_ms: int = 1_700_000_000_000) -> None:
        self._wall_ms = wall_ms
        self._monotonic_s = 1000.0

    def monotonic(self) -> float:
        return self._monotonic_s

    def boottime(self) -> float:
        return self._monotonic_s

    def wall_ms(self) -> int:
        return self._wall_ms

    def advance(self, seconds: float) -> None:
        self._monotonic_s += seconds
        self._wall_ms += round(seconds * 1000)

    def step_wall_clock(self, offset_ms: int) -> None:
        """Step the wall clock by ``offset_ms``. Also advance time briefly, so that the leader rereads the clocks."""
        self.advance(0.02)
        self._wall_ms += offset_ms


class WatchedKernel(Kernel):
    """Real fsync and rename calls for ``raftfs.common.disk.fsync.simulated``, each preceded by ``on_call(kind, path)``.
    ``kind`` is "data", "directory" or "replace". The hook sees the disk as a power cut would leave it."""

    def __init__(self, on_call: Callable[[str, Path], object]) -> None:
        self._on_call = on_call

    def sync_data(self, fd: int, path: Path) -> None:
        self._on_call("data", path)
        super().sync_data(fd, path)

    def sync_directory(self, fd: int, path: Path) -> None:
        self._on_call("directory", path)
        super().sync_directory(fd, path)

    def replace(self, source: Path, target: Path) -> None:
        self._on_call("replace", target)
        super().replace(source, target)


class FakeVolume(Volume):
    """An in-memory volume for ``raftfs.common.disk.space``. Tests set ``free_bytes`` to simulate other disk usage."""

    def __init__(self, free_bytes: int = 2**40, total_bytes: int = 2**40) -> None:
        self.free_bytes, self.total_bytes, self._reserved_bytes = free_bytes, total_bytes, 0

    def free_and_total_bytes(self, folder: Path) -> tuple[int, int]:
        return self.free_bytes, self.total_bytes

    def free_and_total_inodes(self, folder: Path) -> tuple[int, int] | None:
        return None

    def allocated_bytes(self, path: Path) -> int:
        return self._reserved_bytes

    def set_allocation(self, path: Path, size: int) -> None:
        if size - self._reserved_bytes > self.free_bytes:
            raise OSError(errno.ENOSPC, "no space left on the disk in memory")
        self.free_bytes, self._reserved_bytes = self.free_bytes + self._reserved_bytes - size, size


class FakeNetwork:
    """The network between the members. Members in ``down`` are unreachable, and pairs in ``cut`` are partitioned.

    ``block(peer, kind)`` makes requests of one kind hang at ``peer`` until ``unblock``. With ``done=True`` the peer
    processes the requests, and only its responses hang. ``in_flight`` and ``peak_in_flight`` count the request bytes
    per peer. ``requests`` and ``processed`` count the requests by (peer, kind).
    """

    def __init__(self, members: Sequence[str]) -> None:
        self.members = list(members)
        self.down: set[str] = set()
        self.emptied: set[str] = set()  # members in ``down`` at whose address a node without data runs
        self.cut: set[frozenset[str]] = set()
        self.corrupting_peers: set[str] = set()
        self.bytes_per_s: float | None = None  # the rate that every link reports; it delays nothing
        self.in_flight: Counter[str] = Counter()
        self.peak_in_flight: Counter[str] = Counter()
        self.requests: Counter[tuple[str, str]] = Counter()
        self.processed: Counter[tuple[str, str]] = Counter()
        self.handlers: dict[tuple[str, str], PeerRequestHandler] = {}
        self._blocked: dict[tuple[str, str], tuple[asyncio.Event, bool]] = {}

    def can_reach(self, a: str, b: str) -> bool:
        return a == b or not ({a, b} & self.down or frozenset((a, b)) in self.cut)

    def has_majority(self, member: str) -> bool:
        reached = sum(self.can_reach(member, other) for other in self.members)
        return member not in self.down and reached > len(self.members) // 2

    def block(self, peer: str, kind: str, *, done: bool = False) -> None:
        self._blocked[peer, kind] = asyncio.Event(), done

    def unblock(self, peer: str, kind: str) -> None:
        self._blocked.pop((peer, kind))[0].set()

    def corrupt_responses(self, peer: str) -> None:
        self.corrupting_peers.add(peer)

    async def deliver(self, source: str, peer: str, kind: str, payload: bytes) -> bytes:
        self._require_reachable(source, peer)
        handler = self.handlers.get((peer, kind))
        if handler is None:
            if any(name == peer for name, _ in self.handlers):
                raise InvalidRequest(f"requests of kind {kind!r} are not known here")
            raise Unavailable(f"{peer} was never started")
        self.requests[peer, kind] += 1
        self.in_flight[peer] += len(payload)
        self.peak_in_flight[peer] = max(self.peak_in_flight[peer], self.in_flight[peer])
        try:
            released, done = self._blocked.get((peer, kind), (None, False))
            if released is not None and not done:
                await released.wait()
            self._require_reachable(source, peer)
            with CallerScope(None):  # no caller crosses a real network
                response = bytes(await handler(source, memoryview(payload)))
            self.processed[peer, kind] += 1
            if released is not None and done:
                await released.wait()
            self._require_reachable(source, peer)
        finally:
            self.in_flight[peer] -= len(payload)
        return bytes(byte ^ 1 for byte in response[:1]) + response[1:] if peer in self.corrupting_peers else response

    def _require_reachable(self, source: str, peer: str) -> None:
        if not self.can_reach(source, peer):
            raise Unavailable(f"{peer} cannot be reached")


class FakeTransport:
    def __init__(self, network: FakeNetwork, me: str) -> None:
        self._network, self._me = network, me

    def set_handler(self, kind: str, handler: PeerRequestHandler) -> None:
        self._network.handlers[self._me, kind] = handler

    async def request(self, peer: str, kind: str, payload: bytes | Sequence[Buffer], *, timeout_s: float) -> bytes:
        body = payload if isinstance(payload, bytes) else b"".join(payload)
        try:
            async with asyncio.timeout(timeout_s):
                await asyncio.sleep(0)
                return await self._network.deliver(self._me, peer, kind, body)
        except TimeoutError:
            raise Unavailable(f"{peer} did not answer in {timeout_s:g} s") from None

    async def request_view(self, peer: str, kind: str, payload: bytes, *, timeout_s: float) -> memoryview:
        return memoryview(await self.request(peer, kind, payload, timeout_s=timeout_s))

    def describe_missing_bbr(self) -> str | None:
        return None

    def connected(self, peer: str) -> bool:
        return self._network.can_reach(self._me, peer)

    def has_lost_data_directory(self, peer: str) -> bool:
        return peer in self._network.emptied

    def link_state(self, peer: str) -> BulkTransferState:
        return BulkTransferState(bytes_per_s=self._network.bytes_per_s)


class FakeLog:
    """An in-memory replicated log. If the leader has a majority, an entry is committed immediately and applied on every
    member that the leader can reach.

    Members in ``slow`` are connected but receive no entries. The next ``responses_to_drop`` proposals are applied but
    reported as having an unknown outcome. While ``uncommitted`` is a list, proposals go there and time out.
    ``barriers`` counts the read barriers. While ``barrier_release`` is an event, a barrier that has caught up waits for
    it before it returns. Members behind ``compacted_index`` are reported as needing a state snapshot.
    """

    def __init__(
        self,
        network: FakeNetwork,
        machines: Mapping[str, StateMachine],
        leader: str,
        configuration: Configuration | None = None,
    ) -> None:
        self.network, self.machines = network, machines
        self.leader: str | None = leader
        self.term = 1
        self.entries: list[tuple[int, bytes]] = []
        self.responses_to_drop = self.barriers = self.compacted_index = 0
        self.uncommitted: list[bytes] | None = None
        self.barrier_release: asyncio.Event | None = None
        self.slow: set[str] = set()
        self.configuration = configuration or Configuration.from_ids(network.members)
        self.last_change_timeout_s = 0.0

    def set_leader(self, leader: str | None) -> None:
        """Start a new term with this leader, or without a leader if it is None."""
        self.leader, self.term = leader, self.term + 1

    def append(self, leader: str, command: bytes) -> Result:
        """Commit a command, apply it, and return the leader's result."""
        if self.uncommitted is not None:
            self.uncommitted.append(command)
            raise UnknownOutcome("the entry was not committed in time")
        self.entries.append((self.term, command))
        reached = [name for name in self.machines if name not in self.slow and self.network.can_reach(leader, name)]
        results = {member: self.catch_up(member) for member in reached}
        if self.responses_to_drop:
            self.responses_to_drop -= 1
            raise UnknownOutcome("the answer was lost")
        last = results[leader]
        assert last is not None
        return last

    def catch_up(self, member: str) -> Result | None:
        """Apply all entries that a member lacks, and return the last result."""
        machine = self.machines[member]
        last = None
        for index in range(machine.applied_index + 1, len(self.entries) + 1):
            term, command = self.entries[index - 1]
            last = machine.apply(index, term, [command])[0]
            if machine.pacer.needs_emptying:
                machine.pacer.empty_if_too_large()
        return last


class FakeRetainedLog:
    def __init__(self, log: FakeLog, me: str) -> None:
        self._log = log
        self._me = me
        self.retained_index: int | None = None

    @property
    def durable_log_segments(self) -> list[tuple[Path, int | None]]:
        return []

    def log_bytes_after(self, index: int) -> int:
        return sum(len(command) for _, command in self._log.entries[index:])

    def is_compacted(self, index: int) -> bool:
        return index < self._log.compacted_index

    def schedule_segment_deletion(self, path: Path) -> None:
        raise NotImplementedError("there is no file")

    def seal_log_segment_containing(self, index: int) -> int | None:
        raise NotImplementedError("there is no file")

    def schedule_log_expiry(self, below: int) -> None:
        raise NotImplementedError("there is no file")

    def retain_log_from(self, index: int | None) -> None:
        """Record ``index`` for tests to inspect. All entries are retained anyway: this log is never compacted."""
        self.retained_index = index

    def request_log_compaction(self, segment_bytes: int) -> None:
        """Do nothing: the in-memory log has no segments."""

    @property
    def log_retained_from_index(self) -> int:
        return self._log.machines[self._me].applied_index


class FakeLeadership:
    def __init__(self, log: FakeLog, me: str, clock: Clock) -> None:
        self._log = log
        self._me = me
        self._clock = clock
        self._leader_contact_s: float | None = None
        self._successor_ranks: Mapping[str, int] = {}

    async def transfer_leadership(self, *, timeout_s: float, to: str | None = None) -> bool:
        others = [name for name in self._log.network.members if name != self._me]
        others.sort(key=lambda name: self._successor_ranks.get(name, 0))
        self._log.set_leader(to or (others[0] if others else self._me))
        return self._log.leader != self._me

    def set_successor_ranks(self, ranks: Mapping[str, int]) -> None:
        self._successor_ranks = ranks

    def set_storage_fault(self, has_fault: bool) -> None:
        """Do nothing: there are no elections."""

    def since_leader_contact_s(self) -> float | None:
        if self.can_reach_leader():
            self._leader_contact_s = self._clock.monotonic()
        return None if self._leader_contact_s is None else self._clock.monotonic() - self._leader_contact_s

    def can_reach_leader(self) -> bool:
        leader = self._log.leader
        network = self._log.network
        return leader is not None and network.can_reach(self._me, leader) and network.has_majority(leader)


class FakeConsensus:
    """One member's view of a ``FakeLog``."""

    def __init__(self, log: FakeLog, me: str, clock: Clock) -> None:
        self._log, self._me, self._clock = log, me, clock
        self._up_to_date_at_s: float | None = None
        self.retention = FakeRetainedLog(log, me)
        self.rejoin_reason: str | None = None
        self.log_latency = WriteLatency()
        self.leadership = FakeLeadership(log, me, clock)
        self.clocks = ClusterClock(RaftState(me, frozenset()), clock.monotonic, clock.wall_ms)

    async def propose(self, command: bytes, *, timeout_s: float, weight: int = 0, is_urgent: bool = False) -> Result:
        # Do not await before the append: commands must enter the log in call order.
        if not self.is_leader:
            raise NotLeader(f"{self._me} is not the leader", outcome="not_applied")
        self._require_reachable_majority()
        result = self._log.append(self._me, command)
        await asyncio.sleep(0)
        return result

    def propose_nowait(self, command: bytes, *, timeout_s: float, weight: int = 0) -> asyncio.Future[Result]:
        return asyncio.ensure_future(self.propose(command, timeout_s=timeout_s))

    async def run_between_entries[T](self, work: Callable[[StateMachine], T]) -> T:
        await asyncio.sleep(0)
        return work(self._log.machines[self._me])

    async def barrier(self, *, timeout_s: float) -> int:
        leader = self._log.leader
        self._log.barriers += 1
        await asyncio.sleep(0)
        network = self._log.network
        if leader is None or not network.can_reach(self._me, leader) or not network.has_majority(leader):
            raise Unavailable("no leader with a quorum can be reached", retry_after_s=1.0)
        self._log.catch_up(self._me)
        if self._log.barrier_release is not None:
            await self._log.barrier_release.wait()
        return self.applied_index

    @property
    def leader_id(self) -> str | None:
        return self._log.leader

    @property
    def is_leader(self) -> bool:
        return self._log.leader == self._me

    @property
    def term(self) -> int:
        return self._log.term

    @property
    def commit_index(self) -> int:
        return len(self._log.entries) if self.leadership.can_reach_leader() else self.applied_index

    @property
    def applied_index(self) -> int:
        return self._log.machines[self._me].applied_index

    @property
    def configuration(self) -> Configuration:
        return self._log.configuration

    async def change_members(self, change: Callable[[Configuration], Configuration], *, timeout_s: float) -> None:
        self._require_reachable_majority()
        self._log.last_change_timeout_s = timeout_s
        try:
            self._log.configuration = change(self.configuration)
        except ValueError as error:
            raise Conflict(str(error), outcome="not_applied", retry_after_s=1.0) from None

    def set_watched(self, is_watched: bool) -> None:
        """Do nothing: entries are applied at once."""

    def invalidate_state(self, reason: str) -> None:
        self.rejoin_reason = reason

    def fail(self, error: BaseException) -> None:
        raise error

    @property
    def members_awaited_before_voting(self) -> list[str]:
        return []

    def staleness_s(self) -> float | None:
        if self.leadership.can_reach_leader() and self.applied_index == len(self._log.entries):
            self._up_to_date_at_s = self._clock.monotonic()
        return None if self._up_to_date_at_s is None else self._clock.monotonic() - self._up_to_date_at_s

    def _require_reachable_majority(self) -> None:
        if not self._log.network.has_majority(self._me):
            raise Unavailable("no quorum", outcome="not_applied", retry_after_s=1.0)

    def status(self) -> ConsensusStatus:
        peers = {
            peer: PeerStatus(self._log.network.can_reach(self._me, peer), self._log.machines[peer].applied_index, None)
            for peer in self._log.network.members
            if peer != self._me
        }
        return ConsensusStatus(
            self.term,
            self.leader_id,
            self.is_leader,
            self.commit_index,
            self.applied_index,
            self.leadership.can_reach_leader(),
            peers,
        )
