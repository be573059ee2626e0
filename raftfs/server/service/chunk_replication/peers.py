"""One record per peer, and all decisions that depend on it. No I/O; the clock is passed in.

Transfers report events to ``PeerTable``, which answers three questions: who gets a chunk, along which chain, and
whether the sender must wait. The answers affect only speed: ``write_quorum`` alone decides when a chunk is durable,
and uses skipped members if it needs them. ``docs/design/relaying.md`` explains the rules.
"""

import enum
import itertools
import logging
import math
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final, NamedTuple, Protocol

from raftfs import limits
from raftfs.common.net.overload import AdaptiveTimeout
from raftfs.server.consensus import Configuration
from raftfs.server.consensus.transport.link_state import BulkTransferState

_log = logging.getLogger(__name__)

GROUP_S_MAX: Final = 0.5  # how long a chunk may wait for its fsync group
PEER_BYTES_TRAILING_MAX: Final = limits.UPLOAD_BYTES_IN_FLIGHT_MAX  # still to send after a majority has stored them
CHUNK_PASSED_OVER_S: Final = 30.0  # a silent or full member gets no new chunks for this long, if others can take them


# --- thresholds ------------------------------------------------------------------------------------------------------

# Silence.
_SILENCE_S: Final = limits.CHUNK_SILENCE_S_MAX
_SKIP_S: Final = CHUNK_PASSED_OVER_S  # how long an unresponsive or full member gets no new chunks
_ACTIVITY_WINDOW_S: Final = 1.5  # a link stays active this long after bytes moved, to bridge a group's fsync
_RECENT_S: Final = 10.0  # a transfer may still be under way this long after its bytes last moved
_PATIENCE_S: Final = 1.0  # a chunk is watched for this long before its chain is changed
_HOP_PATIENCE_S: Final = 2.0  # the first report of a pull takes two round trips

# Rates.
_SLOW_BYTES_PER_S: Final = limits.CHUNK_BYTES / _SILENCE_S
_OUTPACED_FACTOR: Final = 4  # a link is outpaced if another is this many times faster
_BYTES_PER_S_MAX: Final = 125e6  # above 1 Gbit/s, the rate of one chunk reflects CPU scheduling rather than the link
_CHUNKS_PER_MEASUREMENT: Final = 64

# The order of a chain.
_DELAYER_WEIGHT: Final = 0.5
_UPLOADER_WEIGHT: Final = 0.6
_BACKLOG_CHUNKS_MAX: Final = 4  # more than another member has

# Hops, the links between neighbors in a chain.
_SUSPENSION_S_MIN: Final = 30.0
_SUSPENSION_S_MAX: Final = 3600.0
_SUSPENSION_GROWTH: Final = 4

# Queues, as the time that a link needs to carry them.
_QUEUED_S_MAX: Final = 2.0  # uploads pause above this
_FETCH_QUEUE_S_MAX: Final = 4.0


class Links(Protocol):
    """The state of the links, as the transport has observed it. Reading it causes no I/O."""

    def connected(self, peer: str) -> bool: ...
    def link_state(self, peer: str) -> BulkTransferState: ...


class Verdict(enum.Enum):
    """A conclusion about a member. The value describes it in the log."""

    UNRESPONSIVE = "skipped as unresponsive"  # by reads and new chunks
    OUTPACED = "skipped for its slow link"  # by reads, new chunks and chains
    FULL = "skipped as full"  # by new chunks
    UNCHAINED = "left out of relay chains"


class Suspension(NamedTuple):
    until_s: float = -math.inf
    duration_s: float = 0.0


@dataclass
class PeerHistory:
    """The rates and verdicts of a member. They are discarded when the member is replaced, moved or removed."""

    verdicts: dict[Verdict, float] = field(default_factory=dict)  # → when it expires
    bytes_per_s: float = 0.0  # of the last direct transfer, however old; 0 until the link is measured
    measured_turn: int = 0  # orders the members by the age of that rate
    delayed_turn: int = 0  # orders the members by when they last delayed others; 0 if it never did
    relayed_s: float = -math.inf  # when it last reported bytes from a relay
    relayed_bytes_per_s: float | None = None  # in that report
    suspensions: dict[str, Suspension] = field(default_factory=dict)  # by the hop's other end, which has the same entry


@dataclass
class Peer:
    """The record of a member. Each count is decremented by the transfer that incremented it."""

    history: PeerHistory = field(default_factory=PeerHistory)
    pending_requests: int = 0
    waiting_since_s: float = 0.0  # its last response, or the request that ended an idle period
    backlog: int = 0  # relayed chunks that have arrived there, and wait for its disk
    trailing_bytes: int = 0  # in flight for writes that have already succeeded
    queued_behind: Counter[str] = field(default_factory=Counter)  # first member of a chain → chunks that it waits for


class WatchedChunk(NamedTuple):
    """A chunk that has not reached a member of its chain yet. The times count only while the leader was running, so
    that a pause of its own event loop is not blamed on a member."""

    member: str
    chain: Sequence[str]
    source: str | None  # the member that it pulls from; None if the leader sends the bytes
    size: int
    is_ordered: bool
    watched_s: float
    idle_s: float  # since this chunk, or one ahead of it, last moved


class PullReport(NamedTuple):
    """A member's report that bytes of a chunk are arriving from ``source``."""

    member: str
    source: str
    size: int
    elapsed_s: float  # since it was told to pull the chunk
    bytes_per_s: float


def _log_verdict(member: str, change: str, reason: str) -> None:
    """Every change of a verdict passes here, but a renewal does not."""
    _log.info("member %s %s: %s", member, change, reason)


def _identity(configuration: Configuration, member: str) -> tuple[str, str] | None:
    """Return the member's data directory and address; None if it is not in the configuration."""
    record = configuration.get(member)
    return None if record is None else (record.uuid, record.peer)


def _is_outpaced(bytes_per_s: float, other_bytes_per_s: float, sharing: float = 1.0) -> bool:
    """Return True if a link is much slower than another, even if it was measured while ``sharing`` transfers divided
    the sender's bandwidth."""
    return bytes_per_s * sharing * _OUTPACED_FACTOR < other_bytes_per_s


def _is_overdue(size: int, elapsed_s: float, other_bytes_per_s: float) -> bool:
    """Return True if another link would have carried a chunk several times by now. A low rate alone is no reason to
    send a chunk twice: half a second in which a machine was busy is enough to cause it."""
    return elapsed_s >= _PATIENCE_S and _is_outpaced(size / elapsed_s, other_bytes_per_s)


class PeerTable:
    """The records of all members. This node has one too, because its own disk can be unresponsive."""

    def __init__(
        self,
        me: str,
        links: Links,
        *,
        now: Callable[[], float],
        get_configuration: Callable[[], Configuration],
        is_own_disk_full: Callable[[], bool],
    ) -> None:
        self._me = me
        self._links = links
        self._now = now
        self._get_configuration = get_configuration
        self._is_own_disk_full = is_own_disk_full
        self._peers = defaultdict[str, Peer](Peer)
        self._configuration = Configuration(())  # that the histories belong to
        self._turns = itertools.count(1)
        self._recent_latency = AdaptiveTimeout(now)  # of each chunk's fastest member
        self._last_response_s = 0.0  # from any member
        self._chunks_since_measurement = 0
        self.silence_timeout_s = _SILENCE_S

    def __repr__(self) -> str:
        return f"<PeerTable of {self._me}, {len(self._peers)} records>"

    def other_members(self) -> list[str]:
        return [member.id for member in self._get_configuration().members if member.id != self._me]

    def _records(self) -> defaultdict[str, Peer]:
        """Return the records, after resetting those of members that have been replaced. Nothing else reads them."""
        configuration = self._get_configuration()
        if configuration is not self._configuration:
            previous = self._configuration
            self._configuration = configuration
            for member in self._peers:
                if _identity(previous, member) != _identity(configuration, member):
                    self._reset(member)
        return self._peers

    def _reset(self, member: str) -> None:
        """Discard the member's history. Its counts stay, because their transfers have yet to end."""
        peer = self._peers[member]
        reason = "it was replaced, moved or removed"
        for verdict in [*peer.history.verdicts]:
            self._lift_verdict(member, verdict, reason)
        for other in [*peer.history.suspensions]:
            self._lift_suspension(other, member, reason)
        peer.history = PeerHistory()
        peer.waiting_since_s = self._now()

    def _history(self, member: str) -> PeerHistory:
        return self._records()[member].history

    # --- events ------------------------------------------------------------------------------------------------------

    @contextmanager
    def track_request(self, member: str) -> Iterator[None]:
        """Count the ``with`` block as a pending request to the member, and a normal exit as its response."""
        peer = self._records()[member]
        if not peer.pending_requests:
            peer.waiting_since_s = self._now()
        peer.pending_requests += 1
        try:
            yield
            peer.waiting_since_s = self._last_response_s = self._now()
        finally:
            peer.pending_requests -= 1

    @contextmanager
    def track_relay_wait(self, member: str, first: str) -> Iterator[None]:
        """Count the ``with`` block as a chunk for the member that takes the link to ``first``."""
        peer = self._records()[member]
        peer.queued_behind[first] += 1
        try:
            yield
        finally:
            peer.queued_behind[first] -= 1

    def record_relay_progress(self, member: str, bytes_per_s: float | None) -> None:
        history = self._history(member)
        history.relayed_s = self._now()
        history.relayed_bytes_per_s = bytes_per_s

    def record_backlog(self, member: str, change: int) -> None:
        self._records()[member].backlog += change

    def record_trailing_bytes(self, member: str, change: int) -> None:
        self._records()[member].trailing_bytes += change

    def record_large_chunk_stored(self, member: str) -> None:
        self._lift_verdict(member, Verdict.UNCHAINED, "it has stored a large chunk")
        self._update_rates([member])

    def record_first_replica(self, took_s: float) -> None:
        """Record the latency of the first member to store a chunk that was sent to several. It indicates the load."""
        self._recent_latency.record_delay(took_s)

    def record_late_replica(self, member: str) -> None:
        """Record that a write waited ``silence_timeout_s`` for a member's replica. It is not held against the member
        if all members are late, or if its link is slow (links are compared separately)."""
        if self._load_allowance_s() < self.silence_timeout_s and not self.is_slow(member):
            self._pass_verdict(member, Verdict.UNRESPONSIVE, _SKIP_S, "a write waited too long for its replica")

    def record_overtaken(self, member: str) -> None:
        """Record that another member has served a read for which this one was asked first."""
        if self.is_silent(member):
            self._pass_verdict(member, Verdict.UNRESPONSIVE, _SKIP_S, "it was silent during a read")

    def record_full(self, member: str) -> None:
        self._pass_verdict(member, Verdict.FULL, _SKIP_S, "it has no space for a chunk")

    def record_hop_failure(self, source: str, member: str, reason: str) -> None:
        """Avoid a hop for a while, and for longer each time that it fails again."""
        now_s = self._now()
        previous = self._history(member).suspensions.get(source, Suspension())
        if now_s < previous.until_s:
            return
        duration_s = _SUSPENSION_S_MIN
        if now_s < previous.until_s + _SUSPENSION_S_MAX:
            duration_s = min(previous.duration_s * _SUSPENSION_GROWTH, _SUSPENSION_S_MAX)
        suspension = Suspension(now_s + duration_s, duration_s)
        self._history(member).suspensions[source] = suspension
        self._history(source).suspensions[member] = suspension
        _log_verdict(member, f"exchanges no relayed chunks with {source} for {duration_s:g} s", reason)

    def _record_delay(self, member: str) -> None:
        self._history(member).delayed_turn = next(self._turns)

    def _update_rates(self, members: Iterable[str]) -> None:
        for member in members:
            if rate := self._links.link_state(member).bytes_per_s:
                history = self._history(member)
                history.bytes_per_s = min(rate, _BYTES_PER_S_MAX)
                history.measured_turn = next(self._turns)

    # --- verdicts ----------------------------------------------------------------------------------------------------

    def _pass_verdict(self, member: str, verdict: Verdict, duration_s: float, reason: str) -> None:
        if member not in self._members_with(verdict):
            _log_verdict(member, f"is {verdict.value}", reason)
        self._history(member).verdicts[verdict] = self._now() + duration_s

    def _lift_verdict(self, member: str, verdict: Verdict, reason: str) -> None:
        if self._history(member).verdicts.pop(verdict, None) is not None:
            _log_verdict(member, f"is no longer {verdict.value}", reason)

    def _lift_suspension(self, source: str, member: str, reason: str) -> None:
        """Use the hop again, and forget its earlier failures."""
        if self.is_hop_suspended(source, member):
            _log_verdict(member, f"may exchange relayed chunks with {source} again", reason)
        self._history(member).suspensions.pop(source, None)
        self._history(source).suspensions.pop(member, None)

    def _members_with(self, verdict: Verdict) -> set[str]:
        """Return the members that have the verdict, and lift it from those for which it has expired."""
        members = set()
        for member, peer in self._records().items():
            until_s = peer.history.verdicts.get(verdict)
            if until_s is None:
                continue
            if self._now() < until_s:
                members.add(member)
            else:
                self._lift_verdict(member, verdict, "it is tried again")
        return members

    # --- progress and rates ------------------------------------------------------------------------------------------

    def last_activity_s(self, members: Iterable[str]) -> float:
        """Return when bytes last moved between this node and any of the members, directly or through a relay."""
        latest_s = -math.inf
        for member in members:
            direct_s = self._links.link_state(member).last_activity_s
            latest_s = max(latest_s, direct_s, self._history(member).relayed_s)
        return latest_s

    def is_recent_activity(self, moved_s: float) -> bool:
        return self._now() - moved_s < _ACTIVITY_WINDOW_S

    def is_silent(self, member: str, allowance_s: float = 0.0) -> bool:
        """Return True if the member owes a response, and has neither responded nor moved bytes for
        ``silence_timeout_s``. A decision that is costly if it is wrong waits ``allowance_s`` longer."""
        if not self._records()[member].pending_requests:
            return False
        return self._now() - self._last_progress_s(member) >= self.silence_timeout_s + allowance_s

    def _last_progress_s(self, member: str) -> float:
        return max(self._records()[member].waiting_since_s, self.last_activity_s([member]))

    def _load_allowance_s(self) -> float:
        return limits.LATE_TIMES * self._recent_latency.recent_delay_s()

    def is_slow(self, member: str) -> bool:
        """Return True if the member's link carries less than one chunk per second."""
        return self._recent_bytes_per_s(member) < _SLOW_BYTES_PER_S

    def is_slow_and_active(self, member: str) -> bool:
        return self.is_active(member) and self.is_slow(member)

    def slow_members(self) -> list[str]:
        return [*filter(self.is_slow, self.other_members())]

    def is_active(self, member: str) -> bool:
        return self.is_recent_activity(self.last_activity_s([member]))

    def _recent_bytes_per_s(self, member: str) -> float:
        """Return the recent rate of transfers to the member; infinite if it is unknown."""
        history = self._history(member)
        rate = self._links.link_state(member).bytes_per_s
        if rate is None and self._now() - history.relayed_s < _RECENT_S:
            rate = history.relayed_bytes_per_s
        return rate or math.inf

    def _recent_direct_rates(self) -> dict[str, float]:
        rates = {member: self._links.link_state(member).bytes_per_s for member in self.other_members()}
        return {member: rate for member, rate in rates.items() if rate is not None}

    # --- who gets a chunk? -------------------------------------------------------------------------------------------

    def skipped_by_writes(self) -> set[str]:
        """Return the members that should get no new chunks now, if others can take them."""
        return self._full_members() | self.skipped_by_reads()

    def skipped_by_reads(self) -> set[str]:
        """Return the members that are disconnected, were recently unresponsive, or have a much slower link."""
        disconnected = {member for member in self.other_members() if not self._links.connected(member)}
        return self.unresponsive_members() | self._outpaced_members() | disconnected

    def unresponsive_members(self) -> set[str]:
        """Return the members that are silent about a request for a chunk, or recently were."""
        for member, peer in self._records().items():
            if peer.pending_requests and self.is_silent(member, self._skip_allowance_s(member)):
                self._pass_verdict(member, Verdict.UNRESPONSIVE, _SKIP_S, "it is silent")
        return self._members_with(Verdict.UNRESPONSIVE)

    def _full_members(self) -> set[str]:
        full = self._members_with(Verdict.FULL)
        if self._is_own_disk_full():
            full.add(self._me)
        return full

    def _skip_allowance_s(self, member: str) -> float:
        """Return how much of the member's silence may be due to load."""
        allowance_s = GROUP_S_MAX  # it may have waited this long for its fsync group to fill
        if self._last_response_s <= self._last_progress_s(member):  # nobody responds, so all machines may be busy
            allowance_s += (limits.LATE_WAITS_MAX - 1) * self.silence_timeout_s
        return allowance_s + self._load_allowance_s()

    def _outpaced_members(self) -> set[str]:
        """Return the members whose link is slow, and much slower than another member's link."""
        rates = self._recent_direct_rates()
        best = max(rates.values(), default=0.0)
        # A relay has this node's link to itself, whereas the other rates may date from a transfer to all members.
        sharing = max(1, len(rates) / 2)
        if best < _SLOW_BYTES_PER_S:  # slow links often share one bottleneck, which they divide unevenly for a while
            sharing *= 2
        outpaced = set()
        for member, rate in rates.items():
            if self.is_slow(member) and _is_outpaced(rate, best, sharing):
                outpaced.add(member)
                reason = f"it carries {rate / 1e6:.2f} MB/s, and another one {best / 1e6:.2f} MB/s"
                self._pass_verdict(member, Verdict.OUTPACED, math.inf, reason)
        for member in sorted(self._members_with(Verdict.OUTPACED) - outpaced):
            self._lift_verdict(member, Verdict.OUTPACED, "no recent transfer shows that it is much slower than others")
        return outpaced

    # --- along which chain? ------------------------------------------------------------------------------------------

    def plan_chains(self, targets: Sequence[str], origin: str | None = None) -> list[list[str]]:
        """Return chains of at least two ``targets`` for a large chunk that the host ``origin`` uploads. The others get
        it directly, which measures their links. The fastest member comes first, and one that has delayed others comes
        last, where nobody waits for it."""
        self._update_rates(targets)
        members = self._choose_chain_members(targets)
        lagging = [member for member in members if self._is_lagging(member, members)]
        for member in lagging:
            self._record_delay(member)
        learners = set(members) - self._get_configuration().voters  # a quorum must not wait behind them
        last = {*learners, *self._full_members(), *lagging}  # they pass nothing on
        delayers = self._recent_delayers()

        def rank(member: str) -> tuple[bool, float]:
            rate = self._history(member).bytes_per_s
            if member in delayers:
                rate *= _DELAYER_WEIGHT
            if self._links.link_state(member).host == origin:  # its link already carries the upload
                rate *= _UPLOADER_WEIGHT
            return member in last, -rate

        waiting = sorted(members, key=rank)
        chains = []
        while waiting:
            chain = [waiting.pop(0)]
            while chain[-1] not in last:
                reachable = [member for member in waiting if not self.is_hop_suspended(chain[-1], member)]
                if not reachable:
                    break
                waiting.remove(reachable[0])
                chain.append(reachable[0])
            if len(chain) > 1:
                chains.append(chain)
        return chains

    def is_hop_suspended(self, source: str, member: str) -> bool:
        return self._now() < self._history(member).suspensions.get(source, Suspension()).until_s

    def judge_relay(self, chunk: WatchedChunk) -> bool:
        """Return True if the later members of the chain should bypass this one, which then counts as a delayer."""
        later_members = chunk.chain[chunk.chain.index(chunk.member) + 1 :]
        if chunk.watched_s < _PATIENCE_S or not later_members:
            return False
        patience_s = _PATIENCE_S if chunk.source is None else _HOP_PATIENCE_S
        if chunk.idle_s >= patience_s and self.is_silent(chunk.member):
            self._pass_verdict(chunk.member, Verdict.UNCHAINED, math.inf, "it is silent")
        is_unchained = chunk.member in self._members_with(Verdict.UNCHAINED)
        waits_for_disk = not chunk.is_ordered and self._is_lagging(chunk.member, later_members)
        if is_unchained or waits_for_disk or self._is_relay_outpaced(chunk, later_members[0]):
            _log.debug("a chunk bypasses %s after %g s without progress", chunk.member, chunk.idle_s)
            self._record_delay(chunk.member)
            return True
        return False

    def judge_hop(self, chunk: WatchedChunk) -> None:
        """Suspend the chunk's hop if it carries nothing."""
        if chunk.source is not None and chunk.is_ordered and chunk.idle_s >= _HOP_PATIENCE_S:
            self.record_hop_failure(chunk.source, chunk.member, "no bytes arrive")

    def judge_pull(self, pull: PullReport) -> None:
        """Suspend a hop while the leader's own link to the member outpaces it.

        A member whose link is busy, as with an upload through its gateway, looks like a slow hop at first. The pulls
        that were given up continue to report, and end the suspension if the hop recovers or the direct transfers
        turn out to be as slow.
        """
        self._update_rates([pull.member])
        direct_bytes_per_s = self._history(pull.member).bytes_per_s
        rates = (
            f"it receives {pull.bytes_per_s / 1e6:.2f} MB/s that way, and {direct_bytes_per_s / 1e6:.2f} MB/s directly"
        )
        if not _is_outpaced(pull.bytes_per_s, direct_bytes_per_s):
            self._lift_suspension(pull.source, pull.member, rates)
        elif _is_overdue(pull.size, pull.elapsed_s, direct_bytes_per_s):
            self.record_hop_failure(pull.source, pull.member, rates)

    def _choose_chain_members(self, targets: Sequence[str]) -> list[str]:
        # A very slow link takes little of the leader's bandwidth, and direct transfers keep measuring it.
        outpaced = self._outpaced_members()
        members = [
            member
            for member in targets
            if self._links.link_state(member).can_relay and member not in outpaced and self._history(member).bytes_per_s
        ]
        if measured := self._choose_member_to_measure(members):
            members.remove(measured)
        unchained = self._members_with(Verdict.UNCHAINED)
        return [member for member in members if member not in unchained]

    def _choose_member_to_measure(self, members: Sequence[str]) -> str | None:
        """Count a chunk. Now and then, return the member with the oldest outdated rate, to get the chunk directly.
        At the end of a chain, a link that has recovered would never be noticed."""
        self._chunks_since_measurement += 1
        if self._chunks_since_measurement < _CHUNKS_PER_MEASUREMENT:
            return None
        outdated = [member for member in members if self._links.link_state(member).bytes_per_s is None]
        if not outdated:
            return None
        self._chunks_since_measurement = 0
        return min(outdated, key=lambda member: self._history(member).measured_turn)

    def _recent_delayers(self) -> list[str]:
        """Time does not clear a delayer, or it would delay writes again and again. Only a later delayer does."""
        histories = {member: peer.history for member, peer in self._records().items()}
        delayers = [member for member, history in histories.items() if history.delayed_turn]
        delayers.sort(key=lambda member: -histories[member].delayed_turn)
        measured_count = sum(history.bytes_per_s > 0 for history in histories.values())
        return delayers[: measured_count // 2]

    def _is_lagging(self, member: str, others: Collection[str]) -> bool:
        """Return True if the member's disk is far behind that of one of the others."""
        records = self._records()
        return any(records[member].backlog > records[other].backlog + _BACKLOG_CHUNKS_MAX for other in others)

    def _is_relay_outpaced(self, chunk: WatchedChunk, next_member: str) -> bool:
        if chunk.source is not None:
            return False
        self._update_rates(chunk.chain)
        busy_links = sum(self._links.link_state(member).queued_bytes > 0 for member in self.other_members())
        rate = self._history(chunk.member).bytes_per_s
        if not rate:  # replaced since the chain was planned
            return False
        next_rate = self._history(next_member).bytes_per_s
        return _is_outpaced(rate, next_rate, max(busy_links, 1)) and _is_overdue(chunk.size, chunk.watched_s, next_rate)

    # --- must the sender wait? ---------------------------------------------------------------------------------------

    def must_wait(self, *, ack_all: bool) -> bool:
        """Return True if the links that a write needs (all links if ``ack_all``) cannot take another chunk now."""
        voters = self._get_configuration().voters
        members = [member for member in voters - {self._me} if self._links.connected(member)]
        backed_up = set(filter(self._is_backed_up, members))
        if not any(map(self.is_active, backed_up)):
            return False  # if no bytes move, let the write time out
        # The link to a member behind a relay is idle, but its chunks wait in the relay's queue.
        records = self._records()
        backed_up |= {member for member in members for first in backed_up if records[member].queued_behind[first]}
        return ack_all or len(members) - len(backed_up) < len(voters) // 2

    def free_trailing_bytes(self, member: str) -> int:
        """Return how many more bytes may be in flight to a member for writes that have already succeeded."""
        return PEER_BYTES_TRAILING_MAX - self._records()[member].trailing_bytes

    def may_have_trailing_transfers(self) -> bool:
        """Return True if chunks from the leader or a relay may still be under way, or waiting for this node's disk."""
        return self._now() - self.last_activity_s(self.other_members()) < _RECENT_S

    def max_concurrent_fetches(self) -> int:
        """Return how many chunks to fetch concurrently in the background. A read queues behind all of them."""
        rates = self._recent_direct_rates()
        if not rates:
            return limits.CHUNK_TRANSFERS_AT_ONCE_MAX
        chunks = int(max(rates.values()) * _FETCH_QUEUE_S_MAX / limits.CHUNK_BYTES)
        return max(1, min(chunks, limits.CHUNK_TRANSFERS_AT_ONCE_MAX))

    def _is_backed_up(self, member: str) -> bool:
        link = self._links.link_state(member)
        return link.queued_bytes > limits.CHUNK_BYTES and link.queued_s > _QUEUED_S_MAX
