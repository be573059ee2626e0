"""Throughput, restart time, memory and disk usage as the number of files grows tenfold in each step."""

import asyncio
import itertools
import os
import random
import time
from typing import Final

from bench import load, servers
from bench.results import Sample
from bench.run import Run, verify
from bench.workloads import MIB
from raftfs import AsyncClient
from raftfs.testing import LocalCluster

_FILES_PER_TRANSACTION: Final = 1000


def measure(run: Run) -> None:
    steps = sorted({min(10**power, run.options.files) for power in range(3, 10)})
    with LocalCluster(nodes=3, dir=run.directory / "raftfs") as cluster:
        with cluster.client() as client:
            client.mkdir("/many")
        for previous, files in itertools.pairwise([0, *steps]):
            _fill(cluster, range(previous, files))
            column = f"{files:,} files"
            _measure_restarts(run, cluster, column)
            asyncio.run(_measure_requests(run, cluster, files, column))


def _path(number: int) -> str:
    return f"/many/{number:010}"


def _content(number: int) -> bytes:
    return b"%0100d" % number


def _fill(cluster: LocalCluster, numbers: range) -> None:
    with cluster.client() as client:
        for start in range(0, len(numbers), _FILES_PER_TRANSACTION):
            with client.transaction() as transaction:
                for number in numbers[start : start + _FILES_PER_TRANSACTION]:
                    transaction.write(_path(number), _content(number))


def _measure_restarts(run: Run, cluster: LocalCluster, column: str) -> None:
    for node in cluster.nodes:
        cluster.stop(node)
        disk_bytes = sum(path.stat().st_blocks * 512 for path in cluster.data_dir(node).rglob("*"))
        started = time.perf_counter()
        cluster.start(node)
        run.record("Restart of a node", "s", column, Sample(time.perf_counter() - started))
        run.record("Memory of a node after its restart", "MiB", column, Sample(cluster.rss_bytes(node) / MIB))
        run.record("Disk usage of a node", "MiB", column, Sample(disk_bytes / MIB))


async def _measure_requests(run: Run, cluster: LocalCluster, files: int, column: str) -> None:
    async with AsyncClient(cluster.url) as client:

        async def get(number: int) -> None:
            verify(await client.read(_path(number)) == _content(number), f"wrong content for {_path(number)}")

        async def overwrite(number: int) -> None:  # keeps the number of files constant
            await client.write(_path(number), _content(number))

        pids, numbers = servers.pids_of(cluster), (random.randrange(files) for _ in itertools.count())
        for _ in run.rounds():
            for workload, request in (("Get a random file", get), ("Overwrite a random file", overwrite)):
                os.sync()
                sample = await load.measure(request, numbers, pids, run.options.clients, run.options.seconds)
                run.record(workload, "/s", column, sample)
