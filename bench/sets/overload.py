"""What happens when requests arrive at five times the rate that a system can serve, and afterwards; and when
workers that retry start gradually.

The load generator gets one core and the servers the others, so that its work does not reduce their capacity. Each
measurement starts new servers, so that a system that has collapsed does not distort the next one.
"""

import asyncio
import itertools
import json
import math
import os
import re
import resource
import shutil
import ssl
import statistics
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import urlsplit

import uvloop

from bench import machine, processes, results, servers
from bench.objects import ObjectFactory, StoredObject
from bench.open_loop import Exchange, Generator, Outcome, Record
from bench.results import RAFTFS, Sample
from bench.run import Run, verify
from bench.sdk_workers import run_workers
from bench.signing import BUCKET, Signer
from bench.throttle import throttled
from raftfs.testing import LocalCluster

_KIB: Final = 1024
_MIB: Final = 1024 * _KIB
_LOAD_FACTOR: Final = 5
_THROTTLED_SHARE: Final = 0.1
_THROTTLED_SHARE_FOR_CHUNKS: Final = 0.15  # leaves a tenth of the capacity for such puts; 0.1 leaves a twentieth
_CAPACITY_S: Final = 8.0  # a shorter phase mostly measures new connections and the machine's free memory
_REPETITIONS: Final = 3  # of medium requests, whose results are nearest to the target and vary most
_AFTERWARDS_S: Final = 6.0  # for which latency is watched after the load
_QUIET_PER_S: Final = 2.0
_QUIET_SHARE_MAX: Final = 0.1  # of the capacity
_RAMP_S: Final = 8.0
_RAMP_PUT_BYTES: Final = 4 * _MIB
_RAMP_WORKERS_MIN: Final = 32
_RAMP_WORKERS_MAX: Final = 600
_RAMPS: Final = ((6, False), (25, False), (15, True))  # the expected wait of all workers, and whether it is throttled
_WEBDAV_ADDRESS: Final = "127.0.0.1:9400"
_PEER: Final = "MinIO"
_WITH_TLS: Final = "raftfs with TLS"


class Workload(NamedTuple):
    """``stored``: how many objects exist beforehand. ``clients_max``: more would not add to the capacity."""

    name: str
    method: str
    size: int
    stored: int = 0
    clients_max: int = sys.maxsize


_MEDIUM_PUT: Final = Workload("Put 256 KiB", "PUT", 256 * _KIB)
_WORKLOADS: Final = (
    Workload("Put 4 KiB", "PUT", 4 * _KIB),
    _MEDIUM_PUT,
    Workload("Put 8 MiB", "PUT", 8 * _MIB, clients_max=4),
    Workload("Get 4 KiB", "GET", 4 * _KIB, 1000),
    Workload("Get 256 KiB", "GET", 256 * _KIB, 200),
    Workload("Get 8 MiB", "GET", 8 * _MIB, 16),
    Workload("List 1,000 keys", "LIST", 16, 1000),
)

Authorize = Callable[[str, str], dict[str, str]]
"""Returns the headers that authenticate a request with this method and target."""


@dataclass
class System:
    """``prefix``: of the targets. ``storage_pids`` are throttled. ``cluster`` is None for a peer."""

    url: str
    prefix: str
    busy_key: Authorize
    quiet_key: Authorize
    pids: list[int]
    storage_pids: list[int]
    cluster: LocalCluster | None = None
    tls: ssl.SSLContext | None = None


def measure(run: Run) -> None:
    run.result.versions[_PEER] = processes.version("minio")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    plans = [(workload, name) for workload in _WORKLOADS for name in (RAFTFS, _PEER)]
    plans += [(_MEDIUM_PUT, name) for name in _SYSTEMS if name not in (RAFTFS, _PEER, _WITH_TLS)]
    # 1 MiB fills the buffers of a connection. With more clients, throttled nodes would serve none within its timeout.
    plans.append((Workload("Put 1 MiB", "PUT", _MIB, clients_max=8), _WITH_TLS))
    for _ in run.rounds(1):
        run.result.rounds = 1
        for is_throttled, (workload, name) in itertools.product((False, True), plans):
            label = f"{workload.name}, {name}{', throttled' if is_throttled else ''}"
            if is_throttled and name == _PEER:  # its storage cannot be throttled without its HTTP server
                continue
            if not re.search(run.options.only, label):
                continue
            is_repeated = name == RAFTFS and workload.size == _MEDIUM_PUT.size
            for _ in range(_REPETITIONS if is_repeated else 1):
                _measure_and_record(run, label, workload, name, is_throttled)
        for wait_s, is_throttled in _RAMPS:
            label = f"Ramp of boto3 to {wait_s} s{', throttled' if is_throttled else ''}"
            if re.search(run.options.only, label):
                _record(run, label, _measure_ramp(run, wait_s, is_throttled))


def _measure_ramp(run: Run, wait_s: float, is_throttled: bool) -> dict[str, float]:
    """Start as many workers as the cluster serves in ``wait_s``."""
    directory = run.subdirectory("servers")
    seconds = run.options.overload_seconds
    with ExitStack() as stack:
        with _on_cores_of_servers():
            cluster = stack.enter_context(LocalCluster(nodes=3, dir=directory, s3=True))
        endpoint = servers.raftfs_endpoint(cluster)
        stack.enter_context(_on_core_of_generator())
        if is_throttled:
            stack.enter_context(throttled(endpoint.node_pids, _THROTTLED_SHARE_FOR_CHUNKS))
        few = run_workers(endpoint, 4, _RAMP_PUT_BYTES, 0.0, _CAPACITY_S)
        capacity = _completed_per_s(few.records, few.started_s, _CAPACITY_S)
        verify(capacity > 0, f"no request completed: {few.records[-1].detail}")
        count = min(max(round(capacity * wait_s), _RAMP_WORKERS_MIN), _RAMP_WORKERS_MAX)
        puts = run_workers(endpoint, count, _RAMP_PUT_BYTES, _RAMP_S, seconds)
        peak_bytes = max(map(machine.peak_rss_bytes, endpoint.pids))
    shutil.rmtree(directory)
    os.sync()
    completed = [one for one in puts.records if one.outcome is Outcome.COMPLETED]
    return {
        "capacity, /s": capacity,
        "completed, % of it": 100 * _completed_per_s(completed, puts.started_s, seconds) / capacity,
        "p99, s": _p99([_latency_s(one) for one in completed]),
        "resets and timeouts": sum(one.outcome is Outcome.FAILED for one in puts.records),
        "peak memory, MiB": peak_bytes / _MIB,
        "retries": puts.retries,
        "failed puts": len(puts.records) - len(completed),
    }


def _measure_and_record(run: Run, label: str, workload: Workload, name: str, is_throttled: bool) -> None:
    directory = run.subdirectory("servers")
    with _on_cores_of_servers():
        stack = ExitStack()
        system = stack.enter_context(_SYSTEMS[name](directory))
    with stack, _on_core_of_generator():
        stored = uvloop.run(_prepare(system, workload, factory := ObjectFactory(workload.size)))
        requests = _Requests(system, workload, factory, stored)
        writes_chunks = workload.method == "PUT" and workload.size >= _MEDIUM_PUT.size
        share = _THROTTLED_SHARE_FOR_CHUNKS if writes_chunks else _THROTTLED_SHARE
        with throttled(system.storage_pids, share) if is_throttled else nullcontext():
            values = uvloop.run(_overload(run, system, requests, min(run.options.clients, workload.clients_max)))
    shutil.rmtree(directory)
    os.sync()
    _record(run, label, values)


def _record(run: Run, label: str, values: dict[str, float]) -> None:
    print(f"  {label}: {', '.join(f'{column} {value:.4g}' for column, value in values.items())}", flush=True)
    for column, value in values.items():
        if math.isfinite(value):  # there is no latency if no request has completed
            run.record(label, "", column, Sample(value))
    if run.options.save:  # a later row may fail
        results.save(run.result, run.options.save)


@contextmanager
def _on_cores(cores: Sequence[int]) -> Iterator[None]:
    """Restrict this process, and those that it starts meanwhile."""
    before = os.sched_getaffinity(0)
    os.sched_setaffinity(0, cores or before)
    try:
        yield
    finally:
        os.sched_setaffinity(0, before)


def _on_cores_of_servers() -> AbstractContextManager[None]:
    return _on_cores(sorted(os.sched_getaffinity(0))[:-1])


def _on_core_of_generator() -> AbstractContextManager[None]:
    return _on_cores(sorted(os.sched_getaffinity(0))[-1:])


# --- systems ---------------------------------------------------------------------------------------------------------


def _signed_by(signer: Signer) -> Authorize:
    """Bodies are not signed, because the generator could not hash them at five times the capacity."""
    return partial(signer.headers, payload_sha256="UNSIGNED-PAYLOAD")


@contextmanager
def _raftfs_s3(directory: Path, *, tls: bool = False) -> Iterator[System]:
    with LocalCluster(nodes=3, dir=directory, s3=True, tls=tls) as cluster, cluster.client() as fs:
        endpoint = servers.raftfs_endpoint(cluster)
        quiet = Signer(urlsplit(endpoint.url).netloc, "quiet", fs.admin.tokens.create("quiet", ["writer:/"], s3=True))
        keys = _signed_by(endpoint.signer()), _signed_by(quiet)
        context = ssl.create_default_context(cafile=cluster.ca) if tls else None
        yield System(endpoint.url, f"/{BUCKET}", *keys, endpoint.pids, endpoint.node_pids, cluster, context)


@contextmanager
def _minio(directory: Path) -> Iterator[System]:
    """It has one queue for all keys, so the quiet client needs no key of its own."""
    with servers.minio(directory) as endpoint:
        key = _signed_by(endpoint.signer())
        yield System(endpoint.url, f"/{BUCKET}", key, key, endpoint.pids, endpoint.pids)


@contextmanager
def _raftfs_with_tokens(directory: Path) -> Iterator[System]:
    with LocalCluster(nodes=3, dir=directory, auth=True) as cluster, cluster.client() as fs:
        fs.mkdir("/new")
        busy = {"Authorization": f"Bearer {fs.admin.tokens.create('busy', ['writer:/'])}"}
        quiet = {"Authorization": f"Bearer {fs.admin.tokens.create('quiet', ['writer:/'])}"}
        pids = servers.pids_of(cluster), servers.pids_of(cluster, cluster.nodes)
        yield System(cluster.url, "/v1/files", lambda *_: busy, lambda *_: quiet, *pids, cluster)


@contextmanager
def _raftfs_leader(directory: Path) -> Iterator[System]:
    with _raftfs_with_tokens(directory) as system:
        assert system.cluster is not None
        system.url = system.cluster.node_urls[system.cluster.leader()]
        yield system


@contextmanager
def _raftfs_webdav(directory: Path) -> Iterator[System]:
    command = [sys.executable, "-m", "raftfs_cli", "webdav", "run", "--listen", _WEBDAV_ADDRESS]
    with _raftfs_with_tokens(directory) as system:
        assert system.cluster is not None
        with processes.running([command], directory, system.cluster.environment) as pids:
            system.url = f"http://{_WEBDAV_ADDRESS}"
            system.prefix = ""
            processes.wait_for(partial(servers.succeeds, f"{system.url}/?readyz"), "the WebDAV gateway")
            system.pids += machine.with_children(pids[0])
            yield system


_SYSTEMS: Final[dict[str, Callable[[Path], AbstractContextManager[System]]]] = {
    RAFTFS: _raftfs_s3,
    _PEER: _minio,
    _WITH_TLS: partial(_raftfs_s3, tls=True),
    "WebDAV gateway": _raftfs_webdav,
    "frontend": _raftfs_with_tokens,
    "leader's HTTP API": _raftfs_leader,
}


# --- requests --------------------------------------------------------------------------------------------------------


class _Requests:
    """Builds the requests of a workload. Each put has a new key and distinct content."""

    def __init__(
        self, system: System, workload: Workload, factory: ObjectFactory, stored: Sequence[StoredObject] = ()
    ) -> None:
        self._system = system
        self._workload = workload
        self._factory = factory
        self._stored = itertools.cycle(stored)
        self._listed_bytes_min = 100 * len(stored)

    def next(self, key: Authorize) -> Exchange:
        if self._workload.method == "PUT":
            return self.put(key, self._factory.new("new", self._workload.size))
        if self._workload.method == "LIST":
            head = self._head(key, "GET", "?list-type=2&prefix=stored%2F")
            return Exchange(head, is_correct=lambda _, length: length > self._listed_bytes_min)
        stored = next(self._stored)
        content = self._factory.view(stored)
        head = self._head(key, "GET", f"/{stored.key}")
        return Exchange(head, is_correct=lambda start, length: length == len(content) and content[:512] == start)

    def put(self, key: Authorize, new: StoredObject) -> Exchange:
        return Exchange(self._head(key, "PUT", f"/{new.key}", new.size), self._factory.view(new))

    def _head(self, key: Authorize, method: str, suffix: str, size: int | None = None) -> bytes:
        target = self._system.prefix + suffix
        lines = [f"{method} {target} HTTP/1.1", f"Host: {urlsplit(self._system.url).netloc}"]
        lines += map(": ".join, key(method, target).items())
        if size is not None:
            lines.append(f"Content-Length: {size}")
        return "\r\n".join([*lines, "", ""]).encode()


async def _prepare(system: System, workload: Workload, factory: ObjectFactory) -> list[StoredObject]:
    stored = [factory.new("stored", workload.size) for _ in range(workload.stored)]
    requests = _Requests(system, workload, factory)
    pending = iter(stored)
    generator = Generator(system.url, lambda: requests.put(system.busy_key, next(pending)), system.tls)
    await generator.run_batch(len(stored), clients=8)
    for one in generator.records:
        verify(one.outcome is Outcome.COMPLETED, f"an object could not be stored: {one.outcome.value} {one.detail}")
    return stored


# --- measuring -------------------------------------------------------------------------------------------------------


async def _overload(run: Run, system: System, requests: _Requests, clients: int) -> dict[str, float]:
    """Return the figures of one measurement, by the names of their columns."""
    loop, seconds = asyncio.get_running_loop(), run.options.overload_seconds
    busy = Generator(system.url, partial(requests.next, system.busy_key), system.tls)
    quiet = Generator(system.url, partial(requests.next, system.quiet_key), system.tls)
    await busy.run_batch(4, clients=2)  # the first requests fill caches
    busy.records.clear()
    capacity_before = await _measure_capacity(busy, clients)
    quiet_per_s = min(_QUIET_PER_S, capacity_before * _QUIET_SHARE_MAX)
    await quiet.run_batch(5, clients=1)
    normal_s = statistics.median(_latency_s(one) for one in quiet.records)
    term_before = _term(system)
    busy.records.clear()
    quiet.records.clear()
    started_s = loop.time()
    ended_s = started_s + seconds
    watching = asyncio.create_task(quiet.run_open_loop(quiet_per_s, seconds + _AFTERWARDS_S))
    await busy.run_open_loop(capacity_before * _LOAD_FACTOR, seconds)
    # Recovery is measured with the busy key, whose requests wait behind its own backlog.
    afterwards = Generator(system.url, partial(requests.next, system.busy_key), system.tls)
    draining = asyncio.create_task(busy.finish())
    await afterwards.run_open_loop(quiet_per_s, _AFTERWARDS_S)
    await asyncio.gather(watching, draining, afterwards.finish())
    await quiet.finish()
    uploads = _count_uploads(system)
    peak_bytes = max(map(machine.peak_rss_bytes, system.pids))
    elections = _term(system) - term_before
    recovery_s = _recovery_s([*busy.records, *afterwards.records], ended_s, normal_s)
    capacity = capacity_before
    if recovery_s < _AFTERWARDS_S:  # the speed of a shared machine drifts, so measure it again
        again = Generator(system.url, partial(requests.next, system.busy_key), system.tls)
        capacity = (capacity_before + await _measure_capacity(again, clients)) / 2

    verify(all(one.outcome is not Outcome.WRONG for one in busy.records), "a response had the wrong content")
    completed = [one for one in busy.records if one.outcome is Outcome.COMPLETED]
    quiet_records = [one for one in quiet.records if one.sent_s < ended_s]
    served = [one.outcome is Outcome.COMPLETED for one in quiet_records]
    failures = Counter(one.detail for one in busy.records if one.outcome is Outcome.FAILED)
    for detail, count in failures.most_common(3):
        print(f"  {count} times {detail}", flush=True)
    values = {
        "capacity, /s": capacity,
        "sent, % of it": 100 * len(busy.records) / seconds / capacity,
        "completed, % of it": 100 * _completed_per_s([*busy.records, *quiet_records], started_s, seconds) / capacity,
        "p99, s": _p99([_latency_s(one) for one in completed]),
        "resets and timeouts": failures.total(),
        "second key served, %": 100 * statistics.mean(served),
        "recovery, s": recovery_s,
        "peak memory, MiB": peak_bytes / _MIB,
    }
    if system.cluster is not None:
        values["elections"] = elections
        values["uploads left"] = uploads
    return values


async def _measure_capacity(generator: Generator, clients: int) -> float:
    """Return the requests per second of clients that wait for their responses."""
    started_s = asyncio.get_running_loop().time()
    await generator.run_closed_loop(clients, _CAPACITY_S)
    await generator.finish()
    capacity = _completed_per_s(generator.records, started_s, _CAPACITY_S)
    verify(capacity > 0, f"no request completed: {generator.records[-1].detail}")
    return capacity


def _completed_per_s(records: Sequence[Record], started_s: float, seconds: float) -> float:
    """Return the throughput from the start of a load until its last success, or its end if that is later."""
    ends_s = [one.ended_s for one in records if one.outcome is Outcome.COMPLETED]
    return len(ends_s) / (max([started_s + seconds, *ends_s]) - started_s)


def _latency_s(record: Record) -> float:
    return record.ended_s - record.sent_s


def _p99(values: Sequence[float]) -> float:
    return sorted(values)[math.ceil(0.99 * len(values)) - 1] if values else math.inf


def _recovery_s(records: Sequence[Record], ended_s: float, normal_s: float) -> float:
    """Return the time from the end of the load until its requests had ended, and no new one was slow or failed."""
    limit_s = 2 * normal_s + 0.25
    abnormal_until_s = ended_s
    for one in records:
        if one.sent_s < ended_s:
            abnormal_until_s = max(abnormal_until_s, one.ended_s)
        elif one.outcome is not Outcome.COMPLETED or _latency_s(one) > limit_s:
            abnormal_until_s = max(abnormal_until_s, one.sent_s)
    return abnormal_until_s - ended_s


def _term(system: System) -> int:
    if system.cluster is None:
        return 0
    with system.cluster.client() as fs:
        return fs.admin.cluster.status().term


def _count_uploads(system: System) -> int:
    if system.cluster is None:
        return 0
    command = [sys.executable, "-m", "raftfs_cli", "uploads", "list", "--json"]
    return len(json.loads(processes.output(command, system.cluster.environment))["uploads"])
