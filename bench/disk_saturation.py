"""Workloads that ask more of a disk than it can do. They count failed requests instead of retrying them."""

import asyncio
import itertools
import math
import random
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Final

from bench import load, servers
from bench.disk_servers import System
from bench.objects import ObjectFactory, StoredObject
from bench.results import Sample
from bench.run import Run
from bench.stores import S3Store, StatusError
from bench.workloads import MIB
from raftfs.errors import LeaseLost
from tests.fault_injection.slow_disk import HARD_DISK, TEN_MB_PER_S

_TIMEOUT_S: Final = 60.0
_FAILURE_PAUSE_S: Final = 0.2

_UPLOADERS: Final = 10
_UPLOADS_MAX: Final = 40
_UPLOAD_BYTES: Final = 16 * MIB
_UPLOAD_S: Final = 45.0
_SMALL_PUT_BYTES: Final = 1000

_BUSY_DISK: Final = replace(HARD_DISK, latency_s=0.04)
_READERS: Final = 64
_READ_OBJECTS: Final = 3000
_READ_BYTES: Final = 8000
_READ_S: Final = 20.0


class Attempts:
    """Clients that start requests for ``seconds``, each after its previous one has ended. Wrong data is an error."""

    def __init__(self, seconds: float) -> None:
        self._deadline = time.monotonic() + seconds
        self.completed = 0
        self.failed = 0
        self.longest_s = 0.0

    async def send[T](
        self, request: Callable[[T], Awaitable[object]], items: Iterable[T], clients: int = 1, pause_s: float = 0
    ) -> None:
        remaining = iter(items)

        async def client() -> None:
            for item in remaining:
                await self._attempt(request(item))
                await asyncio.sleep(pause_s)
                if time.monotonic() >= self._deadline:
                    return

        async with asyncio.TaskGroup() as group:
            for _ in range(clients):
                group.create_task(client())

    def stop(self) -> None:
        self._deadline = -math.inf

    async def _attempt(self, response: Awaitable[object]) -> None:
        started = time.monotonic()
        try:
            try:
                await asyncio.wait_for(response, _TIMEOUT_S)
            finally:
                self.longest_s = max(self.longest_s, time.monotonic() - started)
        except (OSError, StatusError) as error:
            print(f"  a request failed: {error!r}", flush=True)
            self.failed += 1
            await asyncio.sleep(_FAILURE_PAUSE_S)
        else:
            self.completed += 1


class Saturation:
    """Runs the workloads against one system, and records them in its column."""

    def __init__(self, run: Run, column: str, system: System) -> None:
        self._run = run
        self._column = column
        self._system = system
        self._factory = ObjectFactory(_UPLOAD_BYTES)
        self._store = S3Store(system.endpoint)
        self._store.retry_delays_s = ()

    async def measure(self) -> None:
        try:
            # Reads come first, so that no replica is still catching up with the uploads.
            await self._read_uncached("Busy hard disk")
            self._store.disconnect()
            await self._upload("10 MB/s disk")
        finally:
            self._store.disconnect()

    async def _read_uncached(self, disk: str) -> None:
        objects = [self._factory.new("thumbnails", _READ_BYTES) for _ in range(_READ_OBJECTS)]
        await load.measure(self._put, objects, pids=[], clients=16, seconds=math.inf)
        self._store.disconnect()
        random.shuffle(objects)
        self._system.sync()
        for device in self._system.disks:
            device.evict_clean_content()
        with self._recording_stability(disk), self._system.slowed(_BUSY_DISK):
            probes = Attempts(math.inf)
            reads = Attempts(_READ_S)
            async with asyncio.TaskGroup() as group:
                probe = partial(asyncio.to_thread, servers.succeeds)
                group.create_task(probes.send(probe, itertools.cycle(self._system.liveness_urls), pause_s=0.1))
                started = time.monotonic()
                await reads.send(self._get, objects, _READERS)
                rate = reads.completed / (time.monotonic() - started)
                probes.stop()
            self._record(f"{disk}: cold get 8 kB, {_READERS} clients (one MinIO)", "/s", rate)
            self._record(f"{disk}: slowest liveness probe", "ms", probes.longest_s * 1000)
            self._record(f"{disk}: failed requests", "", reads.failed + probes.failed)

    async def _upload(self, disk: str) -> None:
        large = [self._factory.new("videos", _UPLOAD_BYTES) for _ in range(_UPLOADS_MAX)]
        small = (replace(self._factory.new("", _SMALL_PUT_BYTES), key="small") for _ in itertools.count())
        acknowledged = []

        async def upload(stored: StoredObject) -> None:
            await self._put(stored)
            acknowledged.append(stored)

        self._system.sync()
        with self._recording_stability(disk):
            small_puts = Attempts(_UPLOAD_S)
            uploads = Attempts(_UPLOAD_S)
            async with asyncio.TaskGroup() as group:
                with self._system.slowed(TEN_MB_PER_S):
                    group.create_task(small_puts.send(self._put, small, pause_s=0.5))
                    group.create_task(uploads.send(upload, large, _UPLOADERS))
                    await asyncio.sleep(_UPLOAD_S)
                    in_time = uploads.completed  # the others finish on a fast disk
            rate = in_time * _UPLOAD_BYTES / 1e6 / _UPLOAD_S
            self._record(f"{disk}: put 16 MiB, {_UPLOADERS} clients (one MinIO)", "MB/s", rate)
            self._record(f"{disk}: slowest put of 1 kB meanwhile", "s", small_puts.longest_s)
            self._record(f"{disk}: failed requests", "", uploads.failed + small_puts.failed)
        self._store.disconnect()
        for stored in acknowledged:
            await self._get(stored)

    @contextmanager
    def _recording_stability(self, disk: str) -> Iterator[None]:
        if self._system.client is None:
            yield
            return
        term = self._system.term()
        lost_leases = 0
        try:
            with self._system.client.lease("job"):
                yield
        except LeaseLost:
            lost_leases = 1
        self._record(f"{disk}: elections", "", self._system.term() - term)
        self._record(f"{disk}: lost leases", "", lost_leases)

    async def _put(self, stored: StoredObject) -> None:
        payload = self._factory.payload(stored)
        payload.sha256 = "UNSIGNED-PAYLOAD"
        await self._store.put(stored.key, payload)

    async def _get(self, stored: StoredObject) -> None:
        self._factory.verify(stored, await self._store.get(stored.key))

    def _record(self, workload: str, unit: str, value: float) -> None:
        self._run.record(workload, unit, self._column, Sample(value))
