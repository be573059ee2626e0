"""S3 requests to raftfs, MinIO, SeaweedFS and Garage."""

import uvloop

from bench import servers, workloads
from bench.run import Run
from bench.stores import S3Store


def measure(run: Run) -> None:
    with servers.s3_systems(run) as systems:
        stores = {name: S3Store(endpoint) for name, endpoint in systems.items()}
        uvloop.run(workloads.compare(run, stores, workloads.all_workloads(run.options)))
