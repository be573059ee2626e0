"""A closed-loop load generator: each client sends its next request when the previous one has completed."""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final

from bench.machine import cpu_time_s
from bench.results import Sample

_STALL_TIMEOUT_S: Final = 120.0  # for 100 requests


async def measure[T](
    request: Callable[[T], Awaitable[object]],
    items: Iterable[T],
    pids: list[int],
    clients: int,
    seconds: float,
    node_pids: Sequence[int] = (),
) -> Sample:
    """Call ``request`` for each item, until the items or the time run out. The sample's value is requests per second.

    Requests that are in flight at the end are completed and counted, as is the time that they take. With
    ``node_pids``, the sample also has the CPU time of the busiest process and of the busiest node.
    """
    remaining, latencies_s = iter(items), list[float]()
    loop = asyncio.get_running_loop()

    async def client() -> None:
        for item in remaining:
            sent = time.perf_counter()
            await request(item)
            now = time.perf_counter()
            latencies_s.append(now - sent)
            if len(latencies_s) % 100 == 0:
                stall.reschedule(loop.time() + _STALL_TIMEOUT_S)
            if now - started >= seconds:
                return

    cpu_before_s = {pid: cpu_time_s([pid]) for pid in pids}
    started = time.perf_counter()
    async with asyncio.timeout(_STALL_TIMEOUT_S) as stall, asyncio.TaskGroup() as group:
        for _ in range(clients):
            group.create_task(client())
    elapsed_s, count = time.perf_counter() - started, len(latencies_s)
    cpu_ms = {pid: (cpu_time_s([pid]) - before_s) * 1000 / count for pid, before_s in cpu_before_s.items()}
    p99_s = sorted(latencies_s)[math.ceil(0.99 * count) - 1]
    sample = Sample(count / elapsed_s, p99_ms=p99_s * 1000, cpu_ms=sum(cpu_ms.values()))
    if node_pids:
        sample.busiest_process_ms = max(cpu_ms.values())
        sample.busiest_node_ms = max(cpu_ms[pid] for pid in node_pids)
    return sample
