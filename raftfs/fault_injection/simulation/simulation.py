"""One simulation run: build a cluster with clients, inject faults, let the cluster recover, and check the results."""

from __future__ import annotations

import asyncio
import gc
import hashlib
import logging
import os
import random
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, TextIO

import msgspec

from raftfs.disk import fsync
from raftfs.errors import CorruptData
from raftfs.fault_injection.checkers.invariants import Violation
from raftfs.fault_injection.simulation.checks.guarantees import Judge
from raftfs.fault_injection.simulation.checks.large_files import large_path, read_back
from raftfs.fault_injection.simulation.environment.chunk_files import SimulatedChunks
from raftfs.fault_injection.simulation.environment.disk import SimulatedJournal, SimulatedKernel
from raftfs.fault_injection.simulation.environment.durable_names import ForgetsNames
from raftfs.fault_injection.simulation.environment.event_loop import VirtualLoop
from raftfs.fault_injection.simulation.environment.network import IN_FLIGHT_BYTES, Network
from raftfs.fault_injection.simulation.environment.node import Flows, Machine, NoChunks, Node
from raftfs.fault_injection.simulation.faults.chunk_loss import Thief
from raftfs.fault_injection.simulation.faults.disk_rollback import Restorer
from raftfs.fault_injection.simulation.faults.eviction_schedules import TrimScripts
from raftfs.fault_injection.simulation.faults.full_disks import FullDisks
from raftfs.fault_injection.simulation.faults.schedule import Nemesis
from raftfs.fault_injection.simulation.single_faults import Rest
from raftfs.fault_injection.simulation.workloads.client import Client, Ways
from raftfs.fault_injection.simulation.workloads.compose import ComposingClient
from raftfs.fault_injection.simulation.workloads.forget import ForgettingClient
from raftfs.fault_injection.simulation.workloads.locking import LockingClient
from raftfs.fault_injection.simulation.workloads.membership import Operator, member
from raftfs.fault_injection.simulation.workloads.placement import Placer
from raftfs.fault_injection.simulation.workloads.uploads import APPENDED_BYTES_MAX, UploadingClient
from raftfs.limits import COLLECT_PERIOD_S_DEFAULT
from raftfs.server.consensus import Configuration
from raftfs.server.consensus.core.engine import engine_time
from raftfs.server.consensus.interfaces import Components, LogSizes
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.transport.roster import Roster
from raftfs.server.service.service import Service
from raftfs.server.state import StateMachine
from raftfs.settings import MemberConfig, NodeSettings, RaftTimes

_SAFETY_S: Final = (1.5, 3.5)
_LONGER: Final = 2.0  # lengthens the fault phase of seeds with membership changes or large files
_BACKFILL_S: Final = 0.2  # short, because a new member votes only after a backfill pass
_LIVE_S_MAX: Final = 20.0
_EARLY: Final = 0.25  # share of seeds whose faults start before the cluster has formed
_CHANGES: Final = 0.25  # share of seeds with membership changes
_PRUNES: Final = 0.2  # share of seeds that prune history continuously
_ERASES: Final = 0.5  # share of pruning seeds that also erase the deleted data
_PRUNING_S: Final = 0.3
_WIPING_GRACE_S: Final = 2.0  # members wipe several times per grace period
_COLLECT_S: Final = 0.5  # each collection scans 256 directories
_COMPOSES: Final = 0.25
_LOCKS: Final = 0.25
_FORGETS: Final = 0.25  # share of non-pruning seeds that delete versions from history
_UPLOADS: Final = 0.2
_PLACES: Final = 0.5  # share of large-file seeds that use a placement table
_ROLLBACKS: Final = 0.25  # among seeds with fixed membership and full replication
_CHUNKS_LOOK_S: Final = 0.03
_GRACE_S: Final = (0.5, 1.5)  # short, because a run lasts only a few simulated seconds
_EXPIRY_S: Final = 3.0
_RESTS: Final = 0.4  # share of seeds that end with a single-fault scenario
_FILLS: Final = 0.1  # among seeds with fixed membership and no large files
_TIMES: Final = RaftTimes(heartbeat_ms=100, election_timeout_ms_min=300, election_timeout_ms_max=1000)
_LOG_SIZES: Final = (LogSizes(768, 2), LogSizes(2048, 2), LogSizes(64 * 1024, 4))
_TAIL_BYTES: Final = 2048
_APPEND_BYTES: Final = (100, 600, 2**20)
"""Limits on the entry bytes per message. Low limits make a leader send several messages, as large entries would."""
_CONVERGED_S_MAX: Final = 300.0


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
    """A run violated the guarantee ``rule``. ``seed`` reproduces the run, and ``plant`` names any planted bug."""

    def __init__(self, seed: int, rule: str, detail: str, plant: str | None = None) -> None:
        super().__init__(seed, rule, detail, plant)
        self.seed, self.rule, self.detail, self.plant = seed, rule, detail, plant

    def __str__(self) -> str:
        planted = "" if self.plant is None else f' --plant "{self.plant}"'
        again = f"python -m raftfs.fault_injection.simulate --seed {self.seed} --trace{planted}"
        return f"seed {self.seed}: {self.detail}\nagain: {again}"


@dataclass(frozen=True)
class Plant:
    """A bug to plant in the code, and the scenario that exposes it.

    The bug replaces the consensus ``components``, the ``roster`` or the chunk ``store``; or ``machine`` and ``service``
    patch each node's state machine and service; or syncs skip the files with the suffix ``forgets`` or the names that
    ``forgets_names`` selects; or clients omit their ``idempotency_keys``.

    The other fields define the scenario. ``harm`` names the fault kinds (methods of ``FaultScheduler``), ``changes``
    the membership changes (methods of ``MembershipOperator``), and ``single_fault`` and ``script`` the final scenario
    (of ``SingleFaultScenarios`` and ``EvictionScenarios``). ``slow`` lists disk slowdown factors, ``append_bytes``
    limits the entry bytes per message, and ``grace_s`` is the grace period of unreferenced chunks. The flags enable
    workloads and faults: ``uploads`` adds large files, ``places`` a placement table, ``rollbacks`` disk rollbacks.
    """

    parts: Components = field(default_factory=Components)
    forgets: str | None = None
    forgets_names: ForgetsNames = lambda _path: False
    keys: bool = True
    harm: tuple[str, ...] = ()
    trial: str | None = None
    slow: tuple[float, ...] = ()
    append_bytes: int | None = None
    changes: tuple[str, ...] = ()
    roster: type[Roster] = Roster
    machine: Callable[[StateMachine], None] = lambda _machine: None
    nodes: int | None = None
    composes: bool = False
    forgets_versions: bool = False
    locks: bool = False
    rollbacks: bool = False
    store: type[SimulatedChunks] = SimulatedChunks
    service: Callable[[Service], None] = lambda _service: None
    uploads: bool = False
    places: bool = False
    loses_chunks: bool = False
    script: str | None = None
    grace_s: float | None = None
    fills_disks: bool = False


class Simulation:
    """A whole cluster in this process, with virtual time, network and disks. ``seed`` determines every event.

    ``run`` returns a ``Report`` or raises ``SimulationFailed``. Only one simulation can run per process at a time,
    because it replaces the consensus clock and fsync globally. ``trace`` is a file that receives one line per event.
    """

    def __init__(
        self, seed: int, *, nodes: int | None = None, plant: Plant | None = None, trace: TextIO | None = None
    ) -> None:
        self.seed = seed
        self._rng = random.Random(f"raftfs {seed}")
        count = self._rng.choice((3, 3, 3, 3, 5))
        self._plant = plant or Plant()
        self._names = [f"n{number + 1}" for number in range(nodes or self._plant.nodes or count)]
        self._rng_of_changes = random.Random(f"raftfs members {seed}")
        changes = plant is None and self._rng_of_changes.random() < _CHANGES
        self._changes = changes or bool(self._plant.changes)
        self._operator: Operator | None = None
        self._early = plant is None and random.Random(f"raftfs formation {seed}").random() < _EARLY
        uploads = plant is None and random.Random(f"raftfs big files {seed}").random() < _UPLOADS
        self._uploads = self._plant.uploads or uploads
        self._loses_chunks = self._plant.loses_chunks or (uploads and not self._changes)
        placed = random.Random(f"raftfs placement {seed}").random() < _PLACES and len(self._names) > 2
        self._places = self._plant.places or (uploads and placed)
        self._placer: Placer | None = None
        prunes = plant is None and random.Random(f"raftfs pruning {seed}").random() < _PRUNES
        self._prunes = prunes or self._uploads
        self._erases = prunes and random.Random(f"raftfs erasure {seed}").random() < _ERASES
        composes = plant is None and random.Random(f"raftfs composition {seed}").random() < _COMPOSES
        self._composes = composes or self._plant.composes
        forgets = plant is None and random.Random(f"raftfs forgetting {seed}").random() < _FORGETS
        self._forgets = self._plant.forgets_versions or (forgets and not self._prunes)
        self._locks = self._plant.locks or (plant is None and random.Random(f"raftfs locks {seed}").random() < _LOCKS)
        fills = plant is None and random.Random(f"raftfs full disks {seed}").random() < _FILLS
        self._fills_disks = self._plant.fills_disks or (fills and not self._uploads)
        rollbacks = plant is None and random.Random(f"raftfs rollbacks {seed}").random() < _ROLLBACKS
        self._rollbacks = self._plant.rollbacks or (rollbacks and not self._changes and not self._places)
        self._out = trace
        self._hash = hashlib.blake2b(digest_size=16)
        self._loop: VirtualLoop
        self._nodes: dict[str, Node] = {}
        self._clients: list[Client] = []

    def run(self) -> Report:
        with ExitStack() as stack:
            stack.enter_context(_abandoning_generators())
            stack.enter_context(_without_collections())
            self._loop = stack.enter_context(_virtual_loop())
            stack.enter_context(engine_time(self._loop.time))
            stack.enter_context(fsync.simulated(SimulatedKernel()))
            if self._out is None:
                stack.enter_context(_quiet())
            self._build(Path(stack.enter_context(_memory_directory())))
            try:
                self._loop.run_until_complete(self._phases())
                self._judge.finish()
            except BaseException as error:
                raise self._failed(self._loop.failure or error) from error
            finally:
                for node in self._nodes.values():
                    node.stop()
        return self._report()

    def _failed(self, error: BaseException) -> BaseException:
        if isinstance(error, Violation):
            return SimulationFailed(self.seed, error.rule, str(error))
        if isinstance(error, Exception):
            return SimulationFailed(self.seed, "the code does not raise", f"{type(error).__name__}: {error}")
        return error

    def _random(self) -> random.Random:
        return random.Random(self._rng.random())

    def _build(self, root: Path) -> None:
        loop, rng = self._loop, self._random()
        self._judge = Judge(self._fail, self._nodes)
        self._judge.walls.members_change = self._judge.chunks.members_change = self._changes
        self._network = Network(loop, self._names, self._random(), self._trace)
        self._network.on_violation = self._fail
        self._ways = Ways(self._network.passes)
        members = [member(name) for name in self._names]
        sizes, flows = (
            rng.choice(_LOG_SIZES),
            Flows(self._plant.append_bytes or rng.choice(_APPEND_BYTES), IN_FLIGHT_BYTES),
        )
        self._network.in_flight_bytes_max = 3 * IN_FLIGHT_BYTES + self._uploads * APPENDED_BYTES_MAX
        parts = _on_simulated_disks(self._plant.parts)

        def make(name: str, members: list[MemberConfig], rng: random.Random) -> Node:
            machine = Machine(loop, root / name, rng)
            machine.disk.forgets, machine.disk.forgets_names = self._plant.forgets, self._plant.forgets_names
            return Node(
                self._settings(name, root / name, members), machine, self._network, self._judge, parts, sizes, flows,
                self._trace, roster=self._plant.roster, identities=self._changes,
                spoil=self._plant.machine, spoil_service=self._plant.service,
                store=self._plant.store if self._uploads else NoChunks,
            )  # fmt: skip

        for name in self._names:
            self._nodes[name] = make(name, members, self._random())
        paths = [f"/file{number}" for number in range(rng.choice((1, 2, 3)))]
        self._clients = [
            Client(
                f"c{number + 1}", loop, self._nodes, self._judge, self._ways, self._random(), self._trace, paths,
                keys=self._plant.keys,
            )
            for number in range(rng.choice((3, 4, 5)))
        ]  # fmt: skip
        self._clients += self._special_clients(paths)
        self._nemesis = Nemesis(
            loop,
            self._nodes,
            self._network,
            self._ways,
            self._random(),
            self._trace,
            self._plant.harm,
            self._plant.slow,
        )
        self._rest = Rest(loop, self._nodes, self._network, self._random(), _TIMES, self._trace)
        self._safety_s = rng.uniform(*_SAFETY_S)
        if self._plant.script is not None:
            self._safety_s = 0.0
        elif self._changes or self._uploads or self._plant.rollbacks:
            self._safety_s *= _LONGER
        if self._changes:
            own = self._rng_of_changes
            self._operator = Operator(
                loop, self._nodes, self._network, own, self._trace,
                lambda name, members: make(name, members, random.Random(own.random())), self._plant.changes,
                directly=not self._uploads,
            )  # fmt: skip

    def _settings(self, name: str, directory: Path, members: list[MemberConfig]) -> NodeSettings:
        settings = NodeSettings(
            id=name,
            cluster_id="simulated",
            data_dir=directory,
            members=members,
            times=_TIMES,
            backfill_period_s=_BACKFILL_S if self._changes or self._uploads else 30.0,
            collect_period_s=_PRUNING_S if self._prunes else COLLECT_PERIOD_S_DEFAULT,
        )
        if not self._uploads:
            return msgspec.structs.replace(settings, chunk_grace_s=_WIPING_GRACE_S) if self._erases else settings
        grace_s = self._plant.grace_s or random.Random(f"raftfs grace {self.seed}").choice(_GRACE_S)
        collect_s = min(_COLLECT_S, grace_s / 2)
        return msgspec.structs.replace(
            settings, collect_period_s=collect_s, chunk_grace_s=grace_s, upload_expiry_s=_EXPIRY_S
        )

    def _special_clients(self, paths: list[str]) -> list[Client]:
        kinds: list[tuple[str, type[Client]]] = [("composer", ComposingClient)] if self._composes else []
        if self._forgets:
            kinds += [("forgetter1", ForgettingClient), ("forgetter2", ForgettingClient)]
        if self._locks:
            kinds += [("locker1", LockingClient), ("locker2", LockingClient)]
        large = [large_path(number) for number in range(3)]
        if self._uploads:
            kinds += [(f"uploader{number + 1}", UploadingClient) for number in range(3)]
        return [
            kind(
                name, self._loop, self._nodes, self._judge, self._ways, random.Random(f"raftfs {name} {self.seed}"),
                self._trace, large if kind is UploadingClient else paths,
            )
            for name, kind in kinds
        ]  # fmt: skip

    async def _phases(self) -> None:
        for node in self._nodes.values():
            node.start()
        running = [asyncio.ensure_future(client.run()) for client in self._clients]
        if self._prunes:
            running.append(asyncio.ensure_future(self._clients[0].forget_history()))
        if self._erases:
            running.append(asyncio.ensure_future(self._clients[0].seal_repeatedly()))
        if self._uploads:
            self._watch_chunks()
        if self._early:
            self._loop.seen["formation among faults"] += 1
        else:
            await asyncio.sleep(0.5)
            if self._operator is not None:
                await self._operator.formed()
        doing = [self._nemesis.run]
        if self._operator is not None:
            doing.append(self._operator.run)
        if self._places:
            rng = random.Random(f"raftfs placer {self.seed}")
            self._placer = Placer(self._loop, self._nodes, rng, self._trace, removes=self._changes)
            doing.append(self._placer.run)
        if self._rollbacks:
            rng = random.Random(f"raftfs restorer {self.seed}")
            doing.append(Restorer(self._loop, self._nodes, self._judge, rng, self._trace).run)
        if self._loses_chunks:
            thief = Thief(self._loop, self._nodes, self._judge, random.Random(f"raftfs thief {self.seed}"), self._trace)
            doing.append(thief.run)
        harm = [asyncio.ensure_future(one()) for one in doing]
        await asyncio.sleep(self._safety_s)
        for one in harm:
            one.cancel()
        for outcome in await asyncio.gather(*harm, return_exceptions=True):
            if isinstance(outcome, Exception):
                raise outcome
        self._trace("faults end")
        if self._early and self._operator is not None:
            self._nemesis.heal()
            await self._operator.form_at_last(self._judge)
        written_s = self._loop.now_s
        await self._become_live()
        for client in self._clients:
            client.stopped = True
        await asyncio.gather(*running)
        serving = list(self._nodes.values())
        if self._operator is not None:
            ids = (await self._settle_members(self._operator)).ids
            serving = [node for node in serving if node.name in ids]
        if self._placer is not None:
            await self._placer.finish([node.name for node in serving])
        await self._converge(serving)
        if self._uploads:
            await self._settle_chunks(serving)
        if self._plant.script is not None:
            await TrimScripts(self._loop, self._nodes, self._network, self._judge, self._trace).run(self._plant.script)
        for node in serving:
            for damage in node.service.reader.verify_contents(0)[2]:
                self._judge.node_failed(node.name, damage)
            for what, _ in node.service.repair.damages():  # no simulated fault may corrupt a pack
                self._judge.node_failed(node.name, CorruptData(what))
        self._judge.walls.check_state(serving[0].service.reader.clock_ms(), written_s)
        for node in self._nodes.values():
            self._judge.ended(node.name, node.oldest_call_s(), self._loop.now_s)
        await self._finish(serving)

    async def _finish(self, serving: Sequence[Node]) -> None:
        """Run one of the scenarios that need an otherwise fault-free cluster."""
        if self._operator is not None:
            await self._rest.stay_quiet(serving)
        elif self._fills_disks:
            rng = random.Random(f"raftfs operator of full disks {self.seed}")
            await FullDisks(self._loop, self._nodes, self._network, rng, self._trace).run()
        elif (self._rng.random() < _RESTS or self._plant.trial is not None) and len(self._names) > 2:
            await self._rest.run(self._plant.trial)

    async def _settle_members(self, operator: Operator) -> Configuration:
        """Wait until all members are voters. Meanwhile, reassign the slots of any member that lost its disk."""
        if self._placer is None:
            return await operator.finish()
        sparing = asyncio.ensure_future(self._placer.spare(lambda: operator.emptied))
        try:
            return await operator.finish()
        finally:
            sparing.cancel()

    async def _become_live(self) -> None:
        """Check that a write succeeds soon after the faults end."""
        ends_s = self._loop.now_s + _LIVE_S_MAX
        while self._loop.now_s < ends_s:
            self._nemesis.heal()  # the delayed end of one fault may have caused another
            if await self._clients[0].write("/live", timeout_s=2.0) and all(node.up for node in self._nodes.values()):
                return
        raise Violation("liveness", f"no write succeeded in {_LIVE_S_MAX:g} s after the faults had stopped")

    async def _converge(self, nodes: Sequence[Node]) -> None:
        """Check that all nodes reach the same applied index. A lagging node may take long, because the flow control
        window is small, but it must keep making progress."""
        lowest, ends_s, last_s = -1, self._loop.now_s + _LIVE_S_MAX, self._loop.now_s + _CONVERGED_S_MAX
        while self._loop.now_s < min(ends_s, last_s):
            await asyncio.sleep(0.2)
            reached = [node.consensus.applied_index if node.up else -1 for node in nodes]
            if min(reached) == max(reached) >= 0 and not any(node.consensus.rejoining for node in nodes):
                return
            if min(reached) > lowest:
                lowest, ends_s = min(reached), self._loop.now_s + _LIVE_S_MAX
        raise Violation("liveness", "the nodes did not come to the same index")

    def _watch_chunks(self) -> None:
        self._judge.chunks.look(max(self._judge.hashes, default=0))
        self._loop.call_later(_CHUNKS_LOOK_S, self._watch_chunks)

    async def _settle_chunks(self, nodes: Sequence[Node]) -> None:
        """Check that every member soon stores exactly its assigned chunks, and reads all large files correctly."""
        ends_s = self._loop.now_s + _LIVE_S_MAX
        while (wrong := self._judge.chunks.astray(nodes)) is not None:
            if self._loop.now_s > ends_s:
                raise Violation("chunks come and go", wrong)
            for node in nodes:
                if node.up:
                    await node.call(_scrub)
            await asyncio.sleep(_COLLECT_S)
        await read_back(self._judge.large, nodes)

    def _fail(self, error: BaseException) -> None:
        if self._loop.failure is None:
            self._loop.failure = error

    def _trace(self, *event: Any) -> None:
        line = f"{self._loop.now_s - 1000:.6f} " + " ".join(map(str, event))
        self._hash.update(line.encode())
        if self._out is not None:
            print(line, file=self._out)

    def _report(self) -> Report:
        return Report(
            seed=self.seed,
            nodes=len(self._names),
            virtual_s=self._loop.now_s - 1000,
            steps=self._loop.steps,
            acknowledged=sum(client.acknowledged for client in self._clients),
            operations=len(self._judge.history),
            elections=len(self._judge.checker.leaders),
            trace_hash=self._hash.hexdigest(),
            seen=dict(sorted(self._loop.seen.items())),
        )


async def _scrub(service: Service) -> None:
    service.scrub.now()


def _on_simulated_disks(parts: Components) -> Components:
    """Return the components with a journal that uses the simulated disk and caches little of the log in memory. A
    journal class with a planted bug is kept."""
    original = parts.journal

    def journal(directory: Path, **options: Any) -> Journal:
        make = SimulatedJournal if original is Journal else original
        return make(directory, **options, tail_bytes_max=_TAIL_BYTES)

    return msgspec.structs.replace(parts, journal=journal)


@contextmanager
def _virtual_loop() -> Iterator[VirtualLoop]:
    loop = VirtualLoop()
    try:
        yield loop
    finally:
        loop.close()


@contextmanager
def _abandoning_generators() -> Iterator[None]:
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
def _without_collections() -> Iterator[None]:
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
def _memory_directory() -> Iterator[str]:
    """Yield a temporary directory, in memory if possible, where fsync is free. Power losses are simulated anyway."""
    memory = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
    with tempfile.TemporaryDirectory(prefix="raftfs-simulation-", dir=memory, ignore_cleanup_errors=True) as directory:
        yield directory


@contextmanager
def _quiet() -> Iterator[None]:
    before = logging.root.manager.disable
    logging.disable(logging.CRITICAL)
    try:
        yield
    finally:
        logging.disable(before)


def run_seeds(seeds: Sequence[int], *, plant: Plant | None = None) -> list[Report]:
    """Run the seeds in order, and raise ``SimulationFailed`` for the first one that fails."""
    return [Simulation(seed, plant=plant).run() for seed in seeds]
