"""The latency of puts while lifecycle passes work through ``--files`` files, and the throughput of those passes."""

import asyncio
import itertools
import os
import statistics
import time
from typing import Final

from bench import load, servers
from bench.results import Sample
from bench.run import Run, verify
from raftfs import AsyncClient, LifecycleRule
from raftfs.limits import LIFECYCLE_FIRST_PASS_MS
from raftfs.testing import LocalCluster

_DIRECTORY_FILES: Final = 10_000
_WRITTEN_FILES: Final = 50_000  # the rest are copies, which share their content and so free no space when deleted
_TRANSACTION_FILES: Final = 1000
_POLL_S: Final = 0.2
_NOTHING_DUE: Final = LifecycleRule(id="all", expire_s=86_400)
_EXPIRE: Final = LifecycleRule(id="all", expire_s=1)
_DELETE_VERSIONS: Final = LifecycleRule(id="all", noncurrent_s=1)


def measure(run: Run) -> None:
    with LocalCluster(nodes=3, dir=run.directory / "raftfs") as cluster:
        _create_files(cluster, run.options.files)
        asyncio.run(_measure_passes(run, cluster))


def _create_files(cluster: LocalCluster, files: int) -> None:
    with cluster.client() as client:
        for first in range(0, files, _DIRECTORY_FILES):
            directory, count = f"/many/{first:010}", min(_DIRECTORY_FILES, files - first)
            if first >= _WRITTEN_FILES and count == _DIRECTORY_FILES:
                client.copy(f"/many/{_WRITTEN_FILES - _DIRECTORY_FILES:010}", directory)
                continue
            client.mkdir(directory, parents=True)
            for start in range(0, count, _TRANSACTION_FILES):
                with client.transaction() as transaction:
                    for number in range(start, min(count, start + _TRANSACTION_FILES)):
                        transaction.write(f"{directory}/{number:05}", b"%0100d" % (first + number))


async def _measure_passes(run: Run, cluster: LocalCluster) -> None:
    async with AsyncClient(cluster.url) as client:
        writer, seconds = _Writer(run, client, servers.pids_of(cluster)), run.options.seconds
        for _ in run.rounds(1):
            os.sync()
            await writer.measure("Before", seconds)

            elapsed_s = await writer.measure_pass("Nothing is due", _NOTHING_DUE, float("inf"))
            verify(await _count_versions(client) == 0, "files were deleted too early")
            run.record("Files in the pass", "/s", "Nothing is due", Sample(run.options.files / elapsed_s))

            elapsed_s = await writer.measure_pass("Files expire", _EXPIRE, seconds)
            expired = await _count_versions(client)
            run.record("Files in the pass", "/s", "Files expire", Sample(expired / elapsed_s))

            elapsed_s = await writer.measure_pass("Versions are deleted", _DELETE_VERSIONS, seconds)
            deleted = expired - await _count_versions(client)
            verify(deleted > 0, "nothing was deleted")
            run.record("Files in the pass", "/s", "Versions are deleted", Sample(deleted / elapsed_s))

            await writer.measure("After", seconds)


class _Writer:
    """One client that puts small files outside the directory with the rules."""

    def __init__(self, run: Run, client: AsyncClient, pids: list[int]) -> None:
        self._run, self._client, self._pids = run, client, pids
        self._numbers = itertools.count()

    async def measure(self, column: str, seconds: float, until: asyncio.Task[None] | None = None) -> None:
        latencies_ms = []

        async def put(number: int) -> None:
            started = time.perf_counter()
            await self._client.write(f"/other-{number}", bytes(100))
            latencies_ms.append((time.perf_counter() - started) * 1000)

        numbers = itertools.takewhile(lambda _: until is None or not until.done(), self._numbers)
        sample = await load.measure(put, numbers, self._pids, 1, seconds)
        self._run.record("Put, one client", "/s", column, Sample(sample.value))
        self._run.record("Put latency, p50", "ms", column, Sample(statistics.median(latencies_ms)))
        self._run.record("Put latency, p99", "ms", column, Sample(sample.p99_ms or 0))
        self._run.record("Slowest put", "ms", column, Sample(max(latencies_ms)))

    async def measure_pass(self, column: str, rule: LifecycleRule, seconds: float) -> float:
        """Measure until the pass ends, or cancel it after ``seconds``. Return the time since it was due."""
        await self._client.admin.lifecycle.set("/many", [rule])
        await asyncio.sleep(LIFECYCLE_FIRST_PASS_MS / 1000)
        started, finished = time.perf_counter(), asyncio.create_task(self._wait_for_pass())
        await self.measure(column, seconds, finished)
        finished.cancel()
        await self._client.admin.lifecycle.set("/many", [])
        return time.perf_counter() - started

    async def _wait_for_pass(self) -> None:
        while (await self._client.admin.lifecycle.show("/many")).last_pass is None:  # noqa: ASYNC110 - no event reports it
            await asyncio.sleep(_POLL_S)


async def _count_versions(client: AsyncClient) -> int:
    await asyncio.sleep(1)  # until the newest version has the age of the rule
    return (await client.admin.lifecycle.preview("/many", [_DELETE_VERSIONS])).versions
