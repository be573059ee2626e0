"""Small puts and gets of distinct keys, sent over HTTP to the leaders of raftfs and etcd."""

import uvloop

from bench import processes, servers, workloads
from bench.results import RAFTFS
from bench.run import Run
from bench.stores import EtcdStore, HttpApiStore
from raftfs.testing import LocalCluster


def measure(run: Run) -> None:
    run.result.peers = ["etcd"]
    run.result.versions["etcd"] = processes.version("etcd")
    with servers.etcd(run.subdirectory("etcd")) as etcd, LocalCluster(nodes=3, dir=run.directory / "raftfs") as cluster:
        leader = servers.Endpoint(cluster.url_of(cluster.leader()), servers.pids_of(cluster))
        stores = {RAFTFS: HttpApiStore(leader), "etcd": EtcdStore(etcd)}
        uvloop.run(workloads.compare(run, stores, [workloads.PUT_SMALL, workloads.GET_SMALL]))
