"""The cost of running and maintaining a store of distinct chunked files, at ``--files`` and at ten times as many."""

import asyncio
import itertools
import os
import random
import shutil
import sqlite3
import time
from collections.abc import Awaitable, Callable, Iterable
from contextlib import ExitStack, closing
from functools import partial
from typing import Final

from bench import large_state, load, processes, servers
from bench.commands import Cost, time_raftfs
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
_READ_FILES: Final = 20_000  # at most, in one round
_WRITE_PAUSE_S: Final = 0.01


def measure(run: Run) -> None:
    """Measure each figure at both sizes in turn, because a machine's speed can drift over the half hour of this set."""
    with ExitStack() as stack:
        stores = []
        for files in (run.options.files, 10 * run.options.files):
            cluster = stack.enter_context(LocalCluster(nodes=3, dir=run.directory / str(files)))
            stores.append(_Store(run, cluster, files))
        _run_in_turn(stores, _Store.generate)
        for _ in run.rounds():
            _run_in_turn(stores, _Store.measure_restarts)
        _measure_idle_cpu(stores)
        _run_in_turn(stores, _Store.measure_first_backup)
        for _ in run.rounds():
            _run_in_turn(stores, _Store.measure_incremental_backup)
        _run_in_turn(stores, _Store.measure_replacement, _Store.measure_plain_writes)
        for _ in run.rounds():
            _run_in_turn(stores, _Store.measure_gets)
            _run_in_turn(stores, _Store.measure_puts)
        _run_in_turn(stores, _Store.measure_deletion, _Store.measure_memory)
    for row in run.result.rows.values():
        small, large = (row.median(column) for column in row.samples)
        row.ratio = large / small if small and large is not None else None


def _run_in_turn(stores: list[_Store], *steps: Callable[[_Store], None]) -> None:
    for store in stores:
        for step in steps:
            os.sync()
            started = time.monotonic()
            step(store)
            print(f"  {store.files:,} files: {step.__name__} took {time.monotonic() - started:.0f} s", flush=True)


def _measure_idle_cpu(stores: list[_Store]) -> None:
    time.sleep(_IDLE_S)  # until the restarted nodes have begun their scrub and their search for garbage
    before_s = {pid: cpu_time_s([pid]) for store in stores for pid in store.node_pids()}
    time.sleep(_IDLE_S)
    for store in stores:
        busiest_s = max(cpu_time_s([pid]) - before_s[pid] for pid in store.node_pids())
        store.record("Idle CPU usage of the busiest node", "% of a core", 100 * busiest_s / _IDLE_S)


class _Store:
    """Measures a cluster of one size. Each step continues with what the earlier ones left."""

    def __init__(self, run: Run, cluster: LocalCluster, files: int) -> None:
        self._run = run
        self._cluster = cluster
        self.files = files
        self._changed: set[int] = set()  # files that no longer have their generated content

    def record(self, workload: str, unit: str, value: float) -> None:
        print(f"    {workload}: {value:.3f} {unit}", flush=True)
        self._run.record(workload, unit, f"{self.files:,} files", Sample(value))

    def _wait_until_caught_up(self) -> None:
        with self._cluster.client() as client:
            status = client.admin.cluster.wait(timeout=_TIMEOUT_S)
        verify(not any(member.lost_chunks for member in status.members), "chunks are lost")

    def generate(self) -> None:
        with self._cluster.client() as client:
            processes.wait_for(lambda: client.admin.cluster.status().format == FORMAT_VERSION, "raftfs")
        self._wait_until_caught_up()
        self._cluster.down()
        large_state.add_files(self._cluster, self.files)
        database = self._cluster.data_dir("n1") / "state.db"
        self.record("State database, per file", "bytes", database.stat().st_size / self.files)
        self._cluster.up()
        self._wait_until_caught_up()

    def measure_restarts(self) -> None:
        for ending, end in (("stop", self._cluster.stop), ("kill", self._cluster.kill)):
            node = self._follower()
            end(node)
            started = time.perf_counter()
            self._cluster.start(node)
            self.record(f"Restart after a {ending}, until ready", "s", time.perf_counter() - started)
            self._wait_until_caught_up()
            self.record(f"Restart after a {ending}, until `cluster wait` passes", "s", time.perf_counter() - started)

    def _follower(self) -> str:
        leader = self._cluster.leader()
        return next(node for node in self._cluster.nodes if node != leader)

    def node_pids(self) -> list[int]:
        return [pid for node in self._cluster.nodes if (pid := self._cluster.pid(node))]

    def _back_up(self) -> Cost:
        create = ["backup", "create", self._cluster.dir / "backups", "--endpoint", self._cluster.url]
        return time_raftfs(create, servers.pids_of(self._cluster))

    def measure_first_backup(self) -> None:
        self.record("First backup, CPU time per file", "ms", 1000 * self._back_up().cpu_s / self.files)

    def measure_incremental_backup(self) -> None:
        with self._cluster.client() as client:
            for number in random.sample(range(self.files), _CHANGED_FILES):
                client.write(large_state.path(number), os.urandom(_PUT_BYTES))
                self._changed.add(number)
        self.record(f"Incremental backup of {_CHANGED_FILES} changed files", "s", self._back_up().elapsed_s)

    def measure_replacement(self) -> None:
        node = self._follower()
        self._cluster.kill(node)
        # Renamed, not deleted: on a disk with online discard, deletions slow down the fsyncs that follow.
        shutil.move(self._cluster.data_dir(node), self._cluster.dir / "lost")
        other_pids = self.node_pids()
        cpu_before_s = cpu_time_s(other_pids)
        started = time.perf_counter()
        self._cluster.start(node, wait=False)
        with self._cluster.client() as client:
            client.admin.cluster.replace(node, timeout=_TIMEOUT_S)
        self._wait_until_caught_up()
        elapsed_s = time.perf_counter() - started
        cpu_s = cpu_time_s(self.node_pids()) - cpu_before_s
        own_cpu_s = cpu_time_s([pid for pid in self.node_pids() if pid not in other_pids])
        self.record("Replacing a member, its CPU time per file", "ms", 1000 * own_cpu_s / self.files)
        self.record("Replacing a member, CPU time of all nodes per file", "ms", 1000 * cpu_s / self.files)
        self.record("Replacing a member, elapsed time per file", "ms", 1000 * elapsed_s / self.files)
        stored = sum(len(os.listdir(folder)) for folder in self._cluster.data_dir(node).glob("chunks/??"))
        verify(stored >= self.files, f"the new member has {stored} of {self.files} chunks")

    def measure_plain_writes(self) -> None:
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
        self.record("Writing, syncing and renaming a file without raftfs, CPU time", "ms", 1000 * cpu_s / _PLAIN_FILES)

    def measure_gets(self) -> None:
        """At both sizes, the page cache holds the state database, and at first none of the chunks that are read."""
        numbers = random.sample(range(self.files), min(self.files, _READ_FILES))
        numbers = [number for number in numbers if number not in self._changed]
        for node in self._cluster.nodes:
            large_state.drop_from_page_cache(self._cluster.data_dir(node), numbers)
            large_state.load_database_into_page_cache(self._cluster.data_dir(node))
        read: list[int] = []

        async def get(client: AsyncClient, number: int) -> None:
            data = await client.read(large_state.path(number))
            verify(data == large_state.content(number), f"wrong content for {large_state.path(number)}")
            read.append(number)

        asyncio.run(self._measure_requests("Get a random file from the disk", get, numbers))
        cached = itertools.cycle(read.copy())
        asyncio.run(self._measure_requests("Get a random file from the page cache", get, cached))

    def measure_puts(self) -> None:
        async def put(client: AsyncClient, number: int) -> None:
            await client.write(f"{large_state.path(number)}.{os.urandom(8).hex()}", os.urandom(_PUT_BYTES))

        neighbors = (random.randrange(self.files) for _ in itertools.count())
        asyncio.run(self._measure_requests("Put a new file of 64 KiB", put, neighbors))

    async def _measure_requests(
        self, workload: str, request: Callable[[AsyncClient, int], Awaitable[None]], numbers: Iterable[int]
    ) -> None:
        options = self._run.options
        pids = servers.pids_of(self._cluster)
        async with AsyncClient(self._cluster.url) as client:
            sample = await load.measure(partial(request, client), numbers, pids, options.clients, options.seconds)
        self.record(workload, "/s", sample.value)

    def measure_deletion(self) -> None:
        """A snapshot outlives the tree's history, so that all of its rows become due at the same revision."""
        sample = random.sample(range(0, self.files, large_state.TREES), _CHECKED_FILES)
        digests = [large_state.digest(number) for number in sample]
        with self._cluster.client() as client:
            for snapshot in client.snapshots.list():  # those of the backups
                client.snapshots.delete(snapshot.name)
            client.snapshots.create("before")
            term = client.admin.cluster.status().term
            latencies_s = [_time(client.remove, large_state.tree(0), recursive=True)]
            client.admin.cluster.set_settings({"history_age_s": 0})
            latencies_s += self._write_for(client, _IDLE_S)
            latencies_s.append(_time(client.snapshots.delete, "before"))
            deadline = time.monotonic() + _TIMEOUT_S
            while self._references_any(digests):
                verify(time.monotonic() < deadline, "the tree was not pruned")
                latencies_s += self._write_for(client, 1.0)
            elections = client.admin.cluster.status().term - term
        self.record("Longest write while a tenth is deleted and pruned", "s", max(latencies_s))
        self.record("Elections meanwhile", "elections", elections)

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

    def measure_memory(self) -> None:
        self.record("Peak memory of a node", "MiB", max(map(peak_rss_bytes, self.node_pids())) / MIB)


def _time(call: Callable[..., object], *arguments: object, **options: object) -> float:
    started = time.perf_counter()
    call(*arguments, **options)
    return time.perf_counter() - started
