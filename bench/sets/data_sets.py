"""Parquet data sets and Zarr arrays through ``raftfs://``, compared with s3fs, obstore and Icechunk on MinIO."""

import gc
import logging
import os
import re
import time
import uuid
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from importlib import metadata
from typing import Final

from bench import machine, processes, servers
from bench.data_libraries import DataSet, Icechunk, Library, Obstore, ParquetTable, Raftfs, S3fs, ZarrArray
from bench.results import RAFTFS, Sample
from bench.run import Run
from raftfs.testing import LocalCluster
from tests.support.request_counts import counting

_PACKAGES: Final = ("pandas", "pyarrow", "zarr", "s3fs", "obstore", "icechunk")


def measure(run: Run) -> None:
    data_sets: list[DataSet] = [ParquetTable(500, 20), ZarrArray(40, 50, 32), ZarrArray(8, 8, 4000)]
    compare(run, [one for one in data_sets if re.search(run.options.only, one.name)])


def compare(run: Run, data_sets: Sequence[DataSet]) -> None:
    _isolate_libraries()
    run.result.peers = ["s3fs", "obstore", "Icechunk"]
    run.result.versions["MinIO"] = processes.version("minio")
    run.result.versions |= {package: metadata.version(package) for package in _PACKAGES}
    run.result.note = "The peers store their data on three MinIO servers. Icechunk stores only arrays."
    with (
        servers.minio(run.subdirectory("minio")) as minio,
        LocalCluster(nodes=3, dir=run.directory / "raftfs") as cluster,
    ):
        libraries = {
            RAFTFS: Raftfs(servers.Endpoint(cluster.url, servers.pids_of(cluster))),
            "s3fs": S3fs(minio),
            "obstore": Obstore(minio),
            "Icechunk": Icechunk(minio),
        }
        _warm_up(libraries)
        for _ in run.rounds():
            for data_set in data_sets:
                data_set.randomize()
                for column, library in libraries.items():
                    if data_set.supports(library):
                        _write_and_read(run, cluster, data_set, column, library)
    # The rates come first.
    run.result.rows = dict(sorted(run.result.rows.items(), key=lambda item: not item[1].unit.endswith("/s")))


def _isolate_libraries() -> None:
    """They run in this process, so they would use the user's proxies, credentials and settings."""
    for name in list(os.environ):
        if name.startswith("AWS_") or name.upper().endswith("_PROXY"):
            del os.environ[name]
    os.environ["AWS_CONFIG_FILE"] = os.devnull
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    logging.getLogger("asyncio").disabled = True  # it reports each session of s3fs, which Zarr does not close


def _warm_up(libraries: Mapping[str, Library]) -> None:
    for data_set in (ParquetTable(4, 20), ZarrArray(4, 4, 32), ZarrArray(1, 2, 4000)):
        for library in filter(data_set.supports, libraries.values()):
            path = uuid.uuid4().hex
            data_set.write(library, path)
            data_set.check(data_set.read(library, path))


def _write_and_read(run: Run, cluster: LocalCluster, data_set: DataSet, column: str, library: Library) -> None:
    @contextmanager
    def measuring(action: str) -> Iterator[None]:
        gc.collect()  # the clients of the previous turn
        with counting(*cluster.node_urls.values()) as cost:
            servers_before_s = machine.cpu_time_s(library.endpoint.pids)
            client_before_s = time.process_time()
            started_s = time.perf_counter()
            yield
            elapsed_s = time.perf_counter() - started_s
            client_ms = (time.process_time() - client_before_s) * 1000
            servers_ms = (machine.cpu_time_s(library.endpoint.pids) - servers_before_s) * 1000
        workload = f"{data_set.name}: {action}"
        files = data_set.files
        run.record(workload, data_set.unit, column, Sample(files / elapsed_s, cpu_ms=servers_ms / files))
        run.record(f"{workload}, client CPU time for each", "ms", column, Sample(client_ms / files))
        if column == RAFTFS:
            run.record(f"{workload}, requests for each", "", column, Sample(cost.requests / files))

    path = uuid.uuid4().hex
    with measuring("write"):
        data_set.write(library, path)
    with measuring("read"):
        found = data_set.read(library, path)
    data_set.check(found)
