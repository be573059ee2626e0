"""One simulation run: build a cluster with clients, inject faults, let the cluster recover, and check the results."""

import asyncio
import gc
import hashlib
import logging
import os
import random
import sys
import tempfile
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Final, TextIO

import msgspec

from raftfs.common.disk import fsync
from raftfs.config import COLLECT_PERIOD_S_DEFAULT, MemberConfig, NodeConfig, RaftTimes
from raftfs.errors import CorruptData
from raftfs.server.consensus import Configuration
from raftfs.server.consensus.core.engine import patch_engine_clock
from raftfs.server.consensus.interfaces import LogSizeLimits, MemberComponents
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.transport.roster import Roster
from raftfs.server.service.service import Service
from raftfs.server.state import StateMachine
from raftfs.server.state.reads.contents import verify_packed_contents
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.simulation.checks.guarantees import Oracle
from tests.fault_injection.simulation.checks.large_files import large_file_path, verify_large_files
from tests.fault_injection.simulation.checks.retention_replica import RetentionReplica
from tests.fault_injection.simulation.environment.chunk_files import SimChunkStore
from tests.fault_injection.simulation.environment.disk import SimJournal, SimKernel
from tests.fault_injection.simulation.environment.disk_speed import INSTANT, simulated_page_cache
from tests.fault_injection.simulation.environment.durable_names import SkipNamePredicate
from tests.fault_injection.simulation.environment.event_loop import SimLoop
from tests.fault_injection.simulation.environment.network import FLOW_WINDOW_BYTES, SimNetwork
from tests.fault_injection.simulation.environment.node import EmptyChunkStore, FlowControlLimits, SimMachine, SimNode
from tests.fault_injection.simulation.faults import shortage, slow_disks
from tests.fault_injection.simulation.faults.chunk_loss import ChunkLossInjector
from tests.fault_injection.simulation.faults.disk_rollback import DiskRollbackInjector
from tests.fault_injection.simulation.faults.eviction_schedules import EvictionScenarios
from tests.fault_injection.simulation.faults.full_disks import FullDiskScenario
from tests.fault_injection.simulation.faults.schedule import FaultScheduler
from tests.fault_injection.simulation.single_faults import SingleFaultScenarios
from tests.fault_injection.simulation.workloads.bulk import BulkClient
from tests.fault_injection.simulation.workloads.client import SimClient, SimClientNetwork
from tests.fault_injection.simulation.workloads.compose import ComposingClient
from tests.fault_injection.simulation.workloads.forget import VersionDeletingClient
from tests.fault_injection.simulation.workloads.lifecycle import ExpiringClient
from tests.fault_injection.simulation.workloads.locking import LockingClient
from tests.fault_injection.simulation.workloads.membership import MembershipOperator, member_config
from tests.fault_injection.simulation.workloads.placement import PlacementOperator
from tests.fault_injection.simulation.workloads.retention import RetentionClient
from tests.fault_injection.simulation.workloads.uploads import APPENDED_BYTES_MAX, UploadingClient

_FAULT_PHASE_S: Final = (1.5, 3.5)
_RETENTION_FAULT_PHASE_S: Final = 10.0
_LONG_RUN_FACTOR: Final = 2.0  # lengthens the fault phase of seeds with membership changes or large files
_SLOW_DISKS_RUN_FACTOR: Final = 3.0  # a single bulk command can take a second
_BACKFILL_PERIOD_S: Final = 0.2  # short, because a new member votes only after a backfill pass
_LIVENESS_TIMEOUT_S: Final = 20.0
_EARLY_FAULTS_PROBABILITY: Final = 0.25  # share of seeds whose faults start before the cluster has formed
_MEMBERSHIP_PROBABILITY: Final = 0.25  # share of seeds with membership changes
_PRUNING_PROBABILITY: Final = 0.2  # share of seeds that prune history continuously
_ERASURE_PROBABILITY: Final = 0.5  # share of pruning seeds that also erase the deleted data
_PRUNING_PERIOD_S: Final = 0.3
_WIPING_GRACE_S: Final = 2.0  # members wipe several times per grace period
_CHUNK_GC_PERIOD_S: Final = 0.5  # each collection scans 256 directories
_COMPOSE_PROBABILITY: Final = 0.25
_LOCKING_PROBABILITY: Final = 0.25
_FORGET_PROBABILITY: Final = 0.25  # share of non-pruning seeds that delete versions from history
_LIFECYCLE_PROBABILITY: Final = 0.15  # among seeds that do not fill the disks
_LARGE_FILES_PROBABILITY: Final = 0.2
_PLACEMENT_PROBABILITY: Final = 0.5  # share of large-file seeds that use a placement table
_WITNESS_PROBABILITY: Final = 0.4  # share of the seeds with a placement table that have a witness
_ROLLBACK_PROBABILITY: Final = 0.25  # among seeds with fixed membership and full replication
_CHUNK_CHECK_PERIOD_S: Final = 0.03
_CHUNK_GRACE_CHOICES_S: Final = (0.5, 1.5)  # short, because a run lasts only a few simulated seconds
_UPLOAD_EXPIRY_S: Final = 3.0
_SINGLE_FAULT_PROBABILITY: Final = 0.4  # share of seeds that end with a single-fault scenario
_FULL_DISKS_PROBABILITY: Final = 0.1  # among seeds with fixed membership and no large files
_SLOW_DISKS_PROBABILITY: Final = 0.15  # share of seeds with slow disks, cold caches and bulk commands
_RAFT_TIMES: Final = RaftTimes(heartbeat_ms=100, election_timeout_ms_min=300, election_timeout_ms_max=1000)
_LOG_SIZES: Final = (LogSizeLimits(768, 2), LogSizeLimits(2048, 2), LogSizeLimits(64 * 1024, 4))
_JOURNAL_TAIL_BYTES: Final = 2048
_APPEND_BYTES_CHOICES: Final = (100, 600, 2**20)
"""Limits on the entry bytes per message. Low limits make a leader send several messages, as large entries would."""
_CONVERGENCE_TIMEOUT_S: Final = 300.0


@dataclass(frozen=True)
class Report:
    """The result of a run. Two runs of the same seed and code have the same ``trace_hash``."""

    seed: int
    nodes: int
    virtual_s: float
    steps: int
    acknowledged: int
    operations: int
    elections: int
    trace_hash: str
    seen: dict[str, int]
    """How often each kind of event occurred (see ``coverage.EVENT_KINDS``)."""


class SimulationFailed(AssertionError):
    """A run violated the guarantee ``rule``. ``seed`` reproduces the run, and ``plant`` names any planted bug.
    ``retention`` and ``shortage``: it was a run of ``RETENTION_SCENARIO`` or ``SHORTAGE_SCENARIO``.
    ``slow_disks``: its ``BugSpec`` had that flag."""

    def __init__(
        self,
        seed: int,
        rule: str,
        detail: str,
        plant: str | None = None,
        retention: bool = False,
        shortage: bool = False,
        slow_disks: bool = False,
    ) -> None:
        super().__init__(seed, rule, detail, plant, retention, shortage, slow_disks)
        self.slow_disks = slow_disks
        self.shortage = shortage
        self.seed, self.rule, self.detail, self.plant, self.retention = seed, rule, detail, plant, retention

    def __str__(self) -> str:
        scenario = " --retention" * self.retention + " --shortage" * self.shortage + " --slow-disks" * self.slow_disks
        planted = scenario if self.plant is None else f' --plant "{self.plant}"'
        again = f"python -m tests.fault_injection.simulate --seed {self.seed} --trace{planted}"
        return f"seed {self.seed}: {self.detail}\nagain: {again}"


@dataclass(frozen=True)
class BugSpec:
    """A bug to plant in the code, and the scenario that exposes it.

    The bug replaces the consensus ``components``, the ``roster`` or the chunk ``store``; or ``machine`` and ``service``
    patch each node's state machine and service; or syncs skip the files with the suffix ``forgets`` or the names that
    ``forgets_names`` selects; or clients omit their ``idempotency_keys``; or ``modules`` patches the code of all nodes.

    The other fields define the scenario. ``harm`` names the fault kinds (methods of ``FaultScheduler``), ``changes``
    the membership changes (methods of ``MembershipOperator``), and ``single_fault`` and ``script`` the final scenario
    (of ``SingleFaultScenarios`` and ``EvictionScenarios``). ``slow`` lists disk slowdown factors, ``append_bytes``
    limits the entry bytes per message, and ``grace_s`` is the grace period of unreferenced chunks. The flags enable
    workloads and faults: ``uploads`` adds large files, ``places`` a placement table, ``witness`` a witness in it,
    ``rollbacks`` disk rollbacks. ``retains`` replaces all clients with ones that attack locked versions and
    snapshots. ``shortage`` ends the run with ``ShortageScenario``. ``slow_disks`` adds hard disks, cold caches and
    bulk commands, and ends the run with ``SlowDiskScenario`` if it has no other scenario.
    """

    components: MemberComponents = field(default_factory=MemberComponents)
    forgets: str | None = None
    forgets_names: SkipNamePredicate = lambda _path: False
    idempotency_keys: bool = True
    harm: tuple[str, ...] = ()
    single_fault: str | None = None
    slow: tuple[float, ...] = ()
    append_bytes: int | None = None
    changes: tuple[str, ...] = ()
    roster: type[Roster] = Roster
    machine: Callable[[StateMachine], None] = lambda _machine: None
    nodes: int | None = None
    composes: bool = False
    forgets_versions: bool = False
    expires: bool = False
    locks: bool = False
    rollbacks: bool = False
    store: type[SimChunkStore] = SimChunkStore
    service: Callable[[Service], None] = lambda _service: None
    uploads: bool = False
    places: bool = False
    witness: bool = False
    loses_chunks: bool = False
    script: str | None = None
    grace_s: float | None = None
    fills_disks: bool = False
    retains: bool = False
    shortage: bool = False
    slow_disks: bool = False
    modules: Callable[[], AbstractContextManager[None]] = nullcontext


RETENTION_SCENARIO: Final = BugSpec(retains=True, uploads=True, nodes=3)
SHORTAGE_SCENARIO: Final = BugSpec(shortage=True, nodes=3, harm=shortage.FAULT_KINDS)
SLOW_DISK_SCENARIO: Final = BugSpec(slow_disks=True)


class Simulation:
    """A whole cluster in this process, with virtual time, network and disks. ``seed`` determines every event.

    ``run`` returns a ``Report`` or raises ``SimulationFailed``. Only one simulation can run per process at a time,
    because it replaces the consensus clock and fsync globally. ``trace`` is a file that receives one line per event.
    """

    def __init__(
        self, seed: int, *, nodes: int | None = None, plant: BugSpec | None = None, trace: TextIO | None = None
    ) -> None:
        self.seed = seed
        self._rng = random.Random(f"raftfs {seed}")
        count = self._rng.choice((3, 3, 3, 3, 5))
        self._plant = plant or BugSpec()
        self._names = [f"n{number + 1}" for number in range(nodes or self._plant.nodes or count)]
        self._membership_rng = random.Random(f"raftfs members {seed}")
        changes = plant is None and self._membership_rng.random() < _MEMBERSHIP_PROBABILITY
        self._reconfigures = changes or bool(self._plant.changes)
        self._membership: MembershipOperator | None = None
        self._has_early_faults = (
            plant is None and random.Random(f"raftfs formation {seed}").random() < _EARLY_FAULTS_PROBABILITY
        )
        uploads = plant is None and random.Random(f"raftfs big files {seed}").random() < _LARGE_FILES_PROBABILITY
        self._has_large_files = self._plant.uploads or uploads
        self._loses_chunks = self._plant.loses_chunks or (uploads and not self._reconfigures)
        placed = random.Random(f"raftfs placement {seed}").random() < _PLACEMENT_PROBABILITY and len(self._names) > 2
        self._uses_placement = self._plant.places or (uploads and placed)
        witness = plant is None and random.Random(f"raftfs witness {seed}").random() < _WITNESS_PROBABILITY
        self._has_witness = self._uses_placement and (self._plant.witness or witness)
        self._placement: PlacementOperator | None = None
        prunes = plant is None and random.Random(f"raftfs pruning {seed}").random() < _PRUNING_PROBABILITY
        is_slow = plant is None and random.Random(f"raftfs disk model {seed}").random() < _SLOW_DISKS_PROBABILITY
        self._has_slow_disks = self._plant.slow_disks or is_slow
        self._disk_speed_rng = random.Random(f"raftfs disk speeds {seed}")
        # The other scenarios have their own workloads and history settings.
        self._sends_bulk_commands = self._has_slow_disks and not self._plant.retains and not self._plant.shortage
        self._prunes_history = prunes or self._has_large_files or self._sends_bulk_commands
        self._erases_data = prunes and random.Random(f"raftfs erasure {seed}").random() < _ERASURE_PROBABILITY
        composes = plant is None and random.Random(f"raftfs composition {seed}").random() < _COMPOSE_PROBABILITY
        self._composes_files = composes or self._plant.composes
        forgets = plant is None and random.Random(f"raftfs history deleteting {seed}").random() < _FORGET_PROBABILITY
        self._forgets_versions = self._plant.forgets_versions or (forgets and not self._prunes_history)
        self._uses_locks = self._plant.locks or (
            plant is None and random.Random(f"raftfs locks {seed}").random() < _LOCKING_PROBABILITY
        )
        fills = plant is None and random.Random(f"raftfs full disks {seed}").random() < _FULL_DISKS_PROBABILITY
        self._fills_disks = self._plant.fills_disks or (fills and not self._has_large_files)
        expires = plant is None and random.Random(f"raftfs lifecycle {seed}").random() < _LIFECYCLE_PROBABILITY
        self._expires_files = self._plant.expires or (expires and not self._fills_disks)
        rollbacks = plant is None and random.Random(f"raftfs rollbacks {seed}").random() < _ROLLBACK_PROBABILITY
        self._rolls_back_disks = self._plant.rollbacks or (
            rollbacks and not self._reconfigures and not self._uses_placement
        )
        self._trace_file = trace
        self._trace_hash = hashlib.blake2b(digest_size=16)
        self._loop: SimLoop
        self._nodes: dict[str, SimNode] = {}
        self._clients: list[SimClient] = []

    def run(self) -> Report:
        with ExitStack() as stack:
            stack.enter_context(_silence_generator_close_errors())
            stack.enter_context(_python_gc_disabled())
            self._loop = stack.enter_context(_virtual_time_loop())
            stack.enter_context(patch_engine_clock(self._loop.time))
            stack.enter_context(fsync.simulated(SimKernel()))
            stack.enter_context(simulated_page_cache())
            stack.enter_context(self._plant.modules())
            if self._trace_file is None:
                stack.enter_context(_logging_disabled())
            self._build_cluster(root := Path(stack.enter_context(_tmpfs_directory())))
            if self._plant.retains:
                replica = RetentionReplica(root / "replica.db", self._nodes, self._plant.machine)
                self._oracle.retention = stack.enter_context(closing(replica))
            try:
                self._loop.run_until_complete(self._run_phases())
                if not self._plant.retains:  # those clients move and delete any file without recording it
                    self._oracle.check_client_results()
            except BaseException as error:
                raise self._to_simulation_failure(self._loop.failure or error) from error
            finally:
                for node in self._nodes.values():
                    node.stop()
        return self._build_report()

    def _to_simulation_failure(self, error: BaseException) -> BaseException:
        plant = self._plant
        failure = partial(
            SimulationFailed, self.seed, retention=plant.retains, shortage=plant.shortage, slow_disks=plant.slow_disks
        )
        if isinstance(error, Violation):
            return failure(error.rule, str(error))
        if isinstance(error, Exception):
            detail = f"{type(error).__name__}: {error}"
            return failure("the code does not raise", detail)
        return error

    def _new_rng(self) -> random.Random:
        return random.Random(self._rng.random())

    def _build_cluster(self, root: Path) -> None:
        loop, rng = self._loop, self._new_rng()
        self._oracle = Oracle(self._record_failure, self._nodes)
        self._oracle.cluster_time.membership_changes = self._oracle.chunks.membership_changes = self._reconfigures
        self._network = SimNetwork(loop, self._names, self._new_rng(), self._trace)
        self._network.on_violation = self._record_failure
        self._client_net = SimClientNetwork(self._network.can_reach)
        members = [member_config(name) for name in self._names]
        sizes, flows = (
            rng.choice(_LOG_SIZES),
            FlowControlLimits(self._plant.append_bytes or rng.choice(_APPEND_BYTES_CHOICES), FLOW_WINDOW_BYTES),
        )
        has_chunks = self._has_large_files or self._plant.shortage
        self._network.in_flight_bytes_max = 3 * FLOW_WINDOW_BYTES + has_chunks * APPENDED_BYTES_MAX
        parts = _with_simulated_journal(self._plant.components)

        def create_node(name: str, members: list[MemberConfig], rng: random.Random) -> SimNode:
            machine = SimMachine(loop, root / name, rng)
            machine.disk.unsynced_suffix, machine.disk.skips_name = self._plant.forgets, self._plant.forgets_names
            if self._has_slow_disks:
                slow_disks.assign_disk(machine.disk.timing, self._disk_speed_rng)
            return SimNode(
                self._create_node_config(name, root / name, members),
                machine,
                self._network,
                self._oracle,
                parts,
                sizes,
                flows,
                self._trace,
                roster=self._plant.roster,
                checks_uuids=self._reconfigures,
                patch_state=self._plant.machine,
                patch_service=self._plant.service,
                store=self._plant.store if has_chunks else EmptyChunkStore,
                limits_bulk_commands=self._has_slow_disks,
            )

        for name in self._names:
            self._nodes[name] = create_node(name, members, self._new_rng())
        self._create_clients(rng)
        plant = self._plant
        self._fault_scheduler = FaultScheduler(
            loop, self._nodes, self._network, self._client_net, self._new_rng(), self._trace, plant.harm, plant.slow
        )
        self._single_faults = SingleFaultScenarios(
            loop, self._nodes, self._network, self._new_rng(), _RAFT_TIMES, self._trace
        )
        self._fault_phase_s = self._choose_fault_phase_s(rng)
        if self._reconfigures:
            own = self._membership_rng
            self._membership = MembershipOperator(
                loop,
                self._nodes,
                self._network,
                own,
                self._trace,
                lambda name, members: create_node(name, members, random.Random(own.random())),
                self._plant.changes,
                allow_direct=not self._has_large_files,
            )

    def _create_clients(self, rng: random.Random) -> None:
        paths = [f"/file{number}" for number in range(rng.choice((1, 2, 3)))]
        self._clients = [
            SimClient(
                f"c{number + 1}",
                self._loop,
                self._nodes,
                self._oracle,
                self._client_net,
                self._new_rng(),
                self._trace,
                paths,
                idempotency_keys=self._plant.idempotency_keys,
            )
            for number in range(0 if self._plant.retains else rng.choice((3, 4, 5)))
        ]
        self._clients += self._create_workload_clients(paths)

    def _choose_fault_phase_s(self, rng: random.Random) -> float:
        length_s = rng.uniform(*_FAULT_PHASE_S)
        if self._plant.script is not None or self._plant.shortage:
            return 0.0
        if self._plant.retains:
            return _RETENTION_FAULT_PHASE_S
        if self._has_slow_disks:
            return length_s * _SLOW_DISKS_RUN_FACTOR
        if self._reconfigures or self._has_large_files or self._plant.rollbacks:
            return length_s * _LONG_RUN_FACTOR
        return length_s

    def _create_node_config(self, name: str, directory: Path, members: list[MemberConfig]) -> NodeConfig:
        settings = NodeConfig(
            id=name,
            cluster_id="simulated",
            data_dir=directory,
            members=members,
            times=_RAFT_TIMES,
            backfill_period_s=_BACKFILL_PERIOD_S if self._reconfigures or self._has_large_files else 30.0,
            collect_period_s=_PRUNING_PERIOD_S if self._prunes_history else COLLECT_PERIOD_S_DEFAULT,
        )
        if self._plant.shortage:
            return settings.model_copy(update=shortage.NODE_SETTINGS)
        if not self._has_large_files:
            return settings.model_copy(update={"chunk_grace_s": _WIPING_GRACE_S}) if self._erases_data else settings
        grace_s = self._plant.grace_s or random.Random(f"raftfs grace {self.seed}").choice(_CHUNK_GRACE_CHOICES_S)
        collect_s = min(_CHUNK_GC_PERIOD_S, grace_s / 2)
        return settings.model_copy(
            update={"collect_period_s": collect_s, "chunk_grace_s": grace_s, "upload_expiry_s": _UPLOAD_EXPIRY_S}
        )

    def _create_workload_clients(self, paths: list[str]) -> list[SimClient]:
        kinds: list[tuple[str, type[SimClient]]] = [("composer", ComposingClient)] if self._composes_files else []
        if self._forgets_versions:
            kinds += [("forgetter1", VersionDeletingClient), ("forgetter2", VersionDeletingClient)]
        if self._expires_files:
            kinds.append(("expirer", ExpiringClient))
        if self._uses_locks:
            kinds += [("locker1", LockingClient), ("locker2", LockingClient)]
        if self._sends_bulk_commands:
            kinds += [(f"bulk{number + 1}", BulkClient) for number in range(3)]
        large = [large_file_path(number) for number in range(3)]
        if self._plant.retains:
            kinds += [(f"attacker{number + 1}", RetentionClient) for number in range(6)]
        elif self._has_large_files:
            kinds += [(f"uploader{number + 1}", UploadingClient) for number in range(3)]
        return [self._create_client(kind, name, large if kind is UploadingClient else paths) for name, kind in kinds]

    def _create_client[Client: SimClient](self, kind: type[Client], name: str, paths: list[str]) -> Client:
        rng = random.Random(f"raftfs {name} {self.seed}")
        return kind(name, self._loop, self._nodes, self._oracle, self._client_net, rng, self._trace, paths)

    async def _run_phases(self) -> None:
        for node in self._nodes.values():
            node.start()
        running = [asyncio.ensure_future(client.run()) for client in self._clients]
        if self._prunes_history:
            running.append(asyncio.ensure_future(self._clients[0].enable_history_pruning()))
        if self._erases_data:
            running.append(asyncio.ensure_future(self._clients[0].erase_pruned_data_repeatedly()))
        if self._has_large_files:
            self._check_chunks_periodically()
        if self._has_early_faults:
            self._loop.event_counts["formation among faults"] += 1
        else:
            await asyncio.sleep(0.5)
            if self._membership is not None:
                await self._membership.await_cluster_formation()
        fault_tasks = [asyncio.ensure_future(one()) for one in self._create_fault_injectors()]
        await asyncio.sleep(self._fault_phase_s)
        for one in fault_tasks:
            one.cancel()
        for outcome in await asyncio.gather(*fault_tasks, return_exceptions=True):
            if isinstance(outcome, Exception):
                raise outcome
        self._trace("faults end")
        if not self._plant.shortage:  # whose faults are still to come
            slow_disks.set_disks([*self._nodes.values()], INSTANT)
        if self._has_early_faults and self._membership is not None:
            self._fault_scheduler.heal_all_faults()
            await self._membership.ensure_cluster_formed(self._oracle)
        written_s = self._loop.now_s
        await self._check_writes_resume()
        for client in self._clients:
            client.stopped = True
        await asyncio.gather(*running)
        serving = list(self._nodes.values())
        if self._membership is not None:
            ids = (await self._await_stable_membership(self._membership)).ids
            serving = [node for node in serving if node.name in ids]
        if self._placement is not None:
            await self._placement.assign_slots_to_final_members([node.name for node in serving])
        await self._await_equal_applied_indexes(serving)
        if self._has_large_files:
            await self._await_chunk_convergence(serving)
        if self._plant.script is not None:
            scenarios = EvictionScenarios(self._loop, self._nodes, self._network, self._oracle, self._trace)
            await scenarios.run(self._plant.script)
        for node in serving:
            for corruption in node.service.reader.run_query(verify_packed_contents, 0)[2]:
                self._oracle.report_node_failure(node.name, corruption)
            for what, _ in node.service.repair.list_corruptions():  # no simulated fault may corrupt a pack
                self._oracle.report_node_failure(node.name, CorruptData(what))
        self._oracle.cluster_time.check_state_time_not_behind(serving[0].service.reader.clock_ms(), written_s)
        for node in self._nodes.values():
            self._oracle.check_no_stuck_calls(node.name, node.oldest_pending_call_start_s(), self._loop.now_s)
        await self._run_healthy_cluster_scenario(serving)

    def _create_fault_injectors(self) -> Sequence[Callable[[], Awaitable[None]]]:
        injectors = [self._fault_scheduler.run]
        if self._membership is not None:
            injectors.append(self._membership.run)
        if self._uses_placement:
            rng = random.Random(f"raftfs placer {self.seed}")
            self._placement = PlacementOperator(
                self._loop, self._nodes, rng, self._trace, removes=self._reconfigures, witness=self._has_witness
            )
            injectors.append(self._placement.run)
        if self._rolls_back_disks:
            rng = random.Random(f"raftfs restorer {self.seed}")
            injectors.append(DiskRollbackInjector(self._loop, self._nodes, self._oracle, rng, self._trace).run)
        if self._loses_chunks:
            chunk_loss = ChunkLossInjector(
                self._loop, self._nodes, self._oracle, random.Random(f"raftfs thief {self.seed}"), self._trace
            )
            injectors.append(chunk_loss.run)
        if self._has_slow_disks:
            injectors.append(partial(slow_disks.change_caches, self._nodes, self._disk_speed_rng))
        return injectors

    async def _run_healthy_cluster_scenario(self, serving: Sequence[SimNode]) -> None:
        """After the faults end, run the leader stability check, a disk scenario or a single-fault scenario."""
        if self._placement is not None and self._has_witness:
            await self._placement.await_data_node_as_leader(serving)
        if self._membership is not None or self._has_witness:
            await self._single_faults.check_leader_is_stable(serving)
        elif self._plant.shortage:
            faults = self._fault_scheduler
            await shortage.ShortageScenario(
                self._nodes, self._oracle, faults, self._new_rng(), self._create_client
            ).run()
        elif self._fills_disks:
            rng = random.Random(f"raftfs operator of full disks {self.seed}")
            await FullDiskScenario(self._loop, self._nodes, self._network, rng, self._trace).run()
        elif self._plant.slow_disks and self._sends_bulk_commands:
            await self._run_slow_disk_scenario(serving)
        elif (self._rng.random() < _SINGLE_FAULT_PROBABILITY or self._plant.single_fault is not None) and len(
            self._names
        ) > 2:
            await self._single_faults.run(self._plant.single_fault)

    async def _run_slow_disk_scenario(self, serving: Sequence[SimNode]) -> None:
        self._network.notify_senders_of_broken_links()
        client = self._create_client(BulkClient, "burster", [])
        faults = self._fault_scheduler
        await slow_disks.SlowDiskScenario(self._loop, self._nodes, faults, client, self._disk_speed_rng).run()
        await self._check_writes_resume()
        await self._await_equal_applied_indexes(serving)

    async def _await_stable_membership(self, operator: MembershipOperator) -> Configuration:
        """Wait until all members are voters. Meanwhile, move the placement slots of wiped members to others."""
        if self._placement is None:
            return await operator.finish_membership_changes()
        draining = asyncio.ensure_future(self._placement.keep_draining_wiped_members(lambda: operator.wiped_member))
        try:
            return await operator.finish_membership_changes()
        finally:
            draining.cancel()

    async def _check_writes_resume(self) -> None:
        """Check that a write succeeds soon after the faults end."""
        deadline_s = self._loop.now_s + _LIVENESS_TIMEOUT_S
        while self._loop.now_s < deadline_s:
            self._fault_scheduler.heal_all_faults()  # the delayed end of one fault may have caused another
            if await self._clients[0].write("/live", timeout_s=2.0) and all(node.up for node in self._nodes.values()):
                return
        raise Violation("liveness", f"no write succeeded in {_LIVENESS_TIMEOUT_S:g} s after the faults had stopped")

    async def _await_equal_applied_indexes(self, nodes: Sequence[SimNode]) -> None:
        """Check that all nodes reach the same applied index. A lagging node may take long, because the flow control
        window is small, but it must keep making progress."""
        lowest, stall_s, last_s = -1, self._loop.now_s + _LIVENESS_TIMEOUT_S, self._loop.now_s + _CONVERGENCE_TIMEOUT_S
        while self._loop.now_s < min(stall_s, last_s):
            await asyncio.sleep(0.2)
            reached = [node.consensus.applied_index if node.up else -1 for node in nodes]
            if min(reached) == max(reached) >= 0 and not any(node.consensus.rejoin_reason for node in nodes):
                return
            if min(reached) > lowest:
                lowest, stall_s = min(reached), self._loop.now_s + _LIVENESS_TIMEOUT_S
        raise Violation("liveness", "the nodes did not come to the same index")

    def _check_chunks_periodically(self) -> None:
        self._oracle.chunks.check_referenced_chunks(max(self._oracle.state_hashes, default=0))
        self._loop.call_later(_CHUNK_CHECK_PERIOD_S, self._check_chunks_periodically)

    async def _await_chunk_convergence(self, nodes: Sequence[SimNode]) -> None:
        """Check that every member soon stores exactly its assigned chunks, and reads all large files correctly."""
        deadline_s = self._loop.now_s + _LIVENESS_TIMEOUT_S
        while (problem := self._oracle.chunks.describe_misplaced_chunks(nodes)) is not None:
            if self._loop.now_s > deadline_s:
                raise Violation("chunks come and go", problem)
            for node in nodes:
                if node.up:
                    await node.call(_trigger_scrub)
            await asyncio.sleep(_CHUNK_GC_PERIOD_S)
        await verify_large_files(self._oracle.large_files, nodes)
        if self._oracle.retention is not None:
            await self._oracle.retention.check_reads(nodes)
            self._loop.event_counts.update(self._oracle.retention.checker.counts)

    def _record_failure(self, error: BaseException) -> None:
        if self._loop.failure is None:
            self._loop.failure = error

    def _trace(self, *event: Any) -> None:
        line = f"{self._loop.now_s - 1000:.6f} " + " ".join(map(str, event))
        self._trace_hash.update(line.encode())
        if self._trace_file is not None:
            print(line, file=self._trace_file)

    def _build_report(self) -> Report:
        return Report(
            seed=self.seed,
            nodes=len(self._names),
            virtual_s=self._loop.now_s - 1000,
            steps=self._loop.steps,
            acknowledged=sum(client.acknowledged_writes for client in self._clients),
            operations=len(self._oracle.history),
            elections=len(self._oracle.invariants.leaders_by_term),
            trace_hash=self._trace_hash.hexdigest(),
            seen=dict(sorted(self._loop.event_counts.items())),
        )


async def _trigger_scrub(service: Service) -> None:
    service.scrub.start_unthrottled_pass()


def _with_simulated_journal(components: MemberComponents) -> MemberComponents:
    """Return the components with a journal that uses the simulated disk and caches little of the log in memory. A
    journal class with a planted bug is kept."""
    original = components.journal

    def journal(directory: Path, **options: Any) -> Journal:
        make = SimJournal if original is Journal else original
        return make(directory, **options, tail_bytes_max=_JOURNAL_TAIL_BYTES)

    return msgspec.structs.replace(components, journal=journal)


@contextmanager
def _virtual_time_loop() -> Iterator[SimLoop]:
    loop = SimLoop()
    try:
        yield loop
    finally:
        for task in asyncio.all_tasks(loop):  # the clients of a failed run, whose cleanup still needs the loop
            task._log_destroy_pending = False  # type: ignore[attr-defined]
            if (coroutine := task.get_coro()) is not None:
                with suppress(RuntimeError):
                    coroutine.close()
        loop.close()


@contextmanager
def _silence_generator_close_errors() -> Iterator[None]:
    """Suppress Python's report about an async generator that was suspended when its process died. Such a generator
    counts as running and cannot be closed."""
    report = sys.unraisablehook

    def unless_abandoned(error: Any) -> None:
        if "asynchronous generator is already running" not in str(error.exc_value):
            report(error)

    sys.unraisablehook = unless_abandoned
    try:
        yield
    finally:
        sys.unraisablehook = report


@contextmanager
def _python_gc_disabled() -> Iterator[None]:
    """Disable Python's garbage collector, which would cost time and finalize abandoned generators at moments that the
    seed does not control. The final collection skips objects that existed before."""
    before = gc.isenabled()
    gc.disable()
    gc.freeze()
    try:
        yield
    finally:
        gc.collect()
        gc.unfreeze()
        if before:
            gc.enable()


@contextmanager
def _tmpfs_directory() -> Iterator[str]:
    """Yield a temporary directory, in memory if possible, where fsync is free. Power losses are simulated anyway."""
    memory = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
    with tempfile.TemporaryDirectory(prefix="raftfs-simulation-", dir=memory, ignore_cleanup_errors=True) as directory:
        yield directory


@contextmanager
def _logging_disabled() -> Iterator[None]:
    before = logging.root.manager.disable
    logging.disable(logging.CRITICAL)
    try:
        yield
    finally:
        logging.disable(before)
