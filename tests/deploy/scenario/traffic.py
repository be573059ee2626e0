"""The clients that run throughout the deploy test, and the interruptions that they observe.

The nemesis's clients record the history that is checked. In addition, one client of the library repeatedly writes a
register and another reads it, through a frontend and all nodes as users would. These two measure how long the store was
unavailable for writes and reads, and their operations are part of the history too.
"""

import asyncio
import itertools
import random
import ssl
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftfs import AsyncClient
from raftfs.errors import RaftfsError
from tests.fault_injection.checkers import history as h
from tests.fault_injection.nemesis import bodies
from tests.fault_injection.nemesis.clients import Workload
from tests.fault_injection.nemesis.observer import ClusterObserver
from tests.fault_injection.nemesis.operations import ClientResults, RecordingClient

CLIENTS: Final = 4
REGISTER: Final = "/register"
_OUTAGE_S_MAX: Final = 300.0
"""Some phases keep the whole cluster down for minutes on purpose. The runner has a lower limit for the others."""
_PAUSE: Final = 8.0  # the playbooks need CPU time too
_BODY_BYTES: Final = 200
_THINK_S: Final = 0.2  # also the resolution of the measured interruptions
_CALL_S_MAX: Final = 30.0
_FIRST_WRITE_S_MAX: Final = 60.0


@dataclass
class ClusterEndpoints:
    """The servers as the clients know them. ``nodes`` follows membership changes; ``headers`` holds the token."""

    urls: dict[str, str]
    nodes: list[str]
    frontends: list[str]
    tls: ssl.SSLContext | bool = True
    headers: dict[str, str] = field(default_factory=dict)
    wipe_counts: Counter[str] = field(default_factory=Counter)

    @property
    def initial_nodes(self) -> list[str]:
        return self.nodes

    @property
    def endpoints(self) -> list[str]:
        return [self.urls[name] for name in [*self.frontends, *self.nodes]]

    def pick_server(self, dice: random.Random) -> str:
        return dice.choice([*self.nodes, *self.frontends])

    def clock_offset_s(self, name: str) -> int:
        return 0


@dataclass(frozen=True)
class Interruption:
    """The longest periods, in seconds, without an acknowledged write and without a successful read of the register."""

    write_s: float
    read_s: float


def longest_gap(moments: Sequence[float], begin: float, end: float) -> float:
    """Return the longest gap between consecutive sorted ``moments``, clipped to the interval from ``begin`` to ``end``.
    An interval without any moments is a single gap."""
    inside = [begin, *(moment for moment in moments if begin < moment < end), end]
    return max(after - before for before, after in itertools.pairwise(inside))


class Traffic:
    """Runs the clients of ``cluster`` from ``start`` to ``stop``. ``connect`` creates a client of the library, and is
    called again after each ``reconnect``."""

    def __init__(self, cluster: ClusterEndpoints, seed: int, connect: Callable[[], AsyncClient]) -> None:
        self.cluster = cluster
        self.clients = Workload(cluster, seed, CLIENTS, _PAUSE, outage_s_max=_OUTAGE_S_MAX)
        self.watch = ClusterObserver(cluster)
        self._connect = connect
        self._write_times: list[float] = []
        self._read_times: list[float] = []
        self._tasks: list[asyncio.Task[None]] = []
        self._stopping = False
        self._generation = 0

    @property
    def notes(self) -> ClientResults:
        return self.clients.results

    @property
    def write_count(self) -> int:
        """The number of acknowledged writes of the register."""
        return len(self._write_times)

    async def start(self) -> None:
        """Start the clients. Raise TimeoutError if no server acknowledges a first write."""
        self._tasks = [asyncio.create_task(one()) for one in (self._write_loop, self._read_loop, self.watch.run)]
        async with asyncio.timeout(_FIRST_WRITE_S_MAX):
            while not self._write_times:
                await asyncio.sleep(0.05)
                for task in self._tasks:
                    if task.done():
                        task.result()
        self.clients.start()

    async def stop(self) -> None:
        """Wait for the operations in flight, and raise any exception that ended a client."""
        self._stopping = True
        *calls, watch = self._tasks
        watch.cancel()
        try:
            await asyncio.gather(*calls)
        finally:
            await asyncio.gather(watch, return_exceptions=True)
            await self.clients.stop()

    async def read_all(self) -> None:
        """Read every file through every member, as part of the history."""
        await self.clients.read_all_files()
        client = RecordingClient("last", self.cluster, self.notes, random.Random(0))
        try:
            for node in self.cluster.nodes:
                await client.execute(h.Read(REGISTER), only=node)
        finally:
            await client.close()

    async def close(self) -> None:
        await self.watch.close()

    def reconnect(self) -> None:
        """Recreate the library's clients before their next call, because the trusted CAs or the endpoints changed."""
        self._generation += 1

    def interruption(self, begin: float, end: float) -> Interruption:
        """Return the longest interruptions between two readings of the monotonic clock."""
        return Interruption(longest_gap(self._write_times, begin, end), longest_gap(self._read_times, begin, end))

    async def _write_loop(self) -> None:
        """Run the only client that writes the register."""
        numbers = itertools.count()
        while not self._stopping:
            generation = self._generation
            async with self._connect() as client:
                while generation == self._generation and not self._stopping:
                    await self._write_once(client, f"w{next(numbers)}")
                    await asyncio.sleep(_THINK_S)

    async def _write_once(self, client: AsyncClient, value: str) -> None:
        call, begin = h.Write(REGISTER, value), time.monotonic()
        try:
            await client.write(REGISTER, bodies.generate_file_body("", value, _BODY_BYTES), timeout=_CALL_S_MAX)
        except RaftfsError as error:
            if not self._write_times:
                raise  # it would be unknown whether the next write creates the register
            if error.outcome == "not_applied":
                self.notes.outcomes["fail"] += 1
                self.notes.rejected.append(
                    h.Operation(call, None, begin, time.monotonic(), "library", note=repr(error))
                )
            else:
                self.notes.outcomes["unknown"] += 1
                self.notes.history.append(h.Operation(call, None, begin, h.NEVER, "library", note=repr(error)))
        else:
            self._record_success(call, h.REPLACED if self._write_times else h.CREATED, begin)
            self._write_times.append(time.monotonic())

    async def _read_loop(self) -> None:
        while not self._stopping:
            generation = self._generation
            async with self._connect() as client:
                while generation == self._generation and not self._stopping:
                    await self._read_once(client)
                    await asyncio.sleep(_THINK_S)

    async def _read_once(self, client: AsyncClient) -> None:
        call, begin = h.Read(REGISTER), time.monotonic()
        try:
            body = await client.read(REGISTER, timeout=_CALL_S_MAX)
        except FileNotFoundError:
            self._record_success(call, h.MISSING, begin)
        except RaftfsError:
            self.notes.outcomes["fail"] += 1
        else:
            value = bodies.verify_and_parse_value("", body)
            if isinstance(value, bodies.CorruptBody):
                self.notes.anomalies.append(f"{begin:.6f} the register: {value.reason}")
            else:
                self._record_success(call, value, begin)
                self._read_times.append(time.monotonic())

    def _record_success(self, call: h.Call, result: str, begin: float) -> None:
        self.notes.outcomes["ok"] += 1
        self.notes.history.append(h.Operation(call, result, begin, time.monotonic(), "library"))
