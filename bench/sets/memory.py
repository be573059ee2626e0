"""Peak memory of the servers under S3 load, with the usual number of clients and with ten times as many."""

import argparse
from typing import Final

import uvloop

from bench import machine, servers
from bench.results import Sample
from bench.run import Run
from bench.stores import S3Store
from bench.workloads import MIB, Session
from raftfs.limits import CHUNK_BYTES
from raftfs.testing import LocalCluster

_RETRY_DELAYS_S: Final = (1.0,) * 60  # so many clients can overload the gateway, which then responds with SlowDown


def measure(run: Run) -> None:
    for _ in run.rounds(1):
        for clients in (run.options.clients, 10 * run.options.clients):
            column = f"{clients} clients"
            with LocalCluster(nodes=3, dir=run.directory / str(clients), s3=True) as cluster:
                store = S3Store(servers.raftfs_endpoint(cluster))
                store.retry_delays_s = _RETRY_DELAYS_S
                uvloop.run(_load(Session(store, argparse.Namespace(**vars(run.options) | {"clients": clients})), store))
                if store.retries:
                    run.result.retries[column] = store.retries
                for row, names in (("Largest node", cluster.nodes), ("S3 gateway", ["s3"]), ("Frontend", ["frontend"])):
                    peak_bytes = max(_peak_bytes(cluster, name) for name in names)
                    run.record(row, "MiB", column, Sample(peak_bytes / MIB))


def _peak_bytes(cluster: LocalCluster, server: str) -> int:
    """Return the sum of the peaks of a server and its workers."""
    return sum(map(machine.peak_rss_bytes, servers.pids_of(cluster, [server])))


async def _load(session: Session, store: S3Store) -> None:
    try:
        await session.prepare()
        for workload in (session.put_small, session.put_medium, session.get_medium):
            await workload()
        for size in (MIB, CHUNK_BYTES):
            await session.put_and_get(size)
    finally:
        store.disconnect()
