"""S3 requests to raftfs and MinIO on modelled hard disks and cloud volumes, and on disks that are saturated."""

import itertools
from typing import Final

import uvloop

from bench import disk_servers, processes
from bench.disk_saturation import Saturation
from bench.disk_servers import System
from bench.results import RAFTFS, Sample
from bench.run import Run, verify
from bench.stores import S3Store
from bench.workloads import LARGE_PUTS, MIB, Session
from tests.fault_injection.slow_disk import CLOUD_VOLUME, HARD_DISK

_MINIO: Final = "MinIO"
_MODELS: Final = {"Hard disk": HARD_DISK, "Cloud volume": CLOUD_VOLUME}
_COLD_SHARE_MIN: Final = 0.9


def measure(run: Run) -> None:
    run.result.peers = [_MINIO]
    run.result.versions[_MINIO] = processes.version("minio")
    run.result.note = "The disks are modelled, not real devices."
    with (
        disk_servers.minio(run.subdirectory("minio")) as minio,
        disk_servers.raftfs(run.subdirectory("raftfs")) as raftfs,
    ):
        term = raftfs.term()
        uvloop.run(_compare(run, {RAFTFS: raftfs, _MINIO: minio}))
        run.record("Elections in all rounds of the rows above", "", RAFTFS, Sample(raftfs.term() - term))
    for column, start in ((RAFTFS, disk_servers.raftfs), (_MINIO, disk_servers.single_minio)):
        print(f"  saturating the disks of {column}", flush=True)
        with start(run.subdirectory(f"saturated-{column}")) as system:
            uvloop.run(Saturation(run, column, system).measure())


async def _compare(run: Run, systems: dict[str, System]) -> None:
    turns = [_Workloads(run, column, system) for column, system in systems.items()]
    try:
        for turn in turns:
            await turn.session.prepare()
        for _ in run.rounds():
            for disk, turn in itertools.product(_MODELS, turns):
                await turn.write(disk)
                await turn.read_uncached(disk)
        run.result.retries = {turn.column: turn.store.retries for turn in turns if turn.store.retries}
    finally:
        for turn in turns:
            turn.store.disconnect()


class _Workloads:
    """One system's part of the rounds."""

    def __init__(self, run: Run, column: str, system: System) -> None:
        self._run = run
        self._system = system
        self._large = f"{run.options.large_mib} MiB"
        self.column = column
        self.store = S3Store(system.endpoint)
        self.session = Session(self.store, run.options)

    async def write(self, disk: str) -> None:
        await self.session.put_and_get(MIB)  # loads metadata that the last eviction has dropped
        self._system.sync()
        with self._system.slowed(_MODELS[disk]):
            self._record(f"{disk}: put 4 KiB", "/s", await self.session.put_small())
            self._record(f"{disk}: put 4 KiB, one client", "/s", await self.session.put_small_sequentially())
        self._system.sync()
        with self._system.slowed(_MODELS[disk]):
            before = self._system.counters()
            self._record(f"{disk}: put {self._large}", "MB/s", await self.session.put_large())
            flushes = max(work.flushes for work in self._system.counters_since(before))
        self._record(f"{disk}: flushes per disk and put of {self._large}", "", Sample(flushes / LARGE_PUTS))

    async def read_uncached(self, disk: str) -> None:
        for device in self._system.disks:
            device.evict_cache()
        count = max(1, self._run.options.objects // 10)  # so that read-ahead has cached few of them
        with self._system.slowed(_MODELS[disk]):
            before = self._system.counters()
            self._record(f"{disk}: cold get 4 KiB", "/s", await self.session.get_small_once(count))
            reads = sum(work.reads for work in self._system.counters_since(before))
            self._record(f"{disk}: disk reads per cold get of 4 KiB", "", Sample(reads / count))

            before = self._system.counters()
            self._record(f"{disk}: cold get {self._large}", "MB/s", await self.session.get_large_once())
            read_bytes = sum(work.read_bytes for work in self._system.counters_since(before))
        cold_share = read_bytes / (LARGE_PUTS * self._run.options.large_mib * MIB)
        verify(cold_share >= _COLD_SHARE_MIN, f"{self.column} read only {cold_share:.0%} of the bytes from its disks")

    def _record(self, workload: str, unit: str, sample: Sample) -> None:
        self._run.record(workload, unit, self.column, sample)
