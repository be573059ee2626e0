"""The throughput of fast clients alone and beside many slow ones, the failures of those, and the servers' memory.

Half of the slow clients upload and half download, at 10 KB/s each. Their larger files would take minutes, so they
complete at full speed after ``--slow-seconds``. Every download and a sample of the uploads is verified.
"""

import itertools
import os
import time
from collections import Counter
from collections.abc import Awaitable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import uvloop

from bench import machine, processes, servers, slow_transfers, workloads
from bench.objects import ObjectFactory, StoredObject
from bench.results import Sample
from bench.run import Run, VerificationError, verify
from bench.signing import BUCKET, Signer
from bench.slow_transfers import Plan
from bench.stores import HttpApiStore, S3Store, Store
from bench.workloads import MIB, Session
from raftfs.testing import LocalCluster

# Servers treat bodies differently above 1 MiB and above 4 MiB. Few uploads are that long, because every node stores
# them. Even the shortest lasts 40 s, so that it is still running during the measurements.
_UPLOAD_SIZES: Final = (4_400_000, 1_100_000, 1_100_000, 900_000, *[400_000] * 16)
_DOWNLOAD_SIZES: Final = (5_000_000, 2_000_000, 1_100_000, 900_000)
_PEER: Final = "MinIO"  # its unreadable uploads are only printed; one of raftfs ends the run
_DOWNLOADED_FILES: Final = 12
_VERIFIED_UPLOADS: Final = 100
_MEDIUM_PUTS_MAX: Final = 512
_SETTLING_S: Final = 5.0  # between the arrival of the slow clients and the first measurement
_FAST_WORKLOADS: Final = (
    Session.put_small,
    Session.get_small,
    Session.put_medium,
    Session.get_medium,
    Session.put_large,
    Session.get_large,
)


class _System(NamedTuple):
    """``signer`` is None for the HTTP API of raftfs. ``processes`` maps each kind of server to its process IDs."""

    url: str
    store: Store
    signer: Signer | None
    processes: Mapping[str, Sequence[int]]


def measure(run: Run) -> None:
    run.result.versions["MinIO"] = processes.version("minio")
    systems = {"raftfs, HTTP API": _raftfs_http, "raftfs, S3": _raftfs_s3, _PEER: _minio}
    for _ in run.rounds(1):
        for number, (column, start) in enumerate(systems.items()):
            with start(run.subdirectory(str(number))) as system:
                started_s = time.monotonic()
                _measure_system(run, column, system)
                print(f"  {column} took {time.monotonic() - started_s:.0f} s", flush=True)


@contextmanager
def _raftfs_http(directory: Path) -> Iterator[_System]:
    with LocalCluster(nodes=3, dir=directory) as cluster:
        store = HttpApiStore(servers.Endpoint(cluster.url, servers.pids_of(cluster)))
        yield _System(cluster.url, store, None, _processes_of(cluster, "frontend"))


@contextmanager
def _raftfs_s3(directory: Path) -> Iterator[_System]:
    with LocalCluster(nodes=3, dir=directory, s3=True) as cluster:
        endpoint = servers.raftfs_endpoint(cluster)
        yield _System(endpoint.url, S3Store(endpoint), endpoint.signer(), _processes_of(cluster, "s3"))


@contextmanager
def _minio(directory: Path) -> Iterator[_System]:
    with servers.minio(directory) as endpoint:
        yield _System(endpoint.url, S3Store(endpoint), endpoint.signer(), {"largest storage server": endpoint.pids})


def _processes_of(cluster: LocalCluster, entry: str) -> dict[str, list[int]]:
    groups = {"largest storage server": cluster.nodes, "frontend or gateway": [entry]}
    return {kind: servers.pids_of(cluster, names) for kind, names in groups.items()}


def _measure_system(run: Run, column: str, system: _System) -> None:
    options, store = run.options, system.store
    session = Session(store, options, _MEDIUM_PUTS_MAX)
    factory = ObjectFactory(max(*_UPLOAD_SIZES, *_DOWNLOAD_SIZES))
    sizes = itertools.cycle(_DOWNLOAD_SIZES)
    downloads = [factory.new("slow", next(sizes)) for _ in range(_DOWNLOADED_FILES)]
    sizes = itertools.cycle(_UPLOAD_SIZES)
    uploads = [factory.new("slow", next(sizes)) for _ in range(options.slow_clients // 2)]
    _run(store, _prepare(session, store, factory, downloads))
    plans = _plan_transfers(system.signer, factory, uploads, downloads)
    alone = _measure_fast_clients(run, session, store)
    _record_peak_memory(run, column, system, "alone")
    with slow_transfers.running(system.url, plans) as finish:
        ends_s = time.monotonic() + options.slow_seconds
        time.sleep(min(_SETTLING_S, options.slow_seconds))
        beside = _measure_fast_clients(run, session, store)
        time.sleep(max(0.0, ends_s - time.monotonic()))
        failures = finish()
    _record_peak_memory(run, column, system, "with slow clients")
    for workload, sample in alone.items():
        run.record(f"{workload.name}, alone", workload.unit, column, Sample(sample.value))
        run.record(f"{workload.name}, beside slow clients", workload.unit, column, Sample(beside[workload].value))
        run.record(f"{workload.name}, share kept", "%", column, Sample(100 * beside[workload].value / sample.value))
    for failure, count in Counter(filter(None, failures)).most_common(5):
        print(f"  {column}: {count} times {failure}", flush=True)
    run.record("Failed slow transfers", "transfers", column, Sample(sum(map(bool, failures))))
    stored = [upload for upload, failure in zip(uploads, failures[::2], strict=True) if not failure]
    unreadable = _run(store, _count_unreadable(store, factory, stored[:_VERIFIED_UPLOADS]))
    verify(column == _PEER or not unreadable, f"{unreadable} acknowledged uploads cannot be read back")
    if store.retries:
        run.result.retries[column] = store.retries


def _run[T](store: Store, work: Awaitable[T]) -> T:
    """Use a new event loop each time, so that none is running when the slow clients' process is forked."""

    async def main() -> T:
        try:
            return await work
        finally:
            store.disconnect()

    return uvloop.run(main())


async def _prepare(session: Session, store: Store, factory: ObjectFactory, downloads: Sequence[StoredObject]) -> None:
    await session.prepare()
    await store.create_directory("slow")
    for stored in downloads:
        await store.put(stored.key, factory.payload(stored))


async def _count_unreadable(store: Store, factory: ObjectFactory, uploads: Sequence[StoredObject]) -> int:
    unreadable = 0
    for stored in uploads:
        try:
            factory.verify(stored, await store.get(stored.key))
        except VerificationError as error:
            print(f"  {error}", flush=True)
            unreadable += 1
    return unreadable


def _plan_transfers(
    signer: Signer | None, factory: ObjectFactory, uploads: Sequence[StoredObject], downloads: Sequence[StoredObject]
) -> list[Plan]:
    """Return the uploads, each followed by a download. Requests are signed when they are sent."""
    plans = []
    for upload, download in zip(uploads, itertools.cycle(downloads)):
        for method, stored in (("PUT", upload), ("GET", download)):
            content = factory.view(stored)
            if signer is None:
                plans.append(Plan(method, f"/v1/files/{stored.key}", dict, content))
                continue
            target = f"/{BUCKET}/{stored.key}"
            digests = [factory.payload(stored).sha256] if method == "PUT" else []
            plans.append(Plan(method, target, partial(signer.headers, method, target, *digests), content))
    return plans


def _measure_fast_clients(run: Run, session: Session, store: Store) -> dict[workloads.Workload, Sample]:
    samples = {}
    for workload in workloads.all_workloads(run.options):
        if workload.run in _FAST_WORKLOADS:
            os.sync()  # no workload pays for writing back another one's data
            samples[workload] = _run(store, workload.run(session))
    return samples


def _record_peak_memory(run: Run, column: str, system: _System, phase: str) -> None:
    """Record the peaks since the servers started."""
    for kind, pids in system.processes.items():
        peak_bytes = max(map(machine.peak_rss_bytes, pids))
        run.record(f"Peak memory {phase}, {kind}", "MiB", column, Sample(peak_bytes / MIB))
