"""``raftfs cluster bench``: measure small-file throughput and latency, including the client library's overhead.

Each client writes one file at a time, then all clients read. A client process that limits the throughput is reported.
"""

import asyncio
import math
import os
import random
import signal
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from typing import Annotated, Any, Final, Literal
lazy from concurrent.futures import ProcessPoolExecutor
lazy from multiprocessing import get_context

import typer

from raftfs import limits
from raftfs.common import paths
from raftfs.errors import CorruptData, RaftfsError
from raftfs_cli.arguments import connection
from raftfs_cli.arguments.amounts import size_parser, timeout_parser
from raftfs_cli.arguments.connection import ConsistencyLevel
from raftfs_cli.terminal import output
lazy from raftfs.client import AsyncClient

BENCH_FILE_BYTES_MAX: Final = 64 * 1024 * 1024
BENCH_FILES_BYTES_MAX: Final = 256 * 1024 * 1024  # for all files together, unless each client has only one
BENCH_FILES_MAX: Final = 16  # per client; fewer files leave fewer versions in the history
BENCH_CLIENTS_MAX: Final = 1000
BENCH_PROCESSES_MAX: Final = 64
BENCH_S_MAX: Final = 600.0

BenchOperation = Literal["put", "get"]
_START_DELAY_S = 0.5  # lets all processes start at the same moment
_CPU_SATURATED = 0.9  # above this fraction of a core, the client process may be the bottleneck


@dataclass(frozen=True)
class WorkerPlan:
    """The workload of one benchmark process. Each of the concurrent ``clients`` has its own ``files`` in ``directory``.
    ``options`` are passed to ``AsyncClient``, and ``begin_s`` is the start time on the monotonic clock."""

    options: dict[str, Any]
    directory: str
    work: BenchOperation
    clients: range
    files: int
    size_bytes: int
    seconds: float
    consistency: ConsistencyLevel
    begin_s: float = 0.0


@dataclass(frozen=True)
class BenchWorkerResult:
    """The measurements of one benchmark process. ``latencies_s`` covers only successful calls."""

    latencies_s: list[float]
    elapsed_s: float
    errors: int
    first_error: RaftfsError | None
    cpu_fraction: float


@connection.with_client_options
def bench(
    size: Annotated[
        int,
        typer.Option(
            metavar="SIZE",
            parser=size_parser(1, BENCH_FILE_BYTES_MAX),
            help="File size, such as 4096 or 1M; at most 64M.",
        ),
    ] = 4096,
    clients: Annotated[
        int, typer.Option("--clients", "-c", min=1, max=BENCH_CLIENTS_MAX, help="Number of concurrent clients.")
    ] = 16,
    seconds: Annotated[
        float,
        typer.Option(
            metavar="DURATION",
            parser=timeout_parser(0.1, BENCH_S_MAX),
            help="Duration of each phase (write and read), at most 10min.",
        ),
    ] = 5.0,
    processes: Annotated[int, typer.Option(min=1, max=BENCH_PROCESSES_MAX, help="Number of client processes.")] = 1,
    consistency: Annotated[ConsistencyLevel, typer.Option(help="Consistency level of the reads.")] = "linearizable",
) -> None:
    """Measure the write and read throughput and latency of a cluster.

    The benchmark uses the client library, including its retries. All clients run in one process unless you raise
    --processes; a warning is printed if that process was the bottleneck.

    The test files are written to a new directory under /, which is deleted afterwards. Their last versions remain in
    the history. For each version that the history settings retain, they use up to 256 MiB, or one file per client if
    that is more.
    """
    top = f"/bench-{os.urandom(4).hex()}"
    files = _files_per_client(size, clients)
    plan = WorkerPlan(connection.client_kwargs(), top, "put", range(clients), files, size, seconds, consistency)
    connection.run_with_client(lambda client: client.mkdir(top))
    if not output.is_json_mode():
        output.say(f"writing to {top} for {seconds:g} s, then reading for {seconds:g} s")
    try:
        found = _run_benchmark(plan, min(processes, clients))
    finally:
        connection.run_with_client(lambda client: _remove_directory(client, top))
    parameters = {"size": size, "clients": clients, "processes": processes, "seconds": seconds}
    headings = ("OPERATION", "OPS/S", "MIB/S", "P50 MS", "P90 MS", "P99 MS", "MAX MS", "ERRORS")
    lines = output.align_columns([headings, *map(_result_table_row, found)], right=range(1, len(headings)))
    output.result({**parameters, "results": found}, *lines)
    if not output.is_json_mode() and any(one["client_busy"] >= _CPU_SATURATED for one in found):
        output.say(
            "a client process saturated a CPU core and may have limited the throughput; try a higher --processes"
        )


def _files_per_client(size: int, clients: int) -> int:
    """Return the number of files that each client overwrites in a loop. This bounds the data left in the history."""
    return max(1, min(BENCH_FILES_MAX, BENCH_FILES_BYTES_MAX // (size * clients)))


async def _remove_directory(client: AsyncClient, top: str) -> None:
    try:
        await client.remove(top, recursive=True)
    except RaftfsError as error:
        output.say(f"could not delete {top} ({error}); delete it with `raftfs rm -r {top}`")


def _run_benchmark(plan: WorkerPlan, processes: int) -> list[dict[str, Any]]:
    """Measure writes, then reads, and return a summary of each. If no call succeeded, raise the first error."""
    shares = [range(number, len(plan.clients), processes) for number in range(processes)]
    plans = [replace(plan, clients=share) for share in shares]
    if processes == 1:
        return [_summarize_samples(work, plan, [_run_worker(replace(plan, work=work))]) for work in ("put", "get")]
    # Spawn instead of fork, which would inherit the connections of this process.
    quiet = (signal.SIGINT, signal.SIG_DFL)  # Ctrl-C terminates the workers without a traceback
    with ProcessPoolExecutor(processes, get_context("spawn"), signal.signal, quiet) as pool:
        list(pool.map(time.sleep, [_START_DELAY_S] * processes))  # wait until all processes have started
        found = []
        for work in ("put", "get"):
            begin_s = time.monotonic() + _START_DELAY_S
            samples = list(pool.map(_run_worker, [replace(each, work=work, begin_s=begin_s) for each in plans]))
            found.append(_summarize_samples(work, plan, samples))
        return found


def _summarize_samples(work: str, plan: WorkerPlan, samples: Sequence[BenchWorkerResult]) -> dict[str, Any]:
    latencies_ms = sorted(latency_s * 1000 for sample in samples for latency_s in sample.latencies_s)
    first = next((sample.first_error for sample in samples if sample.first_error is not None), None)
    if not latencies_ms:
        assert first is not None, "each client makes a call at least"
        raise first
    rate = len(latencies_ms) / max(sample.elapsed_s for sample in samples)
    return {
        "what": work,
        "count": len(latencies_ms),
        "rate_per_s": round(rate, 1),
        "bytes_per_s": round(rate * plan.size_bytes),
        "latency_ms": {
            name: round(latencies_ms[math.ceil(share * len(latencies_ms)) - 1], 3)
            for name, share in (("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("max", 1.0))
        },
        "errors": sum(sample.errors for sample in samples),
        "error": None if first is None else str(first),
        "client_busy": round(max(sample.cpu_fraction for sample in samples), 2),
    }


def _result_table_row(result: dict[str, Any]) -> tuple[object, ...]:
    times = (f"{value:.2f}" for value in result["latency_ms"].values())
    rate, mib = f"{result['rate_per_s']:.0f}", f"{result['bytes_per_s'] / 2**20:.1f}"
    return (result["what"], rate, mib, *times, result["errors"])


def _run_worker(plan: WorkerPlan) -> BenchWorkerResult:
    return asyncio.run(_run_clients(plan))


async def _run_clients(plan: WorkerPlan) -> BenchWorkerResult:
    latencies_s: list[float] = []
    errors: list[RaftfsError] = []

    async def client(request: Callable[[], Awaitable[None]]) -> None:
        now_s = started_s
        while now_s < end_s:
            try:
                await request()
            except RaftfsError as error:
                errors.append(error)
                await asyncio.sleep(0.01)
            else:
                latencies_s.append(time.monotonic() - now_s)
            now_s = time.monotonic()

    async with AsyncClient(**plan.options) as fs:
        names, block = [entry.name async for entry in fs.list(plan.directory)], os.urandom(limits.CHUNK_BYTES)
        turns = [
            _create_reader(plan, fs, names) if plan.work == "get" else _create_writer(plan, fs, number, block)
            for number in plan.clients
        ]
        await asyncio.gather(*(fs.exists(plan.directory) for _ in plan.clients))  # opens a connection for each client
        await asyncio.sleep(plan.begin_s - time.monotonic())
        started_s, cpu_s = time.monotonic(), time.process_time()
        end_s = started_s + plan.seconds
        await asyncio.gather(*map(client, turns))
        took_s = time.monotonic() - started_s
        busy = (time.process_time() - cpu_s) / took_s
    return BenchWorkerResult(latencies_s, took_s, len(errors), errors[0] if errors else None, busy)


def _create_writer(plan: WorkerPlan, fs: AsyncClient, number: int, block: bytes) -> Callable[[], Awaitable[None]]:
    count = 0

    async def put() -> None:
        nonlocal count
        name, count = f"{number}-{count % plan.files}", count + 1
        await fs.write(paths.join(plan.directory, name), _unique_content(f"{name} {count}", block, plan.size_bytes))

    return put


def _create_reader(plan: WorkerPlan, fs: AsyncClient, names: Sequence[str]) -> Callable[[], Awaitable[None]]:
    async def get() -> None:
        name = random.choice(names)
        data = await fs.read(paths.join(plan.directory, name), consistency=plan.consistency)
        mark = f"{name} ".encode()[: plan.size_bytes]
        if len(data) != plan.size_bytes or not data.startswith(mark):
            raise CorruptData(f"the content read from {name} differs from what was written")

    return get


def _unique_content(mark: str, block: bytes, size_bytes: int) -> bytes:
    """Return ``size_bytes`` bytes in which every chunk is unique, to defeat deduplication."""
    marks = [f"{mark} {at} ".encode() for at in range(0, size_bytes, len(block))]
    return b"".join(mark + block[len(mark) :] for mark in marks)[:size_bytes]
