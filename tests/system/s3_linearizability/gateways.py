"""Two S3 gateways for a cluster with access control, as processes that a test can kill or replace."""

import signal
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from typing import Any

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.testing import LocalCluster
from raftfs.testing.ports import free_ports
from raftfs.testing.processes import ParentExitPipe, spawn, stop_processes
from tests.support.clusters import WAIT_S_MAX, wait_until
from tests.support.http_requests import send
from tests.support.iam_policies import allow, policy
from tests.system.s3_linearizability.episode import PLAIN_BUCKET, VERSIONED_BUCKET, create_buckets
from tests.system.s3_linearizability.requests import connect

_USER_SECRET = "the-secret-of-a-user"
_POLICY = policy(
    allow("*", f"{PLAIN_BUCKET}/episodes/* {VERSIONED_BUCKET}/episodes/*"),
    allow("ListBucket ListBucketVersions", f"{PLAIN_BUCKET} {VERSIONED_BUCKET}"),
)


class Gateway:
    """``connections`` has a boto3 client for each key of ``secrets``. Each write that they send sets ``write_sent``."""

    def __init__(self, cluster: LocalCluster, name: str, port: int, secrets: dict[str, str], **variables: str) -> None:
        self._url = f"http://127.0.0.1:{port}"
        self._arguments = ["s3", "run", "--listen", f"127.0.0.1:{port}"]
        self._variables = cluster.environment | variables
        self._log = cluster.dir / f"{name}.log"
        self._exit_pipe = ParentExitPipe()
        self.write_sent = threading.Event()
        self.connections = {f"{key}@{name}": connect(self._url, key, secret) for key, secret in secrets.items()}
        for s3 in self.connections.values():
            s3.meta.events.register("before-send.s3", self._on_request)

    def _on_request(self, request: Any, **_: object) -> None:
        if request.method not in ("GET", "HEAD"):
            self.write_sent.set()

    def start(self, program: Sequence[str] | None = None) -> None:
        self._process = spawn(
            self._arguments, log=self._log, exit_pipe=self._exit_pipe, program=program, variables=self._variables
        )

    def is_ready(self) -> bool:
        assert self._process.alive, self._log.read_text()
        try:
            return send(self._url, "GET", "/readyz").status == 200
        except OSError:
            return False

    def kill(self) -> None:
        processes = [self._process, *self._process.children()]
        for process in processes:
            process.send(signal.SIGKILL)
        assert all(process.wait_gone(WAIT_S_MAX) for process in processes)

    def stop(self) -> None:
        stop_processes([self._process], WAIT_S_MAX)

    def close(self) -> None:
        for s3 in self.connections.values():
            s3.close()
        self.stop()
        self._exit_pipe.close()


@contextmanager
def run_gateways(cluster: LocalCluster) -> Iterator[list[Gateway]]:
    """Run the gateways for an administrator's key and one with a policy."""
    with cluster.client() as fs:
        wait_until("the newest data format", lambda: fs.admin.cluster.status().format == FORMAT_VERSION)
        secrets = {"admin": fs.admin.tokens.create("admin", ["admin:/"], s3=True), "user": _USER_SECRET}
        fs.admin.policies.set("episodes", _POLICY)
        fs.admin.users.set("user", secret=_USER_SECRET, policies=["episodes"])
    with run_gateways_for_keys(cluster, secrets) as gateways:
        yield gateways


@contextmanager
def run_gateways_for_keys(
    cluster: LocalCluster, secrets: dict[str, str], program: Sequence[str] | None = None
) -> Iterator[list[Gateway]]:
    """Run the gateways, and create the buckets with the key "admin". The first gateway reads from a node's files."""
    local_port, remote_port = free_ports(2)
    local = Gateway(cluster, "local", local_port, secrets, RAFTFS_NODE_DATA_DIR=str(cluster.data_dir("n1")))
    remote = Gateway(cluster, "remote", remote_port, secrets)
    with ExitStack() as stack:
        for gateway in (local, remote):
            gateway.start(program)
            stack.enter_context(closing(gateway))
        wait_until("the gateways", lambda: local.is_ready() and remote.is_ready())
        create_buckets(local.connections["admin@local"])
        yield [local, remote]


def connections_of(gateways: Sequence[Gateway]) -> dict[str, Any]:
    return {name: s3 for gateway in gateways for name, s3 in gateway.connections.items()}
