"""The set ``s3_clients`` with TLS on all connections of both systems, as a user whose policy allows one bucket.

raftfs has the defaults of the playbooks. A second cluster differs from it only in its local reads.
"""

from typing import Final

from bench import deployment, servers
from bench.deployment import MINIO, RaftfsCluster
from bench.network import Host
from bench.results import RAFTFS
from bench.run import Run
from bench.sets import s3_clients

_WITH_LOCAL_READS: Final = "raftfs with local reads"
_SECOND_PORT: Final = 7500
_POLICY: Final = "consoleAdmin"  # of the key that creates the user


def measure(run: Run) -> None:
    run.result.note = f"In the column `raftfs` and in the speedup, {deployment.SETTINGS}."
    hosts = [Host(f"127.0.0.{number}") for number in (1, 2, 3)]
    default = RaftfsCluster(hosts, run.subdirectory("raftfs"))
    local = RaftfsCluster(hosts, run.subdirectory("local-reads"), port=_SECOND_PORT, local_reads=True)
    with servers.minio(run.subdirectory("minio"), tls=True) as minio, default.running(_POLICY), local.running(_POLICY):
        endpoints = {RAFTFS: default.gateways[0], _WITH_LOCAL_READS: local.gateways[0], MINIO: minio}
        s3_clients.compare(run, endpoints, as_user=True)
