"""The cluster's status as seen from one node: the leader, the members and their progress."""

import asyncio
from collections import defaultdict, deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, Literal

import msgspec

import raftfs
from raftfs import limits, models
from raftfs.common.disk import fsync
from raftfs.common.http.monitoring.traffic import TrafficCounters
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.common.net.tls import Credentials
from raftfs.common.wording import plural
from raftfs.compatibility.version_numbers import FORMAT_VERSION, FORMAT_VERSION_MIN, SERVED_FORMAT_MIN, UNDECIDED
from raftfs.errors import CorruptData, RaftfsError
from raftfs.server.consensus import MemberRecord
from raftfs.server.consensus.transport.address_book import AddressBook
from raftfs.server.service.chunk_replication.backfill import Backfill
from raftfs.server.service.cluster.disk_status import DiskKind, DiskStatus, list_separate_disks
from raftfs.server.service.cluster.erasure_status import ErasureReport, ErasureStatus
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.format_gate import FormatGate
from raftfs.server.service.placement.rebalance_plan import cluster_capacity
from raftfs.server.service.placement.slot_coverage import count_under_replicated_slots
from raftfs.server.service.placement.witness import report_witness
from raftfs.server.service.read_holds import DelayingReader
from raftfs.server.state.erasure.batches import load_erasure_log_indexes
from raftfs.server.state.reads.housekeeping import read_snapshot_overdue_ms
from raftfs.server.state.reads.position import read_cluster_identity
from raftfs.server.state.tables.settings import is_storage_declared_encrypted

READY_LAG_ENTRIES_MAX: Final = 10_000
SNAPSHOT_OVERDUE_S_MAX: Final = 60.0  # `raftfs doctor` reports a scheduled snapshot that is later than this

WAITING_TO_JOIN: Final = (
    "this node has no data, and does not form a new cluster because %s shows that one was formed before. It waits for "
    "`raftfs cluster add` or `raftfs cluster replace`. If all members have lost their data, restore a backup"
)
_REMOVED: Final = (
    "this node was removed from the cluster. Stop it; to join again, start it with an empty data directory and run "
    "`raftfs cluster add`"
)
_ROUND_TRIP_SAMPLES: Final = 10


class NodeStatus(msgspec.Struct, frozen=True, array_like=True):
    """A member's response to the ``status`` request on the peer port.

    With two disks, the sizes are those of the chunk disk, from which every release computes capacity and placement.
    ``reserve_low`` and ``reserve_critical`` concern the metadata disk, and ``full`` either one.
    """

    applied_index: int
    commit_index: int
    revision: int
    missing_chunks: int | None  # chunks not known to be present; None until they are counted
    format_min: int  # range of data formats that its release supports
    format_max: int
    complete_index: int = 0  # it has all of its chunks that were referenced at this log index
    rejoining: str | None = None  # its progress in restoring corrupt or lost data; None if intact
    free_bytes: int | None = None
    full: bool = False  # its disk accepts no new data
    missing_bytes: int | None = None
    lost_chunks: int = 0  # missing chunks that no other member has either
    total_bytes: int | None = None
    term: int | None = None
    traffic: TrafficCounters | None = None
    hashes: tuple[tuple[int, bytes], ...] = ()  # (index, state hash) from StateMachine; empty while rejoining
    peer: str | None = None  # its peer address according to its own configuration
    clock_ahead_ms: int | None = None  # offset of its clock from the cluster time
    chunk_grace_s: float = 0.0  # from its configuration
    table_number: int = 0  # placement table that complete_index, missing_chunks and lost_chunks refer to
    has_all_chunks: bool = False  # except the newest ones, which may be in flight
    held_revisions: tuple[int, ...] = ()  # that of its oldest read hold; if empty, the leader requests no holds
    reserve_low: bool = False  # see Space.is_reserve_low
    damaged_contents: int | None = None  # corrupt small contents that it has not been able to repair
    erasure: ErasureReport | None = None
    reserve_critical: bool = False  # see Space.is_reserve_critical
    cannot_connect: dict[str, str] | None = None  # member → reason why the connection to it fails
    undecided_chunks: tuple[bytes, ...] = ()  # digests that its proposals may yet reference; see UndecidedChunks
    reserve_bytes: int = 0  # the configured size of its disk reserve
    write_bytes_per_s: int | None = None  # the recent rate of new chunks in the cluster; only a witness measures it
    headroom_bytes: int = 0  # the space besides the reserve that it keeps free of chunks if it is the witness
    storage_fault: str | None = None  # why it cannot write chunks or packs; see WriteHealth
    state_transfer: str | None = None  # its progress in fetching a state snapshot
    permission_problem: str | None = None  # see ChunkStore.permission_problem
    has_open_files: bool = False  # some of its read holds belong to files that clients have open
    started_s: float = 0.0  # on its monotonic clock; only a change matters, which shows that it has restarted
    hold_changes: int = 0  # see ReadHolds.changes
    delaying_readers: tuple[DelayingReader, ...] = ()
    unchecked_chunks: int | None = None  # see Shortfall
    unchecked_bytes: int | None = None
    disks: tuple[DiskStatus, ...] = ()  # empty with a single disk
    log_write_s: float | None = None  # see WriteLatency.median_s
    was_slow_leader: bool = False  # it has recently given up the leadership; see SlowLeaderMonitor

    def for_disk(self, kind: DiskKind) -> NodeStatus:
        """Return this status with the sizes and the flag ``full`` of the disk that stores this kind of data."""
        disk = next((one for one in self.disks if one.kind == kind), None)
        if disk is None:
            return self
        return msgspec.structs.replace(
            self,
            free_bytes=disk.free_bytes,
            total_bytes=disk.total_bytes,
            reserve_bytes=disk.reserve_bytes,
            full=disk.full,
        )

    @property
    def under_replicated_bytes(self) -> int | None:
        return None if self.missing_bytes is None else self.missing_bytes - (self.unchecked_bytes or 0)

    @property
    def can_store_data(self) -> bool:
        return not self.full and self.storage_fault is None and self.rejoining is None


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(NodeStatus)
_MEMBER_MODEL_FIELDS: Final = (
    "applied_index", "missing_chunks", "missing_bytes", "lost_chunks", "complete_index", "rejoining", "free_bytes",
    "total_bytes", "full", "term", "clock_ahead_ms", "damaged_contents", "cannot_connect", "state_transfer",
    "permission_problem", "unchecked_chunks", "unchecked_bytes",
)  # fmt: skip
"""The fields of ``NodeStatus`` that are copied to ``models.Member`` under the same names."""


class ClusterView:
    def __init__(
        self,
        context: ServiceContext,
        backfill: Backfill,
        certificates: Sequence[Credentials],
        hashes: Callable[[], tuple[tuple[int, bytes], ...]],
    ) -> None:
        self._config, self._consensus, self._transport = context.config, context.consensus, context.transport
        self._reader, self._clock, self._space = context.reader, context.clock, context.space
        self._backfill, self._certificates, self._state_hashes = backfill, certificates, hashes
        self.node_id, self.cluster_id = context.config.id, context.config.cluster_id
        self._workers = context.workers
        self._context = context
        self.format_gate = FormatGate(context)
        self._chunk_space = context.chunk_space
        self._started_s = context.clock.monotonic()
        self.has_open_files = False  # on any member, as of the last ``query_statuses``
        self._identity: str | None = None
        self._catch_up_index: int | None = None  # what the cluster had committed when this node last became ready
        self.traffic, self._holds, self.erasure = TrafficCounters(), context.holds, ErasureStatus()
        self.count_corrupt_contents: Callable[[], int] = lambda: 0
        self.undecided_chunks: Callable[[], tuple[bytes, ...]] = tuple
        self.describe_state_transfer: Callable[[], str | None] = lambda: None
        self.write_bytes_per_s: int | None = None
        self.addresses = AddressBook(self.node_id)
        self.listen_problem: str | None = None
        self.encryption_problem: str | None = None  # as of the node's start
        self.missing_capabilities: list[str] | None = None
        self.permission_problem: Callable[[], str | None] = lambda: None
        self.storage_fault: str | None = None
        self.slow_leader_notice: str | None = None
        self.has_healthy_data_node = False  # another one; known only while this node has a storage fault
        self.peer_storage_faults: dict[str, str | None] = {}
        """Each peer's last report. A node on a frozen file system may stop responding."""
        self.on_peer_statuses: Callable[[Mapping[str, NodeStatus | None], int], None] = lambda statuses, commit: None
        """Called with the result of each poll, and this node's commit index at its start."""
        self._response_times_s = defaultdict[str, deque[float]](lambda: deque(maxlen=_ROUND_TRIP_SAMPLES))
        context.transport.set_handler("status", self._on_status_request)

    @property
    def is_leader(self) -> bool:
        return self._consensus.is_leader

    @property
    def leader(self) -> models.LeaderRef | None:
        leader = self._consensus.leader_id
        return next((member for member in self.members if member.id == leader), None)

    @property
    def leader_url(self) -> str | None:
        """The leader's URL, if known. It is cheaper than ``leader.url``, because every forwarded write needs it."""
        leader = self._consensus.leader_id
        return next((self.addresses.url(m) for m in self._members if m.id == leader), None)

    @property
    def members(self) -> list[models.LeaderRef]:
        """The members that have a URL to which requests may go."""
        urls = {member.id: self.addresses.url(member) for member in self._members}
        return [models.LeaderRef(id=name, url=url) for name, url in urls.items() if url is not None]

    @property
    def address_problems(self) -> list[str]:
        return [problem for member in self._members if (problem := self.addresses.describe_difference(member))]

    @property
    def _members(self) -> tuple[MemberRecord, ...]:
        return self._consensus.configuration.members

    async def status(self, *, with_readers: bool = False) -> models.ClusterStatus:
        """Query all members concurrently. Members that miss a short timeout are reported as unreachable.
        ``with_readers``: the caller may see any path and token name."""
        statuses = await self.query_statuses()
        status, applied = self._consensus.status(), self._reader.applied_position()
        local_hashes = dict(self._state_hashes())
        table, voters = self._reader.placement(), self._consensus.configuration.voters
        reachable = {name: one for name, one in statuses.items() if one is not None}
        commit = max(one.commit_index for one in reachable.values())
        total = {name: one.total_bytes for name, one in reachable.items() if one.total_bytes is not None}
        free = {name: one.free_bytes for name, one in reachable.items() if one.free_bytes is not None}
        overdue_ms = self._reader.run_query(read_snapshot_overdue_ms, self._consensus.clocks.time_ms())
        return models.ClusterStatus(
            cluster_id=self._config.cluster_id,
            identity=self.identity,
            revision=applied.revision,
            term=status.term,
            leader=self.leader,
            members=[self._build_member_model(m, statuses.get(m.id), commit, local_hashes) for m in self._members],
            quorum=status.quorum,
            state_hash=applied.state_hash.hex(),
            applied_index=applied.index,
            format=applied.format,
            time_ahead_ms=self.state_time_ahead_ms,
            slots_short=count_under_replicated_slots(table, statuses),
            total_bytes=cluster_capacity(table, voters, total),
            free_bytes=cluster_capacity(table, voters, free),
            node=self.node_report(),
            snapshot_overdue_ms=overdue_ms if overdue_ms > SNAPSHOT_OVERDUE_S_MAX * 1000 else 0,
            forgotten_in_snapshots=self.erasure.versions_in_snapshots,
            witness=report_witness(table, self._consensus.configuration, statuses),
            readers=_report_readers(reachable) if with_readers else [],
        )

    @property
    def identity(self) -> str | None:
        """The generated identity of the cluster, which never changes; None before data format 5."""
        self._identity = self._identity or self._reader.run_query(read_cluster_identity)
        return self._identity

    @property
    def state_time_ahead_ms(self) -> int:
        """How far the time in the state is ahead of the cluster time; 0 if by at most CLOCK_WRONG_MS."""
        ahead_ms = self._reader.clock_ms() - self._consensus.clocks.time_ms()
        return ahead_ms if ahead_ms > limits.CLOCK_WRONG_MS else 0

    def node_report(self) -> models.NodeReport:
        fsync_s = fsync.latencies.median_s()
        expects_encryption = self._reader.run_query(is_storage_declared_encrypted)
        return models.NodeReport(
            id=self.node_id,
            version=raftfs.__version__,
            time_ms=self._clock.wall_ms(),
            data_dir=str(self._config.data_dir),
            free_bytes=self._chunk_space.free_bytes,
            total_bytes=self._chunk_space.total_bytes,
            reserve_bytes=self._chunk_space.reserve_bytes,
            full=self._context.has_full_disk,
            disks=[disk.to_report() for disk in list_separate_disks(self._context)],
            fsync_ms=None if fsync_s is None else round(fsync_s * 1000, 3),
            checks=[models.Check(name=name, ok=ok, text=text) for name, ok, text in self.readiness_checks()],
            certificates=[
                models.CertificateReport(
                    name=c.name, expires_ms=c.expires_ms, warning_ms=c.warning_ms, reload_problem=c.reload_problem
                )
                for c in self._certificates
            ],
            rollback_ms=self._consensus.status().rollback_ms or None,
            permission_problem=self.permission_problem(),
            verifies_pages=self._reader.verifies_pages,
            listen_problem=self.listen_problem,
            slow_leader_notice=self.slow_leader_notice,
            encryption_problem=self.encryption_problem if expects_encryption else None,
            missing_capabilities=self._list_missing_capabilities(),
        )

    def _list_missing_capabilities(self) -> list[str] | None:
        if (bbr := self._transport.describe_missing_bbr()) is None:
            return self.missing_capabilities
        return [*(self.missing_capabilities or ()), bbr]

    def owns_slots(self, member: str) -> bool:
        return any(member in owners for owners in self._reader.placement().slots)

    async def query_statuses(self) -> dict[str, NodeStatus | None]:
        """Return the status of every member, including this one; None for members that miss a short timeout."""
        statuses = await self.query_peer_statuses()
        statuses[self.node_id] = await self._own_status()
        self.erasure.update_reports({name: one.erasure if one else None for name, one in statuses.items()})
        self.has_open_files = any(one.has_open_files for one in statuses.values() if one)
        return statuses

    async def query_peer_statuses(self) -> dict[str, NodeStatus | None]:
        """Like ``query_statuses``, but without this member, so that it works even if the local database is corrupt."""
        others = [member.id for member in self._members if member.id != self.node_id]
        commit_index = self._consensus.commit_index
        statuses = dict(zip(others, await asyncio.gather(*map(self._query_status, others)), strict=True))
        self.on_peer_statuses(statuses, commit_index)
        return statuses

    def round_trip_s(self, peer: str) -> float:
        """Return the shortest recent response time of a peer that has reported its status. Longer ones show load."""
        return min(self._response_times_s[peer])

    def _build_member_model(
        self, member: MemberRecord, status: NodeStatus | None, commit: int, hashes: Mapping[int, bytes]
    ) -> models.Member:
        peer = self._consensus.status().peers.get(member.id)
        traffic = None if status is None else status.traffic
        shared: dict[str, Any] = {name: getattr(status, name, None) for name in _MEMBER_MODEL_FIELDS}
        return models.Member(
            id=member.id,
            url=member.url,
            peer=member.peer,
            configured_url=self.addresses.changed_url(member),
            address_problem=self.addresses.describe_difference(member),
            role=self._role(member),
            reachable=status is not None,
            lag=None if status is None else max(commit - status.applied_index, 0),
            formats=None if status is None else models.FormatRange(min=status.format_min, max=status.format_max),
            refused=None if peer is None else peer.rejection,
            clone_host=None if peer is None else peer.clone_host,
            traffic=None if traffic is None else models.TrafficReport(**msgspec.structs.asdict(traffic)),
            uuid=member.uuid or None,
            differs=None if status is None else _has_diverged(hashes, status),
            storage_fault=self.peer_storage_faults.get(member.id) if status is None else status.storage_fault,
            leaving=member.id in self._reader.placement().draining,
            disks=[] if status is None else [disk.to_report() for disk in status.disks],
            **shared,
            **self.erasure.member_status_fields(member.id, is_reachable=status is not None),
        )

    def _role(self, member: MemberRecord) -> Literal["leader", "follower", "learner"]:
        if not member.voter:
            return "learner"
        return "leader" if member.id == self._consensus.leader_id else "follower"

    async def _own_status(self) -> NodeStatus:
        if self._space.may_fill_up_soon and self.storage_fault is None:  # stalled writes may occupy all workers
            await self._workers.run(self._space.refresh)
        applied = self._reader.applied_position()
        missing, unchecked = self._backfill.shortfall or (None, None)
        return NodeStatus(
            applied.index,
            self._consensus.commit_index,
            applied.revision,
            missing_chunks=None if missing is None else missing.chunks,
            format_min=FORMAT_VERSION_MIN,
            format_max=FORMAT_VERSION,
            complete_index=self._backfill.backfilled_index,
            rejoining=self._consensus.rejoin_reason,
            free_bytes=self._chunk_space.free_bytes,
            full=self._context.has_full_disk,
            missing_bytes=None if missing is None else missing.bytes,
            lost_chunks=self._backfill.lost_chunk_count,
            total_bytes=self._chunk_space.total_bytes,
            term=self._consensus.status().term,
            traffic=self.traffic,
            hashes=self._state_hashes() if self._consensus.rejoin_reason is None else (),
            peer=self._config.me.peer,
            clock_ahead_ms=self._consensus.clocks.local_clock_ahead_ms(),
            chunk_grace_s=self._config.chunk_grace_s,
            table_number=self._backfill.placement_table_number,
            has_all_chunks=self._backfill.is_complete,
            cannot_connect={name: peer.outage for name, peer in self._consensus.status().peers.items() if peer.outage},
            damaged_contents=self.count_corrupt_contents(),
            state_transfer=self.describe_state_transfer(),
            held_revisions=self._holds.revisions(),
            undecided_chunks=self.undecided_chunks(),
            erasure=self.erasure.local_report(applied, self._reader.run_query(load_erasure_log_indexes)),
            reserve_low=self._space.is_reserve_low,
            reserve_critical=self._space.is_reserve_critical,
            reserve_bytes=self._chunk_space.reserve_bytes,
            disks=list_separate_disks(self._context),
            write_bytes_per_s=self.write_bytes_per_s,
            headroom_bytes=self._chunk_space.headroom_bytes,
            storage_fault=self.storage_fault,
            permission_problem=self.permission_problem(),
            has_open_files=self._holds.has_open_files,
            started_s=self._started_s,
            hold_changes=self._holds.changes,
            delaying_readers=self._holds.delaying,
            unchecked_chunks=None if unchecked is None else unchecked.chunks,
            unchecked_bytes=None if unchecked is None else unchecked.bytes,
            log_write_s=self._consensus.log_latency.median_s,
            was_slow_leader=self.slow_leader_notice is not None,
        )

    async def _on_status_request(self, peer: str, payload: memoryview) -> bytes:
        """``payload`` is the peer's own storage fault, if it has one."""
        self.peer_storage_faults[peer] = bytes(payload).decode(errors="replace") or None
        return _encoder.encode(await self._own_status())

    async def _query_status(self, peer: str) -> NodeStatus | None:
        own_fault = (self.storage_fault or "").encode(errors="replace")
        started_s = self._clock.monotonic()
        try:
            response = await self._transport.request(peer, "status", own_fault, timeout_s=limits.STATUS_S_MAX)
            status = _decoder.decode(response)
        except (RaftfsError, *UNDECODABLE):
            return None
        self._response_times_s[peer].append(self._clock.monotonic() - started_s)
        self.peer_storage_faults[peer] = status.storage_fault
        return status

    def readiness_checks(self) -> list[tuple[str, bool, str]]:
        """Return the local checks as (name, passed, explanation). The node is ready for traffic if all of them pass."""
        return self._check_readiness(self._reader.applied_position().format, self._describe_chunks())

    @property
    def serves_downloads(self) -> bool:
        """Whether gateways on this machine should prefer this node to the leader."""
        voters = self._consensus.configuration.voters
        if len(voters) == 1 or self.node_id not in voters:
            return False
        try:
            with self._reader.transaction_without_waiting():
                witness = self._reader.placement().witness
                active_format = self._reader.applied_position().format
                has_caught_up = self._backfill.has_caught_up
        except CorruptData:  # the node must still be able to name its leader
            return False
        return has_caught_up and witness != self.node_id and not self.readiness_problems(active_format)

    def readiness_problems(self, active_format: int) -> list[str]:
        """Return the explanations of the readiness checks that fail. Any thread may call this."""
        if self._consensus.status().is_removed:
            return [_REMOVED]
        return [text for _, has_passed, text in self._check_readiness(active_format, "") if not has_passed]

    def _check_readiness(self, version: int, chunks_text: str) -> list[tuple[str, bool, str]]:
        """This must not use the database reader, which belongs to the loop's thread."""
        status = self._consensus.status()
        lag = status.commit_index - status.applied_index
        rejoining = self._consensus.rejoin_reason
        leader_id = None if status.is_removed else status.leader_id
        formed = version != UNDECIDED
        is_served = version >= SERVED_FORMAT_MIN
        format_text = f"data format {version}" if is_served else self.format_gate.explain_wait(version)
        return [
            ("leader", leader_id is not None, f"leader: {leader_id or self._describe_missing_leader(formed)}"),
            ("quorum", *self._quorum_contact_readiness(status.quorum)),
            ("lag", lag <= READY_LAG_ENTRIES_MAX, f"{lag} committed entries are not applied yet"),
            ("format", is_served, format_text),
            ("disk", *self._disk_readiness()),
            ("whole", rejoining is None, f"rejoining: {rejoining}" if rejoining else "no data is missing"),
            ("chunks", True, chunks_text),  # missing chunks are read from peers, so this always passes
            *([("members", False, status.outdated)] if status.outdated else []),
        ]

    def _disk_readiness(self) -> tuple[bool, str]:
        """A storage fault is part of this check, because clients know that a node which fails only it serves reads."""
        is_ready = not self._space.is_reserve_exhausted
        if self.storage_fault is None:
            spaces = sorted(self._context.spaces, key=lambda space: space.full)  # the advice comes last
            return is_ready, "; ".join(space.describe() for space in spaces)
        if self.has_healthy_data_node or not is_ready:
            return False, self.storage_fault
        return True, f"{self.storage_fault}; the node stays in service, because no other data node can store data"

    async def completeness_checks(self) -> list[tuple[str, bool, str]]:
        """Return the readiness checks, and whether this node is a voter that has all the data that was written while it
        was down. Only then can another member be stopped."""
        checks = self.readiness_checks()
        if not all(ok for _, ok, _ in checks):
            self._catch_up_index = None
        elif self._catch_up_index is None:
            # A follower's own commit index is no measure: it lags while the follower catches up.
            with suppress(RaftfsError):
                self._catch_up_index = await self._consensus.barrier(timeout_s=limits.STATUS_S_MAX)
        index, is_voter = self._catch_up_index, self.node_id in self._consensus.configuration.voters
        complete = index is not None and self._backfill.is_complete and self._backfill.backfilled_index >= index
        return [
            *checks,
            ("voter", is_voter, "this node is a voter" if is_voter else "this node is not a voter"),
            ("complete", complete, "this node has all its data" if complete else "this node has not caught up yet"),
        ]

    def _describe_chunks(self) -> str:
        shortfall = self._backfill.shortfall
        if shortfall is None:
            return "the check for missing chunks has not finished yet"
        missing = shortfall.under_replicated
        text = f"{plural(missing.chunks, 'chunk')} ({missing.bytes} bytes) still to be fetched from other members"
        if lost := self._backfill.lost_chunk_count:
            text += f"; no member has an intact replica of {lost} of them"
        if shortfall.unchecked.chunks:
            text += f"; {plural(shortfall.unchecked.chunks, 'new chunk')} not checked yet"
        return text

    def _describe_missing_leader(self, is_formed: bool) -> str:
        if self._consensus.status().is_removed:
            return f"none; {_REMOVED}"
        if not is_formed and self._config.is_marked_as_formed:
            return f"none; {WAITING_TO_JOIN % self._config.formed_marker}"
        awaited = self._consensus.members_awaited_before_voting
        if not awaited:
            return "none known"
        return (
            f"none; this node has no data, so it votes only after confirming that {', '.join(awaited)} have no data "
            "either"
        )

    def _quorum_contact_readiness(self, quorum: bool) -> tuple[bool, str]:
        contact_s = self._consensus.leadership.since_leader_contact_s()
        limit_s = 2 * self._config.times.election_timeout_ms_max / 1000
        heard = "never" if contact_s is None else f"{contact_s:.1f} s ago"
        if self.is_leader:
            return (
                quorum,
                "this leader is in contact with a majority of the voters"
                if quorum
                else "this leader has no contact with a majority of the voters",
            )
        return contact_s is not None and contact_s <= limit_s, f"last contact with a leader that has a quorum: {heard}"


def _report_readers(statuses: Mapping[str, NodeStatus]) -> list[models.ReaderReport]:
    """A reader can have its hold on several members, and is reported once."""
    reports = [
        models.ReaderReport(member=member, **msgspec.structs.asdict(reader))
        for member, status in statuses.items()
        for reader in status.delaying_readers
    ]
    distinct: dict[tuple[str, str], models.ReaderReport] = {}
    for report in sorted(reports, key=lambda one: (one.delays != "erasure", -one.age_s)):
        distinct.setdefault((report.token, report.path), report)
    return list(distinct.values())


def _has_diverged(hashes: Mapping[int, bytes], status: NodeStatus) -> bool | None:
    """Return whether a member's state hashes differ from ``hashes``, or None if they have no log index in common."""
    common = [hashes[index] != found for index, found in status.hashes if index in hashes]
    return any(common) if common else None
