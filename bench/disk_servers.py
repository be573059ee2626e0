"""Starts raftfs and MinIO with each server on a modelled disk. The disks add no delay until they get a model."""

from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from bench import processes, servers
from bench.servers import Endpoint
from raftfs import Client
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.testing import LocalCluster
from raftfs.testing.ports import HOST, free_block
from raftfs.testing.processes import raftfs_command
from tests.fault_injection.slow_disk import FAST, Counters, DiskModel, SlowDisk

_ACCESS_KEY: Final = "benchmark"


@dataclass(frozen=True)
class System:
    endpoint: Endpoint
    disks: list[SlowDisk]
    liveness_urls: list[str]
    client: Client | None = None
    """None for MinIO, which has neither elections nor leases."""

    @contextmanager
    def slowed(self, model: DiskModel) -> Iterator[None]:
        try:
            for disk in self.disks:
                disk.set_model(model)
            yield
        finally:
            for disk in self.disks:
                disk.set_model(FAST)

    def sync(self) -> None:
        processes.output(["sync", "--file-system", *(disk.path for disk in self.disks)])

    def counters(self) -> list[Counters]:
        return [disk.counters() for disk in self.disks]

    def counters_since(self, earlier: list[Counters]) -> list[Counters]:
        return [now - then for now, then in zip(self.counters(), earlier, strict=True)]

    def term(self) -> int:
        assert self.client is not None
        return max(member.term or 0 for member in self.client.admin.cluster.status().members)


@contextmanager
def raftfs(directory: Path) -> Iterator[System]:
    """Three nodes, and a gateway without local reads, so that the nodes do all disk I/O."""
    cluster = LocalCluster(nodes=3, dir=directory / "cluster")
    with _disks(map(cluster.data_dir, cluster.nodes)) as disks, cluster:
        urls = list(cluster.node_urls.values())
        address = f"{HOST}:{free_block()}"
        gateway = [*raftfs_command(), "s3", "run", "--workers", "1", "--listen", address]
        with (
            processes.running([gateway], directory, {"RAFTFS_ENDPOINTS": ",".join(urls)}) as gateway_pids,
            cluster.client(*urls) as client,
        ):
            processes.wait_for(lambda: client.admin.cluster.status().format == FORMAT_VERSION, "the data format")
            secret = client.admin.tokens.create(_ACCESS_KEY, ["admin:/"], s3=True)
            endpoint = Endpoint(f"http://{address}", servers.pids_of(cluster) + gateway_pids, _ACCESS_KEY, secret)
            yield System(servers.with_bucket(endpoint), disks, [f"{url}/livez" for url in urls], client)


@contextmanager
def minio(directory: Path) -> Iterator[System]:
    """Three servers, whose disks each store half of an object's size."""
    with _disks(directory / f"drive{number}" for number in range(3)) as disks, servers.minio(directory) as endpoint:
        yield _minio_system(endpoint, disks)


@contextmanager
def single_minio(directory: Path) -> Iterator[System]:
    """One server, whose disk stores whole objects, as that of a raftfs node does."""
    with _disks([directory / "drive"]) as disks, servers.single_minio(directory) as endpoint:
        yield _minio_system(endpoint, disks)


def _minio_system(endpoint: Endpoint, disks: list[SlowDisk]) -> System:
    return System(endpoint, disks, [f"{endpoint.url}/minio/health/live"])


@contextmanager
def _disks(paths: Iterable[Path]) -> Iterator[list[SlowDisk]]:
    with ExitStack() as stack:
        yield [stack.enter_context(SlowDisk(path)) for path in paths]
