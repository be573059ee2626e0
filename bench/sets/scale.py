"""The cost of running and maintaining a store of distinct chunked files, at ``--files`` and at ten times as many."""

from __future__ import annotations

import asyncio
import itertools
import os
import random
import shutil
import sqlite3
import time
from collections.abc import Callable
from contextlib import closing
from typing import Final

from bench import large_state, load, processes, servers
from bench.commands import time_raftfs
from bench.machine import cpu_time_s, peak_rss_bytes
from bench.results import Sample
from bench.run import Run, verify
from bench.workloads import MIB
from raftfs import AsyncClient, Client
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.testing import LocalCluster

_TIMEOUT_S: Final = 4 * 3600.0
_IDLE_S: Final = 65.0  # longer than the period of garbage collection
_PUT_BYTES: Final = 64 * 1024
_CHANGED_FILES: Final = 100
_CHECKED_FILES: Final = 200
_PLAIN_FILES: Final = 5000
_WRITE_PAUSE_S: Final = 0.01


def measure(run: Run) -> None:
    for files in (run.options.files, 10 * run.options.files):
        with LocalCluster(nodes=3, dir=run.directory / str(files)) as cluster:
            _Store(run, cluster, files).measure()
    for row in run.result.rows.values():
        small, large = (row.median(column) for column in row.samples)
        row.ratio = large / small if small and large is not None else None


class _Store:
    """Measures a cluster of one size. Each step continues with what the earlier ones left."""

    def __init__(self, run: Run, cluster: LocalCluster, files: int) -> None:
        self._run = run
        self._cluster = cluster
        self._files = files

    def measure(self) -> None:
        steps = (
            self._generate,
            self._measure_restarts,
            self._measure_idle_cpu,
            self._measure_backups,
            self._measure_replacement,
            self._measure_plain_writes,
            self._measure_throughput,
            self._measure_deletion,
            self._measure_memory,
        )
        for step in steps:
            started = time.monotonic()
            step()
            print(f"  {self._files:,} files: {step.__name__[1:]} took {time.monotonic() - started:.0f} s", flush=True)

    def _record(self, workload: str, unit: str, value: float) -> None:
        print(f"    {workload}: {value:.3f} {unit}", flush=True)
        self._run.record(workload, unit, f"{self._files:,} files", Sample(value))

    def _wait_until_caught_up(self) -> None:
        with self._cluster.client() as client:
            status = client.cluster_wait(timeout=_TIMEOUT_S)
        verify(not any(member.lost_chunks for member in status.members), "chunks are lost")

    def _generate(self) -> None:
        with self._cluster.client() as client:
            processes.wait_for(lambda: client.cluster_status().format == FORMAT_VERSION, "raftfs")
        self._wait_until_caught_up()
        self._cluster.down()
        large_state.add_files(self._cluster, self._files)
        database = self._cluster.data_dir("n1") / "state.db"
        self._record("State database, per file", "bytes", database.stat().st_size / self._files)
        self._cluster.up()
        self._wait_until_caught_up()

    def _measure_restarts(self) -> None:
        for ending, end in (("stop", self._cluster.stop), ("kill", self._cluster.kill)):
            for _ in self._run.rounds():
                node = self._follower()
                end(node)
                started = time.perf_counter()
                self._cluster.start(node)
                self._record(f"Restart after a {ending}, until ready", "s", time.perf_counter() - started)
                self._wait_until_caught_up()
                waited_s = time.perf_counter() - started
                self._record(f"Restart after a {ending}, until `cluster wait` passes", "s", waited_s)

    def _follower(self) -> str:
        leader = self._cluster.leader()
        return next(node for node in self._cluster.nodes if node != leader)

    def _node_pids(self) -> list[int]:
        return [pid for node in self._cluster.nodes if (pid := self._cluster.pid(node))]

    def _measure_idle_cpu(self) -> None:
        time.sleep(_IDLE_S)  # until the restarted node has begun its scrub and its search for garbage
        before_s = {pid: cpu_time_s([pid]) for pid in self._node_pids()}
        time.sleep(_IDLE_S)
        busiest_s = max(cpu_time_s([pid]) - used_s for pid, used_s in before_s.items())
        self._record("Idle CPU usage of the busiest node", "% of a core", 100 * busiest_s / _IDLE_S)

    def _measure_backups(self) -> None:
        backups = self._cluster.dir / "backups"
        create = ["backup", "create", backups, "--endpoint", self._cluster.url]
        first = time_raftfs(create, servers.pids_of(self._cluster))
        self._record("First backup, CPU time per file", "ms", 1000 * first.cpu_s / self._files)
        with self._cluster.client() as client:
            for _ in self._run.rounds():
                for number in random.sample(range(self._files), _CHANGED_FILES):
                    client.write(large_state.path(number), os.urandom(_PUT_BYTES))
                cost = time_raftfs(create, servers.pids_of(self._cluster))
                self._record(f"Incremental backup of {_CHANGED_FILES} changed files", "s", cost.elapsed_s)

    def _measure_replacement(self) -> None:
        node = self._follower()
        self._cluster.kill(node)
        # Renamed, not deleted: on a disk with online discard, deletions slow down the fsyncs that follow.
        shutil.move(self._cluster.data_dir(node), self._cluster.dir / "lost")
        cpu_before_s = cpu_time_s(self._node_pids())
        started = time.perf_counter()
        self._cluster.start(node, wait=False)
        with self._cluster.client() as client:
            client.cluster_replace(node, timeout=_TIMEOUT_S)
        self._wait_until_caught_up()
        elapsed_s = time.perf_counter() - started
        cpu_s = cpu_time_s(self._node_pids()) - cpu_before_s
        self._record("Replacing a member, CPU time per file", "ms", 1000 * cpu_s / self._files)
        self._record("Replacing a member, elapsed time per file", "ms", 1000 * elapsed_s / self._files)
        stored = sum(len(os.listdir(folder)) for folder in self._cluster.data_dir(node).glob("chunks/??"))
        verify(stored >= self._files, f"the new member has {stored} of {self._files} chunks")

    def _measure_plain_writes(self) -> None:
        """The kernel's part of storing a chunk, which also shows how fast the machine is at this moment."""
        folder = self._cluster.dir / "plain"
        folder.mkdir()
        started_s = time.process_time()
        for number in range(_PLAIN_FILES):
            with open(f"{folder}/new", "wb", buffering=0) as file:
                file.write(large_state.content(number))
                os.fdatasync(file.fileno())
            os.rename(f"{folder}/new", f"{folder}/{number}")
        cpu_s = time.process_time() - started_s
        self._record("Writing, syncing and renaming a file without raftfs, CPU time", "ms", 1000 * cpu_s / _PLAIN_FILES)

    def _measure_throughput(self) -> None:
        asyncio.run(self._put_and_get())

    async def _put_and_get(self) -> None:
        options = self._run.options
        pids = servers.pids_of(self._cluster)
        existing = (random.randrange(self._files) for _ in itertools.count())
        async with AsyncClient(self._cluster.url) as client:

            async def get(number: int) -> None:
                data = await client.read(large_state.path(number))
                is_right = data == large_state.content(number) or len(data) == _PUT_BYTES  # changed for a backup
                verify(is_right, f"wrong content for {large_state.path(number)}")

            async def put(number: int) -> None:
                await client.write(f"{large_state.path(number)}.{os.urandom(8).hex()}", os.urandom(_PUT_BYTES))

            for _ in self._run.rounds():
                for workload, request in (("Get a random file", get), ("Put a new file of 64 KiB", put)):
                    os.sync()
                    sample = await load.measure(request, existing, pids, options.clients, options.seconds)
                    self._record(workload, "/s", sample.value)

    def _measure_deletion(self) -> None:
        """A snapshot outlives the tree's history, so that all of its rows become due at the same revision."""
        sample = random.sample(range(0, self._files, large_state.TREES), _CHECKED_FILES)
        digests = [large_state.digest(number) for number in sample]
        with self._cluster.client() as client:
            for snapshot in client.snapshot_list():  # those of the backups
                client.snapshot_delete(snapshot.name)
            client.snapshot_create("before")
            term = client.cluster_status().term
            latencies_s = [_time(client.remove, large_state.tree(0), recursive=True)]
            client.cluster_configure({"history_age_s": 0})
            latencies_s += self._write_for(client, _IDLE_S)
            latencies_s.append(_time(client.snapshot_delete, "before"))
            deadline = time.monotonic() + _TIMEOUT_S
            while self._references_any(digests):
                verify(time.monotonic() < deadline, "the tree was not pruned")
                latencies_s += self._write_for(client, 1.0)
            elections = client.cluster_status().term - term
        self._record("Longest write while a tenth is deleted and pruned", "s", max(latencies_s))
        self._record("Elections meanwhile", "elections", elections)

    def _write_for(self, client: Client, seconds: float) -> list[float]:
        latencies_s = []
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            latencies_s.append(_time(client.write, f"/other/{os.urandom(8).hex()}", b"x", parents=True))
            time.sleep(_WRITE_PAUSE_S)
        return latencies_s

    def _references_any(self, digests: list[bytes]) -> bool:
        database = self._cluster.data_dir(self._cluster.leader()) / "state.db"
        query = f"SELECT 1 FROM chunk WHERE digest IN ({', '.join('?' * len(digests))})"
        with closing(sqlite3.connect(f"{database.as_uri()}?mode=ro", uri=True)) as db:
            return db.execute(query, digests).fetchone() is not None

    def _measure_memory(self) -> None:
        self._record("Peak memory of a node", "MiB", max(map(peak_rss_bytes, self._node_pids())) / MIB)


def _time(call: Callable[..., object], *arguments: object, **options: object) -> float:
    started = time.perf_counter()
    call(*arguments, **options)
    return time.perf_counter() - started
