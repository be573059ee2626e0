"""One simulated node across all its restarts, assembled as in ``raftfs.server.node``.

The state machine, consensus and services are real. The transport, disk, event loop and clocks are simulated, and there
is no HTTP.
"""

import asyncio
import random
import sqlite3
import uuid
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from contextvars import Context
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, Literal, Protocol

from raftfs import limits
from raftfs.common.disk import fsync
from raftfs.common.disk.space import Space
from raftfs.config import MemberConfig, NodeConfig
from raftfs.errors import CorruptData, StorageFull
from raftfs.server.chunks import ChunkCorrupt, ChunkMissing, GarbageCollectionReport
from raftfs.server.chunks.directory_watch import DirectoryWatch
from raftfs.server.chunks.evicted import EvictedReplicas
from raftfs.server.chunks.garbage_queue import GarbageQueue
from raftfs.server.chunks.store import Data
from raftfs.server.consensus import Configuration, Consensus, RejoinFile, Roster, decode_configuration
from raftfs.server.consensus.interfaces import LogSizeLimits, MemberComponents, MemberEnvironment
from raftfs.server.consensus.messages import LogPosition
from raftfs.server.consensus.recovery.positions import KnownLogPositions
from raftfs.server.data_directory import check_identity
from raftfs.server.service.caller import TRUSTED_CLIENT, context_of
from raftfs.server.service.cluster.membership import initial_configuration
from raftfs.server.service.repair.state_snapshot_installation import install_state_snapshot
from raftfs.server.service.service import Service
from raftfs.server.state import AppliedLogPosition, Reader, ReclaimProgress, StateMachine
from raftfs.server.state.applying.entries import LogEntry
from raftfs.server.state.commands import Result
from raftfs.server.state.storage.pack_writer import PackSizeLimits, PackWriter
from raftfs.server.state.storage.repacking import DiskPressure
from raftfs.server.state.upkeep.reclamation import SpaceReclaimer
from raftfs.server.state_applier import StateApplier
from tests.fault_injection.checkers.invariants import Checker
from tests.fault_injection.overrides import override
from tests.fault_injection.simulation.environment.chunk_files import SimChunkStore
from tests.fault_injection.simulation.environment.disk import (
    DISK_SIZE_SCALE,
    RealSizeSpaceProxy,
    SimDisk,
    SimJournal,
    SimVolume,
)
from tests.fault_injection.simulation.environment.disk_speed import SimRehearser
from tests.fault_injection.simulation.environment.event_loop import ProcessEnded, SimLoop, SimProcess, SimWorker
from tests.fault_injection.simulation.environment.network import SimNetwork, SimTransport

EPOCH_MS: Final = 1_700_000_000_000
"""The true time at loop time 0, in milliseconds since the Unix epoch."""

_INSTALL_CRASH_PROBABILITY = 0.5
_SYNCS_PER_INSTALL = 11
_COMMIT_FAILURE_PROBABILITY = 0.05
_PACK_SIZES = PackSizeLimits(content_bytes_min=1, pack_bytes_max=4096)  # the clients' files are only a few bytes long


class EmptyChunkStore(SimChunkStore):
    """An always-empty chunk store, for seeds without large files. It avoids the cost of scanning directories."""

    def __init__(self, root: Path, **options: Any) -> None:
        """Skip the base class's initializer, which creates directories."""
        self._open_fds = set()
        self.clock = float  # unused, because there are no chunks
        self.evicted = EvictedReplicas(root, None)
        self.directories = DirectoryWatch(root, ())
        self._permission_problems = {}
        self.garbage = GarbageQueue(self.clock, slots_to_compare=())

    def put(self, digest: bytes, data: Data, *, verified: bool = False) -> bool:
        raise NotImplementedError("there are no large files in this simulation")

    def pin(self, *digests: bytes) -> None:
        pass

    unpin = pin

    def has(self, digest: bytes) -> bool:
        return False

    def get(self, digest: bytes) -> bytes:
        raise ChunkMissing(digest.hex())

    def occupied_slots(self, slots: Iterable[int]) -> list[int]:
        return []

    def digests_in_slot(self, slot: int) -> set[bytes]:
        return set()

    def iter_slot(self, slot: int) -> Iterator[bytes]:
        return iter(())

    def report_unreferenced(self, digests: Iterable[bytes]) -> None:
        pass

    def purge_evicted_and_quarantined(self, is_referenced: Callable[[bytes], bool]) -> None:
        pass

    def collect(self, *_: object, **__: object) -> GarbageCollectionReport:
        return GarbageCollectionReport(0, 0, 0)


@cache
def _empty_database_bytes() -> bytes:
    """Return the database file of a new state machine. Cached, because creating it dominates a node's startup time."""
    with TemporaryDirectory(prefix="raftfs-simulation-") as directory:
        path = Path(directory) / "state.db"
        StateMachine(path).close()
        return path.read_bytes()


class SimMachine:
    """The parts of a node that outlive its process: the disk and the clocks."""

    def __init__(self, loop: SimLoop, root: Path, rng: random.Random) -> None:
        self.loop, self.rng = loop, rng
        self.disk = SimDisk(root / "disk", rng)
        self.clock_rate = 1.0
        self.slowness = 1.0
        self.wall_offset_ms = 0
        self._boot_s = loop.now_s - rng.uniform(10.0, 1000.0)
        self.suspended_s = 0.0

    def uptime_s(self) -> float:
        return self.loop.now_s - self._boot_s

    def reboot(self) -> None:
        """Reset the monotonic clock after a power loss."""
        self._boot_s = self.loop.now_s - self.rng.uniform(5.0, 20.0)

    def wall_ms(self) -> int:
        return EPOCH_MS + self.wall_offset_ms + int(self.loop.now_s * 1000)


class SimClock:
    def __init__(self, machine: SimMachine, process: SimProcess) -> None:
        self._machine, self._process = machine, process

    def monotonic(self) -> float:
        return self._process.clock()

    def boottime(self) -> float:
        return self._process.clock() + self._machine.suspended_s

    def wall_ms(self) -> int:
        return self._machine.wall_ms()


class CheckedStateMachine(StateMachine):
    """The real state machine on a disk that may be full. It passes each applied entry to the ``Oracle``."""

    def __init__(self, path: Path, node: SimNode) -> None:
        super().__init__(path, packs=node.pack_sizes)
        self._node = node
        self._is_commit_failing = False
        override(self.space, reclaim=self._reclaim_scaled)

    def apply(self, index: int, term: int, commands: Sequence[bytes], configuration: bytes | None = None) -> list[Any]:
        if self._node.machine.disk.free_bytes() <= sum(map(len, commands)):
            self._node.machine.loop.event_counts["disk: full for the state"] += 1
            raise StorageFull("no space left on the simulated disk")
        results = super().apply(index, term, commands, configuration)
        self._report_applied((index, term, commands, configuration), results, self.state_hash)
        return results

    def apply_together(self, entries: Sequence[LogEntry]) -> list[tuple[list[Result], AppliedLogPosition]]:
        if self._node.machine.disk.free_bytes() <= sum(len(command) for entry in entries for command in entry[2]):
            return []
        applied = super().apply_together(entries)
        for entry, (results, position) in zip(entries, applied, strict=False):
            self._report_applied(entry, results, position.state_hash)
        return applied

    def try_apply_deferred(
        self, index: int, term: int, commands: Sequence[bytes]
    ) -> tuple[list[Result], AppliedLogPosition] | None:
        applied = super().try_apply_deferred(index, term, commands)
        if applied is not None:
            results, position = applied
            self._node.machine.loop.event_counts["commit: deferred"] += 1
            self._report_applied((index, term, commands, None), results, position.state_hash)
        return applied

    def commit_deferred(self) -> None:
        """The commit also fails at random, as if another program had filled the disk for a moment."""
        machine = self._node.machine
        is_full = machine.disk.free_bytes() <= self._deferred_bytes
        self._is_commit_failing = is_full or machine.rng.random() < _COMMIT_FAILURE_PROBABILITY
        try:
            super().commit_deferred()
        except StorageFull:
            machine.loop.event_counts["commit: failed"] += 1
            self._node.oracle.invariants.record_restart(self._node.label, self.applied_index)
            raise
        finally:
            self._is_commit_failing = False

    def _commit(self) -> None:
        if self._is_commit_failing:
            self._applier.flush()  # so that the packs have records that the rollback must discard
            raise StorageFull("no space left on the simulated disk")
        super()._commit()

    def _report_applied(self, entry: LogEntry, results: list[Result], state_hash: bytes) -> None:
        index, term, commands, _ = entry
        self._node.machine.loop.event_counts["history pruned"] += sum(result.pruned > 0 for result in results)
        for command, result in zip(commands, results, strict=True):
            self._node.machine.disk.timing.apply(command, result)
        self._node.oracle.check_applied_entry(self._node, index, term, commands, results, state_hash)

    @contextmanager
    def node_local_transaction(self) -> Iterator[tuple[sqlite3.Connection, PackWriter]]:
        with super().node_local_transaction() as parts:
            yield parts
            if self._node.machine.disk.free_bytes() <= sum(map(len, self._packs._unwritten.values())):
                raise StorageFull("no space left on the simulated disk")

    def _reclaim_scaled(self, free_bytes: int, pressure: DiskPressure) -> ReclaimProgress:
        scale = 1 if self._node.machine.disk.capacity_bytes is None else DISK_SIZE_SCALE
        return SpaceReclaimer.reclaim(self.space, free_bytes // scale, pressure)

    def close(self) -> None:
        """Close a dead process's database without a checkpoint, because its files are not used again."""
        self._db.close()


@dataclass(frozen=True)
class FlowControlLimits:
    """A leader's limits on entry bytes per message, and on unacknowledged entry bytes per connection."""

    append_bytes: int
    in_flight_bytes: int


class NodeObserver(Protocol):
    """Receives the events of a node. ``checks.guarantees.Oracle`` implements it."""

    invariants: Checker

    def record_restart(self, name: str, state: StateMachine) -> None: ...
    def record_disk_loss(self, node: SimNode) -> None: ...
    def record_clock_offsets(self) -> None: ...
    def report_node_failure(self, name: str, error: BaseException) -> None: ...
    def check_node(self, node: SimNode) -> None: ...
    def check_applied_entry(
        self,
        node: SimNode,
        index: int,
        term: int,
        commands: Sequence[bytes],
        results: Sequence[Result],
        state_hash: bytes,
    ) -> None: ...


class SimNode:
    """A simulated node. ``up`` is True while its process is running and has completed startup."""

    def __init__(
        self,
        config: NodeConfig,
        machine: SimMachine,
        network: SimNetwork,
        oracle: NodeObserver,
        parts: MemberComponents,
        sizes: LogSizeLimits,
        flows: FlowControlLimits,
        trace: Callable[..., None],
        *,
        roster: type[Roster],
        checks_uuids: bool,
        patch_state: Callable[[StateMachine], None],
        store: type[SimChunkStore],
        patch_service: Callable[[Service], None],
        limits_bulk_commands: bool,
    ) -> None:
        """``roster`` decides which members may connect. Without ``checks_uuids``, the membership is fixed and the
        identities of data directories are not compared."""
        self._log_sizes, self._flow_limits, self._roster_type, self._checks_uuids = sizes, flows, roster, checks_uuids
        self._patch_state, self._store_type, self._patch_service = patch_state, store, patch_service
        self._limits_bulk_commands = limits_bulk_commands
        self._wipe_count = 0
        self.pack_sizes = _PACK_SIZES
        self._state: CheckedStateMachine
        self._applier: StateApplier
        self.uuid = ""
        self.log_positions = KnownLogPositions(config.id)
        """The known log positions of all members. They survive every crash: the strictest test for false alarms."""
        self.rollback_status: Literal["undetected", "rejoining"] | None = None
        self.name, self.machine, self.oracle = config.id, machine, oracle
        self._config, self._network, self._components, self._trace = config, network, parts, trace
        self.process: SimProcess | None = None
        self.consensus: Consensus
        self.service: Service
        self.up = False
        self._cleanup = ExitStack()
        self.transport: SimTransport | None = None
        self._pending_calls: dict[asyncio.Future[Any], float] = {}
        """The start time of each client call that is waiting for its response."""

    def __repr__(self) -> str:
        return f"<SimNode {self.label}, {'up' if self.up else 'down'}>"

    @property
    def label(self) -> str:
        """The name under which the checkers track this node. It gets a new numeric suffix after each disk wipe."""
        return f"{self.name}.{self._wipe_count}" if self._wipe_count else self.name

    def wipe_disk(self) -> None:
        self.crash(power=True)
        self.oracle.record_disk_loss(self)
        self.machine.disk.wipe()
        self._wipe_count += 1
        self.uuid, self.log_positions, self.rollback_status = "", KnownLogPositions(self.name), None

    def roll_back_disk(self, image: Path, positions: list[LogPosition]) -> None:
        """Restore an older disk ``image``, and the members' log ``positions`` that the node knew at that time."""
        self.crash(power=True)
        self.machine.disk.restore_disk_image(image)
        self.log_positions = KnownLogPositions(self.log_positions.own_key, positions)
        self.rollback_status = "undetected"
        self.oracle.invariants.terms.pop(self.label, None)

    def set_configured_members(self, members: list[MemberConfig]) -> None:
        """Change the member list in the node's configuration, effective from the next start."""
        self._config = self._config.model_copy(update={"members": members})

    def limit_disk(self, free_bytes: int, reserve_bytes: int, packs: PackSizeLimits) -> None:
        """Limit this running node's disk to its current usage plus ``free_bytes`` plus ``reserve_bytes``."""
        disk = self.machine.disk
        if self.process is not None:
            # Otherwise the WAL's size would inflate the capacity.
            self.process.context.copy().run(self._applier.run_on_state_machine, lambda state: state.wal.try_empty())
        disk.capacity_bytes, disk.reserve_bytes = disk.used_bytes() + free_bytes + reserve_bytes, reserve_bytes
        self.pack_sizes = self._state._packs.sizes = packs
        space = self.service.context.space
        space.reserve_bytes = reserve_bytes * DISK_SIZE_SCALE
        space.measure()

    def keep_disk_at(self, free_bytes: int, total_bytes: int) -> None:
        """Give this running node a smaller disk, whose free space never changes."""
        self.machine.disk.fixed_space = (free_bytes, total_bytes)
        space = self.service.context.space
        space.reserve_bytes = total_bytes * limits.RESERVE_DISK_PERCENTS // 100
        space.measure()

    def start(self) -> None:
        machine = self.machine
        self._trace("start", self.name)
        rng = random.Random(machine.rng.random())
        self.process = SimProcess(machine.loop, self.name, rng, started_s=machine.uptime_s(), rate=machine.clock_rate)
        self.process.disk = machine.disk
        self.process.slowness = machine.slowness
        self.process.on_death = self._schedule_crash_cleanup
        self.process.spawn(self._run_startup(self.process)).add_done_callback(
            self._on_startup_task_done, context=self.process.context
        )

    def _on_startup_task_done(self, start: asyncio.Task[None]) -> None:
        error = None if start.cancelled() else start.exception()
        if error is not None and not isinstance(error, ProcessEnded):
            self.oracle.report_node_failure(self.name, error)

    async def _run_startup(self, process: SimProcess) -> None:
        await asyncio.sleep(process.rng.uniform(0.01, 0.3))
        root = self.machine.disk.root
        config = self._config.model_copy(update={"data_dir": root})
        if self._checks_uuids:
            rng = self.machine.rng
            self.uuid = check_identity(config, lambda: uuid.UUID(int=rng.getrandbits(128)))
        install_state_snapshot(root)
        if not (root / "state.db").exists():
            for suffix in ("-wal", "-sums"):  # left over from a database whose directory entry was lost
                (root / f"state.db{suffix}").unlink(missing_ok=True)
            (root / "state.db").write_bytes(_empty_database_bytes())
        self._state = state = CheckedStateMachine(root / "state.db", self)
        self._patch_state(state)
        self._applier = StateApplier(state)
        self._cleanup.callback(state.close)
        self.oracle.record_restart(self.label, state)
        roster = self._read_roster(config, state)
        roster.positions = self.log_positions = KnownLogPositions(roster.positions.own_key, self.log_positions.all())
        self.transport = transport = SimTransport(self._network, roster, process)
        space = Space(root, self.machine.disk.reserve_bytes * DISK_SIZE_SCALE or None, SimVolume(self.machine.disk))
        self.consensus = Consensus(
            roster=roster,
            data_dir=root,
            applier=self._applier,
            times=config.times,
            transport=transport,  # type: ignore[arg-type]
            environment=MemberEnvironment(
                process.clock, self.machine.wall_ms, random.Random(process.rng.random()), SimWorker
            ),
            parts=self._components,
            sizes=self._log_sizes,
            mark=RejoinFile(root),
            reclaim_space=space.try_release_reserve_piece,
            on_behind=lambda leader: self.service.snapshot_fetcher.start_catch_up(leader),
        )
        raft = self.consensus._raft
        self._cleanup.callback(raft.close)
        raft.append_bytes_max = self._flow_limits.append_bytes
        raft.in_flight_bytes_max = self._flow_limits.in_flight_bytes
        await self.consensus.start()
        self.consensus.failed.add_done_callback(self._on_consensus_failed)
        chunks = self._store_type(self.machine.disk.chunks.root, clock=process.clock, space=space)
        self._cleanup.callback(chunks.close)
        self.service = Service(
            config=config,
            consensus=self.consensus,
            transport=transport,
            chunks=chunks,
            open_reader=lambda: self._open_reader(root),
            clock=SimClock(self.machine, process),
            space=space,
            hashes=lambda: state.recent_state_hashes,
            tokens_version=lambda: state.tokens_version,
        )
        for user in (self.service.snapshot_fetcher, self.service.snapshot_fetcher._eviction):
            override(user, _space=RealSizeSpaceProxy(space, self.machine.disk))
        self.service.replicas.pusher.relay.direct_bytes_max = 66_500  # about half of the workload's chunks are longer
        await transport.start()
        self._connect_to_disk_timing(state)
        self._patch_service(self.service)
        await self.service.start()
        self.service.start_slow_leader_monitor()
        if self.service.scrub.report().unthrottled:  # on a real node, the scrub's schedule resumes the pass
            self.service.scrub.start_unthrottled_pass()
        process.spawn(self._await_snapshot_then_restart(process))
        self.up = True
        process.on_step = self._check_guarantees

    def _connect_to_disk_timing(self, state: StateMachine) -> None:
        timing = self.machine.disk.timing
        override(self.service.slow_leader, _count_read_bytes=lambda: timing.read_bytes, _read_bytes=timing.read_bytes)
        if self._limits_bulk_commands:
            # As after a real start. Simulated checkpoints take no time, so adapting to them would lift the limit.
            override(state.pacer._region_window, size=limits.STATE_CHECKPOINT_REGIONS_MIN, record=lambda *_: None)
            self.service.limit_bulk_commands(state, SimRehearser.open(self.machine.disk.root / "state.db"))

    def _read_roster(self, config: NodeConfig, state: StateMachine) -> Roster:
        if not self._checks_uuids:
            return self._roster_type(
                me=self.name, uuid="", configuration=Configuration.from_ids(m.id for m in config.members)
            )
        index, configuration = 0, initial_configuration(config.members)
        if state.configuration is not None:
            index, configuration = state.configuration[0], decode_configuration(state.configuration[1])
        founder = self.machine.disk.root / "founder"
        return self._roster_type(
            me=self.name,
            uuid=self.uuid,
            configuration=configuration,
            index=index,
            is_founder=founder.exists(),
            save_founder=lambda: fsync.write_durably(founder, b""),
        )

    async def _await_snapshot_then_restart(self, process: SimProcess) -> None:
        await self.service.snapshot_fetcher.restart_needed.wait()
        self._trace("snapshot", self.name)
        self.machine.loop.event_counts["snapshot installed"] += 1
        self.machine.loop.call_soon(self._restart_to_install_snapshot, process, context=Context())

    def _restart_to_install_snapshot(self, process: SimProcess) -> None:
        if self.process is process:
            self.crash(power=False)
            if not self._network.faults_ended and self.machine.rng.random() < _INSTALL_CRASH_PROBABILITY:
                self._crash_during_snapshot_install()
            self.start()

    def _crash_during_snapshot_install(self) -> None:
        """Kill the process during the installation of a state snapshot, or cut the power soon afterwards."""
        loop, rng = self.machine.loop, self.machine.rng
        loop.event_counts["die installing"] += 1
        if rng.random() < 0.5:
            self.machine.disk.syncs_until_crash = rng.randrange(_SYNCS_PER_INSTALL)
        else:
            loop.call_later(rng.uniform(0.3, 1.0), lambda: self.crash(power=True))
        loop.call_later(rng.uniform(1.0, 2.0), self.ensure_started)

    def ensure_started(self) -> None:
        if self.process is None:
            self.start()

    def _on_consensus_failed(self, failed: asyncio.Future[BaseException]) -> None:
        if not failed.cancelled():
            self.oracle.report_node_failure(self.name, failed.result())

    def _check_guarantees(self) -> None:
        self.oracle.check_node(self)

    def take_journal_dirty_flag(self) -> bool:
        """Return True if the log or the term may have changed since the previous call, and clear that flag."""
        journal = self.consensus._journal
        if not isinstance(journal, SimJournal):
            return True
        dirty, journal.dirty = journal.dirty, False
        return dirty

    def crash(self, *, power: bool) -> None:
        """Kill the process. With ``power``, the machine also loses power, and with it all unsynced data."""
        process = self.process
        if process is None:
            return
        self._interrupt_thread_jobs(process)
        process.die()
        self._clean_up_after_crash(power=power)

    def _interrupt_thread_jobs(self, process: SimProcess) -> None:
        """Run each pending thread job completely, partly or not at all, as a crash would."""
        for job in list(process.jobs.values()):
            if process.alive and process.rng.random() < 0.5:
                self.machine.disk.syncs_until_crash = process.rng.choice((0, 0, 1, None))
                with suppress(ProcessEnded, StorageFull, OSError, ChunkMissing, ChunkCorrupt):
                    process.context.run(job.work)
        self.machine.disk.syncs_until_crash = None

    def _schedule_crash_cleanup(self) -> None:
        """Defer the cleanup after a crash, because the dead process's code may still be on the call stack."""
        self.machine.loop.call_soon(self._clean_up_if_current_process, self.process, context=Context())

    def _clean_up_if_current_process(self, process: SimProcess | None) -> None:
        if self.process is process and process is not None:
            self._clean_up_after_crash(power=self.machine.rng.random() < 0.7)

    def _clean_up_after_crash(self, *, power: bool) -> None:
        process = self._detach_process(power=power)
        torn = self.machine.disk.torn_file_count
        self.machine.disk.prepare_files_for_restart(power=power)
        self.machine.loop.event_counts["disk: file torn"] += self.machine.disk.torn_file_count - torn
        if power:
            self.machine.reboot()
        self._close_files(process)
        self.machine.disk.remove_pre_restart_copies()

    def stop(self) -> None:
        """Shut the node down at the end of the simulation."""
        if self.process is not None:
            self.process.alive = False
            self._close_files(self._detach_process(power=False))

    def _detach_process(self, *, power: bool) -> SimProcess:
        process, self.process = self.process, None
        assert process is not None
        self._trace("power lost" if power else "killed", self.name)
        self.up = False
        if self.transport is not None and self.transport is self._network.members.get(self.name):
            self._network.on_process_death(self.transport, power=power)
        for call in self._pending_calls:
            if not call.done():
                call.set_exception(ConnectionResetError(f"{self.name} died"))
        self._pending_calls.clear()
        return process

    def _close_files(self, process: SimProcess) -> None:
        """Close the coroutines and files of a dead process, whose directory is no longer in use."""
        process.close_coroutines()
        self._cleanup.close()
        self.transport = None

    def _open_reader(self, root: Path) -> Reader:
        """Unlike a real node's readers, it never waits for a deferred commit, as if the disk were always too slow."""
        reader = Reader(root / "state.db")
        self._cleanup.callback(reader.close)
        return reader

    def oldest_pending_call_start_s(self) -> float | None:
        return min(self._pending_calls.values(), default=None)

    def call(self, work: Callable[[Service], Coroutine[Any, Any, Any]]) -> asyncio.Future[Any]:
        """Run ``work`` with the node's service, in the node's process. The returned future raises
        ``ConnectionRefusedError`` if the node is not up, and ``ConnectionResetError`` if it dies."""
        response: asyncio.Future[Any] = self.machine.loop.create_future()
        response.add_done_callback(lambda done: done.cancelled() or done.exception())  # the caller may be gone
        if self.process is None or not self.up:
            response.set_exception(ConnectionRefusedError(f"{self.name} is down"))
            return response
        self._pending_calls[response] = self.machine.loop.now_s
        context = self.process.context.copy().run(context_of, TRUSTED_CLIENT)
        task = self.machine.loop.create_task(work(self.service), context=context)

        def done(task: asyncio.Task[Any]) -> None:
            self._pending_calls.pop(response, None)
            error = None if task.cancelled() else task.exception()
            if response.done():
                return
            if task.cancelled():
                response.set_exception(ConnectionResetError(f"{self.name} broke the call off"))
            elif error is not None:
                if isinstance(error, CorruptData):
                    self.oracle.report_node_failure(self.name, error)
                response.set_exception(error)
            else:
                response.set_result(task.result())

        task.add_done_callback(done, context=self.process.context)
        return response
