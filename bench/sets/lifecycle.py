"""The latency of puts while a lifecycle pass works through ``--files`` files, compared with no pass."""

from __future__ import annotations

import asyncio
import itertools
import os
import time
from typing import Final

from bench import load, servers
from bench.results import Sample
from bench.run import Run, verify
from bench.sets.growth import fill
from raftfs import AsyncClient, LifecycleRule
from raftfs.limits import LIFECYCLE_FIRST_PASS_MS
from raftfs.testing import LocalCluster

_PASSES: Final = {
    "Nothing is due": LifecycleRule(id="all", expire_s=86_400),
    "All files expire": LifecycleRule(id="all", expire_s=1),
    "All versions are deleted": LifecycleRule(id="all", noncurrent_s=1),
}
_POLL_S: Final = 0.2


def measure(run: Run) -> None:
    with LocalCluster(nodes=3, dir=run.directory / "raftfs") as cluster:
        with cluster.client() as client:
            client.mkdir("/many")
        fill(cluster, range(run.options.files))
        asyncio.run(_measure_passes(run, cluster))


async def _measure_passes(run: Run, cluster: LocalCluster) -> None:
    async with AsyncClient(cluster.url) as client:
        pids, numbers = servers.pids_of(cluster), itertools.count()

        async def put(number: int) -> None:
            await client.write(f"/other-{number}", bytes(100))

        async def measure_pass(column: str, rule: LifecycleRule) -> None:
            await client.set_lifecycle("/many", [rule])
            await asyncio.sleep(LIFECYCLE_FIRST_PASS_MS / 1000)
            started, passing = time.perf_counter(), asyncio.create_task(_finish_pass(client))
            during = itertools.takewhile(lambda _: not passing.done(), numbers)
            run.record("Put, 1 client", "/s", column, await load.measure(put, during, pids, 1, float("inf")))
            run.record("Duration of the pass", "s", column, Sample(time.perf_counter() - started))
            deleted = await passing
            verify(
                deleted == (0 if rule.expire_s == 86_400 else run.options.files), f"the pass deleted {deleted} items"
            )

        for _ in run.rounds(1):
            os.sync()
            run.record("Put, 1 client", "/s", "No pass", await load.measure(put, numbers, pids, 1, run.options.seconds))
            for column, rule in _PASSES.items():
                await measure_pass(column, rule)


async def _finish_pass(client: AsyncClient) -> int:
    """Wait for the first pass, remove the rules, and return the number of files and versions that it deleted."""
    while (done := (await client.lifecycle("/many")).last_pass) is None:  # noqa: ASYNC110 - no event reports it
        await asyncio.sleep(_POLL_S)
    await client.set_lifecycle("/many", [])
    return done.files + done.versions
