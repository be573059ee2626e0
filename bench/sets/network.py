"""raftfs and MinIO on separate machines: how large transfers use the links, and requests at two round-trip times."""

import os
import socket
import statistics
import subprocess
import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final

import uvloop

from bench import deployment, mounts, network, processes, trees
from bench.deployment import MINIO, RaftfsCluster, Site
from bench.link_usage import LinkUsage
from bench.objects import ObjectFactory, StoredObject
from bench.results import RAFTFS, Sample
from bench.run import Run, verify
from bench.stores import S3Store
from bench.workloads import KIB, MIB, SMALL_BYTES

_ROUND_TRIPS_MS: Final = (2, 20)
_REQUESTS: Final = 11  # of each kind; their median ignores the first ones, which open and warm up connections
_MEDIUM_BYTES: Final = 256 * KIB
_TAR_FILES: Final = 25

_Record = Callable[[str, str, float], None]
"""Takes a workload, a unit and a value."""


def measure(run: Run) -> None:
    run.result.peers = [MINIO]
    run.result.versions[MINIO] = processes.version("minio")
    run.result.note = f"Both systems use TLS, and {deployment.SETTINGS}. {_describe_congestion_control()}"
    factory = ObjectFactory(run.options.large_mib * MIB)
    with ExitStack() as stack:
        hosts, clients = stack.enter_context(network.shaped_hosts())
        link_usage = LinkUsage(run, stack.enter_context(deployment.site(hosts, run.subdirectory("shaped"))), clients)
        link_usage.prepare()
        sites = {}
        for round_trip_ms in _ROUND_TRIPS_MS:
            hosts = stack.enter_context(network.delayed_hosts(round_trip_ms))
            sites[round_trip_ms] = stack.enter_context(deployment.site(hosts, run.subdirectory(f"{round_trip_ms}ms")))
        for number in run.rounds():
            link_usage.measure(number)
            for round_trip_ms, site in sites.items():
                _measure_with_delay(run, site, round_trip_ms, factory, number)


def _describe_congestion_control() -> str:
    default = "CUBIC is the system's default congestion control"
    with socket.socket() as sock:
        try:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"bbr")
        except OSError:
            return f"{default}, and BBR is not available."
    return f"{default}; raftfs selects BBR between its members."


def _measure_with_delay(run: Run, site: Site, round_trip_ms: int, factory: ObjectFactory, round_number: int) -> None:
    def record(column: str, workload: str, unit: str, value: float) -> None:
        run.record(f"{round_trip_ms} ms: {workload}", unit, column, Sample(value))

    # Large transfers take most of the time, and with a short delay they would repeat those of LinkUsage.
    with_large = round_trip_ms == max(_ROUND_TRIPS_MS)
    large_bytes = max(run.options.large_mib // 2, 1) * MIB
    for position, (column, endpoint) in enumerate(site.columns(round_number).items()):
        os.sync()  # no system pays for writing back another one's data
        requests = _Requests(S3Store(endpoint), factory, partial(record, column))
        uvloop.run(requests.measure(f"round{round_number}-{position}", large_bytes if with_large else None))
        if requests.store.retries:
            run.result.retries[column] = run.result.retries.get(column, 0) + requests.store.retries
    local = run.subdirectory(f"round{round_number}-{round_trip_ms}ms")
    _measure_mount(site.raftfs, local, large_bytes, partial(record, RAFTFS))


class _Requests:
    """The requests of one round to one endpoint. Each is sent when the previous one has completed."""

    def __init__(self, store: S3Store, factory: ObjectFactory, record: _Record) -> None:
        self.store = store
        self._factory = factory
        self._record = record

    async def measure(self, directory: str, large_bytes: int | None) -> None:
        try:
            await self._measure_small(directory)
            medium = [self._factory.new(directory, _MEDIUM_BYTES) for _ in range(_REQUESTS)]
            await self._record_latency("Put 256 KiB", self._put, medium)
            await self._get(medium[-1])
            if large_bytes is not None:
                await self._measure_large(self._factory.new(directory, large_bytes))
        finally:
            self.store.disconnect()

    async def _measure_small(self, directory: str) -> None:
        small = [self._factory.new(directory, SMALL_BYTES) for _ in range(_REQUESTS)]

        async def list_all(_: StoredObject) -> None:
            verify(await self.store.list(directory) == [stored.key for stored in small], "wrong listing")

        await self._record_latency("Put 4 KiB", self._put, small)
        await self._record_latency("Get 4 KiB", self._get, small)
        await self._record_latency("Head", self._head, small)
        await self._record_latency(f"List {_REQUESTS} keys", list_all, small)
        await self._record_latency("Copy 4 KiB", lambda stored: self.store.copy(stored.key, f"{stored.key}c"), small)
        await self._record_latency("Delete", lambda stored: self.store.delete(stored.key), small)
        verify(await self.store.list(directory) == [f"{stored.key}c" for stored in small], "wrong copies or deletes")
        self._factory.verify(small[-1], await self.store.get(f"{small[-1].key}c"))

    async def _measure_large(self, stored: StoredObject) -> None:
        payload = self._factory.payload(stored)
        _ = payload.sha256  # computed before the clock starts
        for verb, request in (
            ("Put", partial(self.store.put, stored.key, payload)),
            ("Get", partial(self._get, stored)),
        ):
            started = time.perf_counter()
            await request()
            self._record(f"{verb} {stored.size // MIB} MiB", "MB/s", _mb_per_s(stored.size, started))

    async def _record_latency(
        self, workload: str, request: Callable[[StoredObject], Awaitable[None]], objects: list[StoredObject]
    ) -> None:
        latencies_ms = []
        for stored in objects:
            started = time.perf_counter()
            await request(stored)
            latencies_ms.append((time.perf_counter() - started) * 1000)
        self._record(workload, "ms", statistics.median(latencies_ms))

    async def _put(self, stored: StoredObject) -> None:
        await self.store.put(stored.key, self._factory.payload(stored))

    async def _get(self, stored: StoredObject) -> None:
        self._factory.verify(stored, await self.store.get(stored.key))

    async def _head(self, stored: StoredObject) -> None:
        verify(await self.store.size(stored.key) == stored.size, f"wrong size for {stored.key}")


def _measure_mount(cluster: RaftfsCluster, local: Path, large_bytes: int, record: _Record) -> None:
    """Write through one mount, and read through a new one, which has nothing cached."""
    tree = trees.create(local / "tree", trees.small_sizes(_TAR_FILES))
    processes.output(["tar", "--create", "--file", local / "tree.tar", "--directory", tree, "."])
    content = os.urandom(large_bytes)
    mount_point = local / "mount"
    mount_point.mkdir()
    mounted = partial(mounts.mounted, ",".join(cluster.urls) + ":/", mount_point, variables=cluster.environment)
    target = mount_point / local.name
    large = mount_point / f"{local.name}.large"
    os.sync()
    with mounted():
        target.mkdir()
        started = time.perf_counter()
        processes.output(["tar", "--extract", "--file", local / "tree.tar", "--directory", target])
        record("Mount, `tar x` per small file", "ms", (time.perf_counter() - started) * 1000 / _TAR_FILES)
        started = time.perf_counter()
        mounts.write_sequentially(large, content)
        record(f"Mount, sequential write of {large_bytes // MIB} MiB", "MB/s", _mb_per_s(large_bytes, started))
    with mounted():
        verify(trees.digests(target) == trees.digests(tree), "tar extracted a different tree")
        started = time.perf_counter()
        subprocess.run(["cat", large], stdout=subprocess.DEVNULL, check=True)
        record(f"Mount, sequential read of {large_bytes // MIB} MiB", "MB/s", _mb_per_s(large_bytes, started))
        verify(large.read_bytes() == content, "the large file has different content")


def _mb_per_s(size: int, started: float) -> float:
    return size / 1e6 / (time.perf_counter() - started)
