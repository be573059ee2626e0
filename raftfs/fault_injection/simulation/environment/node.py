"""One simulated node across all its restarts, assembled as in ``raftfs.server.node``.

The state machine, consensus and services are real. The transport, disk, event loop and clocks are simulated, and there
is no HTTP.
"""

from __future__ import annotations

import asyncio
import random
import sqlite3
import uuid
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence, Set
from contextlib import ExitStack, contextmanager, suppress
from contextvars import Context
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Literal

from msgspec.structs import replace

from raftfs.disk import fsync
from raftfs.disk.space import Space
from raftfs.errors import CorruptData, StorageFull
from raftfs.fault_injection.simulation.checks.cluster_time import EPOCH_MS
from raftfs.fault_injection.simulation.checks.guarantees import Judge
from raftfs.fault_injection.simulation.environment.chunk_files import SimulatedChunks
from raftfs.fault_injection.simulation.environment.disk import (
    SCALE,
    Disk,
    SimulatedJournal,
    SimulatedVolume,
    UnscaledSpace,
)
from raftfs.fault_injection.simulation.environment.event_loop import Process, ProcessEnded, SimulatedWorker, VirtualLoop
from raftfs.fault_injection.simulation.environment.network import Network, SimulatedTransport
from raftfs.server.chunks import ChunkCorrupt, ChunkMissing, CollectReport
from raftfs.server.chunks.evicted import TrimmedCopies
from raftfs.server.chunks.store import Data
from raftfs.server.consensus import Configuration, Consensus, RejoinFile, Roster, decode_configuration
from raftfs.server.consensus.interfaces import Components, Environment, LogSizes
from raftfs.server.consensus.messages import Position
from raftfs.server.consensus.recovery.positions import KnownPositions
from raftfs.server.data_directory import check_identity
from raftfs.server.node import StateApplier
from raftfs.server.service.cluster.membership import bootstrap
from raftfs.server.service.repair.state_transfer import install
from raftfs.server.service.service import Service
from raftfs.server.state import Reader, Reclaimed, StateMachine
from raftfs.server.state.storage.pack_writer import PackSizes, PackWriter
from raftfs.server.state.storage.repacking import Pressure
from raftfs.settings import MemberConfig, NodeSettings

_DIES_INSTALLING = 0.5
_INSTALL_SYNCS = 8
_PACKS = PackSizes(least=1, most=4096)  # the clients' files are only a few bytes long


class NoChunks(SimulatedChunks):
    """An always-empty chunk store, for seeds without large files. It avoids the cost of scanning directories."""

    def __init__(self, root: Path, **options: Any) -> None:
        """Skip the base class's initializer, which creates directories."""
        self._writing = set()
        self.clock = float  # unused, because there are no chunks
        self.trimmed = TrimmedCopies(root, None)

    def put(self, digest: bytes, data: Data, *, verified: bool = False) -> bool:
        raise NotImplementedError("there are no large files in this simulation")

    def has(self, digest: bytes) -> bool:
        return False

    def get(self, digest: bytes) -> bytes:
        raise ChunkMissing(digest.hex())

    def find_used(self, firsts: Iterable[int]) -> list[int]:
        return []

    def names(self, first: int) -> set[bytes]:
        return set()

    def collect(
        self, held: Callable[[int], Set[bytes]], is_referenced: Callable[[bytes], bool], due_s: float
    ) -> CollectReport:
        return CollectReport(0, 0, 0)


@cache
def _fresh_database() -> bytes:
    """Return the database file of a new state machine. Cached, because creating it dominates a node's startup time."""
    with TemporaryDirectory(prefix="raftfs-simulation-") as folder:
        path = Path(folder) / "state.db"
        StateMachine(path).close()
        return path.read_bytes()


class Machine:
    """The parts of a node that outlive its process: the disk and the clocks."""

    def __init__(self, loop: VirtualLoop, root: Path, rng: random.Random) -> None:
        self.loop, self.rng = loop, rng
        self.disk = Disk(root / "disk", rng)
        self.rate = 1.0
        self.slowness = 1.0
        self.wall_offset_ms = 0
        self._boot_s = loop.now_s - rng.uniform(10.0, 1000.0)
        self.slept_s = 0.0

    def uptime_s(self) -> float:
        return self.loop.now_s - self._boot_s

    def boot(self) -> None:
        """Reset the monotonic clock after a power loss."""
        self._boot_s = self.loop.now_s - self.rng.uniform(5.0, 20.0)

    def wall_ms(self) -> int:
        return EPOCH_MS + self.wall_offset_ms + int(self.loop.now_s * 1000)


class Clock:
    def __init__(self, machine: Machine, process: Process) -> None:
        self._machine, self._process = machine, process

    def monotonic(self) -> float:
        return self._process.clock()

    def boottime(self) -> float:
        return self._process.clock() + self._machine.slept_s

    def wall_ms(self) -> int:
        return self._machine.wall_ms()


class WatchedMachine(StateMachine):
    """The real state machine on a disk that may be full. It passes each applied entry to the ``Oracle``."""

    def __init__(self, path: Path, node: Node) -> None:
        super().__init__(path, packs=node.pack_sizes)
        self._node = node

    def apply(self, index: int, term: int, commands: Sequence[bytes], configuration: bytes | None = None) -> list[Any]:
        if self._node.machine.disk.free_bytes() <= sum(map(len, commands)):
            self._node.machine.loop.seen["disk: full for the state"] += 1
            raise StorageFull("no space left on the simulated disk")
        results = super().apply(index, term, commands, configuration)
        self._node.machine.loop.seen["history pruned"] += sum(result.pruned > 0 for result in results)
        self._node.judge.applied(self._node, index, term, commands, results, self.state_hash)
        return results

    @contextmanager
    def local_transaction(self) -> Iterator[tuple[sqlite3.Connection, PackWriter]]:
        with super().local_transaction() as parts:
            yield parts
            if self._node.machine.disk.free_bytes() <= sum(map(len, self._packs._waiting.values())):
                raise StorageFull("no space left on the simulated disk")

    def reclaim(self, free_bytes: int, pressure: Pressure) -> Reclaimed:
        scale = 1 if self._node.machine.disk.capacity is None else SCALE
        return super().reclaim(free_bytes // scale, pressure)

    def close(self) -> None:
        """Close a dead process's database without a checkpoint, because its files are not used again."""
        self._db.close()


@dataclass(frozen=True)
class Flows:
    """A leader's limits on entry bytes per message, and on unacknowledged entry bytes per connection."""

    append_bytes: int
    in_flight_bytes: int


class Node:
    """A simulated node. ``up`` is True while its process is running and has completed startup."""

    def __init__(
        self, config: NodeSettings, machine: Machine, network: Network, judge: Judge, parts: Components,
        sizes: LogSizes, flows: Flows, trace: Callable[..., None], *, roster: type[Roster], identities: bool,
        spoil: Callable[[StateMachine], None], store: type[SimulatedChunks],
        spoil_service: Callable[[Service], None],
    ) -> None:  # fmt: skip
        """``roster`` decides which members may connect. Without ``checks_uuids``, the membership is fixed and the
        identities of data directories are not compared."""
        self._sizes, self._flows, self._roster, self._identities = sizes, flows, roster, identities
        self._spoil, self._store, self._spoil_service = spoil, store, spoil_service
        self._emptied = 0
        self.pack_sizes = _PACKS
        self._state: WatchedMachine
        self.uuid = ""
        self.positions = KnownPositions(config.id)
        """The known log positions of all members. They survive every crash: the strictest test for false alarms."""
        self.rolled_back: Literal["undetected", "rejoining"] | None = None
        self.name, self.machine, self.judge = config.id, machine, judge
        self._config, self._network, self._parts, self._trace = config, network, parts, trace
        self.process: Process | None = None
        self.consensus: Consensus
        self.service: Service
        self.up = False
        self._close = ExitStack()
        self.transport: SimulatedTransport | None = None
        self._calls: dict[asyncio.Future[Any], float] = {}
        """The start time of each client call that is waiting for its response."""

    def __repr__(self) -> str:
        return f"<Node {self.label}, {'up' if self.up else 'down'}>"

    @property
    def label(self) -> str:
        """The node's name, plus a number after a disk wipe: each data directory is checked as a separate node."""
        return f"{self.name}.{self._emptied}" if self._emptied else self.name

    def wipe(self) -> None:
        self.crash(power=True)
        self.judge.chunks.take(self, self.machine.disk.chunks.digests())
        self.machine.disk.wipe()
        self._emptied += 1
        self.uuid, self.positions, self.rolled_back = "", KnownPositions(self.name), None

    def roll_back(self, image: Path, positions: list[Position]) -> None:
        """Restore a disk image. ``positions`` are the log positions that the node knew when the image was taken."""
        self.crash(power=True)
        self.machine.disk.restore(image)
        self.positions, self.rolled_back = KnownPositions(self.positions.own, positions), "undetected"
        self.judge.checker.terms.pop(self.label, None)

    def configure(self, members: list[MemberConfig]) -> None:
        """Change the member list in the node's configuration, effective from the next start."""
        self._config = replace(self._config, members=members)

    def limit_disk(self, free_bytes: int, reserve_bytes: int, packs: PackSizes) -> None:
        """Limit the capacity of this running node's disk, leaving ``free_bytes`` in addition to the reserve."""
        disk = self.machine.disk
        if self.process is not None:
            self.process.context.copy().run(self._state.empty_log)  # or the WAL's size would inflate the capacity
        disk.capacity, disk.reserve_bytes = disk.used_bytes() + free_bytes + reserve_bytes, reserve_bytes
        self.pack_sizes = self._state._packs.sizes = packs
        space = self.service.context.space
        space.reserve_bytes = reserve_bytes * SCALE
        space.measure()

    def start(self) -> None:
        machine = self.machine
        self._trace("start", self.name)
        self.process = Process(
            machine.loop,
            self.name,
            random.Random(machine.rng.random()),
            started_s=machine.uptime_s(),
            rate=machine.rate,
        )
        self.process.disk = machine.disk
        self.process.slowness = machine.slowness
        self.process.died = self._ended
        self.process.spawn(self._start(self.process)).add_done_callback(self._started, context=self.process.context)

    def _started(self, start: asyncio.Task[None]) -> None:
        error = None if start.cancelled() else start.exception()
        if error is not None and not isinstance(error, ProcessEnded):
            self.judge.node_failed(self.name, error)

    async def _start(self, process: Process) -> None:
        await asyncio.sleep(process.rng.uniform(0.01, 0.3))
        root = self.machine.disk.root
        config = replace(self._config, data_dir=root)
        if self._identities:
            rng = self.machine.rng
            self.uuid = check_identity(config, lambda: uuid.UUID(int=rng.getrandbits(128)))
        install(root)
        if not (root / "state.db").exists():
            for suffix in ("-wal", "-sums"):  # left over from a database whose directory entry was lost
                (root / f"state.db{suffix}").unlink(missing_ok=True)
            (root / "state.db").write_bytes(_fresh_database())
        self._state = state = WatchedMachine(root / "state.db", self)
        self._spoil(state)
        self._close.callback(state.close)
        self.judge.restarted(self.label, state)
        roster = self._read_roster(config, state)
        roster.positions = self.positions = KnownPositions(roster.positions.own, self.positions.all())
        self.transport = transport = SimulatedTransport(self._network, roster, process)
        space = Space(root, self.machine.disk.reserve_bytes * SCALE or None, SimulatedVolume(self.machine.disk))
        self.consensus = Consensus(
            roster=roster,
            data_dir=root,
            applier=StateApplier(state),
            times=config.times,
            transport=transport,  # type: ignore[arg-type]
            environment=Environment(
                process.clock, self.machine.wall_ms, random.Random(process.rng.random()), SimulatedWorker
            ),
            parts=self._parts,
            sizes=self._sizes,
            mark=RejoinFile(root),
            find_room=space.release,
            on_behind=lambda leader: self.service.snapshots.behind(leader),
        )
        raft = self.consensus._raft
        self._close.callback(raft.close)
        raft.append_bytes_max, raft.in_flight_bytes_max = self._flows.append_bytes, self._flows.in_flight_bytes
        await self.consensus.start()
        self.consensus.failed.add_done_callback(self._failed)
        chunks = self._store(self.machine.disk.chunks.root, clock=process.clock, space=space)
        self._close.callback(chunks.close)
        self.service = Service(
            config=config, consensus=self.consensus, transport=transport, chunks=chunks,
            open_reader=lambda: self._open_reader(root), clock=Clock(self.machine, process),
            space=space, hashes=lambda: state.hashes,
        )  # fmt: skip
        fetcher: Any = self.service.snapshots
        fetcher._space = fetcher._eviction._space = UnscaledSpace(space, self.machine.disk)
        await transport.start()
        self._spoil_service(self.service)
        await self.service.start()
        process.spawn(self._restart_on_snapshot(process))
        self.up = True
        process.ran = self._check

    def _read_roster(self, config: NodeSettings, state: StateMachine) -> Roster:
        if not self._identities:
            return self._roster(me=self.name, uuid="", configuration=Configuration.of(m.id for m in config.members))
        index, configuration = 0, bootstrap(config.members)
        if state.configuration is not None:
            index, configuration = state.configuration[0], decode_configuration(state.configuration[1])
        founder = self.machine.disk.root / "founder"
        return self._roster(
            me=self.name, uuid=self.uuid, configuration=configuration, index=index,
            is_founder=founder.exists(), keep_founder=lambda: fsync.write_durably(founder, b""),
        )  # fmt: skip

    async def _restart_on_snapshot(self, process: Process) -> None:
        await self.service.snapshots.ready.wait()
        self._trace("snapshot", self.name)
        self.machine.loop.seen["snapshot installed"] += 1
        self.machine.loop.call_soon(self._restart, process, context=Context())

    def _restart(self, process: Process) -> None:
        if self.process is process:
            self.crash(power=False)
            if not self._network.calm and self.machine.rng.random() < _DIES_INSTALLING:
                self._die_installing()
            self.start()

    def _die_installing(self) -> None:
        """Kill the process during the installation of a state snapshot, or cut the power soon afterwards."""
        loop, rng = self.machine.loop, self.machine.rng
        loop.seen["die installing"] += 1
        if rng.random() < 0.5:
            self.machine.disk.ends_in = rng.randrange(_INSTALL_SYNCS)
        else:
            loop.call_later(rng.uniform(0.3, 1.0), lambda: self.crash(power=True))
        loop.call_later(rng.uniform(1.0, 2.0), self.start_again)

    def start_again(self) -> None:
        if self.process is None:
            self.start()

    def _failed(self, failed: asyncio.Future[BaseException]) -> None:
        if not failed.cancelled():
            self.judge.node_failed(self.name, failed.result())

    def _check(self) -> None:
        self.judge.look(self)

    def changed(self) -> bool:
        """Return True if the log or the term may have changed since the previous call."""
        journal = self.consensus._journal
        if not isinstance(journal, SimulatedJournal):
            return True
        touched, journal.touched = journal.touched, False
        return touched

    def crash(self, *, power: bool) -> None:
        """Kill the process. With ``power``, the machine also loses power, and with it all unsynced data."""
        process = self.process
        if process is None:
            return
        self._end_jobs(process)
        process.die()
        self._end_life(power=power)

    def _end_jobs(self, process: Process) -> None:
        """Run each pending thread job completely, partly or not at all, as a crash would."""
        for job in list(process.jobs.values()):
            if process.alive and process.rng.random() < 0.5:
                self.machine.disk.ends_in = process.rng.choice((0, 0, 1, None))
                with suppress(ProcessEnded, StorageFull, OSError, ChunkMissing, ChunkCorrupt):
                    process.context.run(job.work)
        self.machine.disk.ends_in = None

    def _ended(self) -> None:
        """Schedule the cleanup for later, because the process may have died in the middle of its own code."""
        self.machine.loop.call_soon(self._handle_death, self.process, context=Context())

    def _handle_death(self, process: Process | None) -> None:
        if self.process is process and process is not None:
            self._end_life(power=self.machine.rng.random() < 0.7)

    def _end_life(self, *, power: bool) -> None:
        process = self._forget(power=power)
        torn = self.machine.disk.torn
        self.machine.disk.survive(power=power)
        self.machine.loop.seen["disk: file torn"] += self.machine.disk.torn - torn
        if power:
            self.machine.boot()
        self._close_files(process)
        self.machine.disk.clean()

    def stop(self) -> None:
        """Shut the node down at the end of the simulation."""
        if self.process is not None:
            self.process.alive = False
            self._close_files(self._forget(power=False))

    def _forget(self, *, power: bool) -> Process:
        process, self.process = self.process, None
        assert process is not None
        self._trace("power lost" if power else "killed", self.name)
        self.up = False
        if self.transport is not None and self.transport is self._network.members.get(self.name):
            self._network.process_died(self.transport, power=power)
        for call in self._calls:
            if not call.done():
                call.set_exception(ConnectionResetError(f"{self.name} died"))
        self._calls.clear()
        return process

    def _close_files(self, process: Process) -> None:
        """Close the coroutines and files of a dead process, whose directory is no longer in use."""
        process.bury()
        self._close.close()
        self.transport = None

    def _open_reader(self, root: Path) -> Reader:
        reader = Reader(root / "state.db")
        self._close.callback(reader.close)
        return reader

    def oldest_call_s(self) -> float | None:
        return min(self._calls.values(), default=None)

    def call(self, work: Callable[[Service], Coroutine[Any, Any, Any]]) -> asyncio.Future[Any]:
        """Run ``work`` with the node's service, in the node's process. The returned future raises
        ``ConnectionRefusedError`` if the node is not up, and ``ConnectionResetError`` if it dies."""
        answer: asyncio.Future[Any] = self.machine.loop.create_future()
        answer.add_done_callback(lambda answer: answer.cancelled() or answer.exception())  # the caller may be gone
        if self.process is None or not self.up:
            answer.set_exception(ConnectionRefusedError(f"{self.name} is down"))
            return answer
        self._calls[answer] = self.machine.loop.now_s
        task = self.process.spawn(work(self.service))

        def done(task: asyncio.Task[Any]) -> None:
            self._calls.pop(answer, None)
            error = None if task.cancelled() else task.exception()
            if answer.done():
                return
            if task.cancelled():
                answer.set_exception(ConnectionResetError(f"{self.name} broke the call off"))
            elif error is not None:
                if isinstance(error, CorruptData):
                    self.judge.node_failed(self.name, error)
                answer.set_exception(error)
            else:
                answer.set_result(task.result())

        task.add_done_callback(done, context=self.process.context)
        return answer
