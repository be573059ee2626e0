"""The processes that age: three nodes with TLS and access control, a frontend, S3 and WebDAV gateways, two mounts, and
a standby with its replicator."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import boto3
import urllib3
from botocore.config import Config

from raftfs import Client, LocalCluster
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.testing.ports import free_block
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.interfaces.mount.conftest import MountProcess
from tests.support.clusters import wait_until
from tests.support.processes import background_process
from tests.system.interfaces.deployment import PATIENT_S, Clients, Deployment, start_command_server, wait_ready

COLLECT_PERIOD_S = 3.0
"""Short enough to measure the CPU time of a whole period. Periodic work also runs whenever the clock advances."""

_NODE_OPTIONS: dict[str, Any] = {
    "collect_period_s": COLLECT_PERIOD_S,
    "journal_segment_bytes": 256 * 1024,  # so that the log reaches its full size within days
    "scrub_period_days": 7,
    # An advance of the clock may cause an election. It also looks like overload, which makes these five times as long.
    "times": {"heartbeat_ms": 50, "election_timeout_ms_min": 150, "election_timeout_ms_max": 250},
}


@dataclass(frozen=True)
class Installation:
    deployment: Deployment
    """What the cross-interface checker uses."""
    standby: LocalCluster
    standby_fs: Client
    client_pids: dict[str, int]
    """The processes that belong to neither ``LocalCluster``."""
    folder: Path

    @property
    def cluster(self) -> LocalCluster:
        return self.deployment.cluster

    @property
    def fs(self) -> Client:
        return self.deployment.patient.fs

    @property
    def backup_dir(self) -> Path:
        return self.folder / "backups"

    def data_dirs(self) -> dict[str, Path]:
        found = {node: self.cluster.data_dir(node) for node in self.cluster.nodes}
        return {**found, "standby": self.standby.data_dir("n1")}

    def pids(self) -> dict[str, int | None]:
        found = {name: self.cluster.pid(name) for name in self.cluster.servers}
        return {**found, "standby": self.standby.pid("n1"), **self.client_pids}

    def log_files(self) -> list[Path]:
        servers = [cluster.log_path(name) for cluster in (self.cluster, self.standby) for name in cluster.servers]
        return [*servers, *sorted(self.folder.glob("*.log"))]


class _AuthorizingPool(urllib3.PoolManager):
    """Adds a token to all requests except those for S3, which are presigned or anonymous."""

    def __init__(self, cluster: LocalCluster) -> None:
        super().__init__(retries=False, timeout=2 * PATIENT_S, maxsize=4, ca_certs=str(cluster.ca))
        self._s3_url = cluster.url_of("s3")
        self._token = cluster.token.read_text().strip()

    def urlopen(self, method: str, url: str, redirect: bool = True, **options: Any) -> urllib3.BaseHTTPResponse:
        if not url.startswith(self._s3_url):
            options["headers"] = {"Authorization": f"Bearer {self._token}", **(options.get("headers") or {})}
        return super().urlopen(method, url, redirect, **options)


@contextmanager
def install(folder: Path) -> Iterator[Installation]:
    os.environ["XDG_STATE_HOME"] = str(folder / "state")
    with ExitStack() as stack:
        cluster = LocalCluster(3, folder / "cluster", tls=True, auth=True, s3=True, **_NODE_OPTIONS)
        stack.enter_context(cluster)
        standby = LocalCluster(1, folder / "standby", tls=True, auth=True, **_NODE_OPTIONS)
        stack.enter_context(standby)
        fs = _connect(stack, cluster)
        standby_fs = _connect(stack, standby)
        os.environ.update(cluster.environment)  # for the command, the mounts, WebDAV and the replicator

        webdav_address = f"127.0.0.1:{free_block()}"
        target = ["--to", standby.url, "--to-ca", str(standby.ca), "--to-token", f"@{standby.token}"]
        pids = {
            "webdav": _start(stack, folder / "webdav.log", "webdav", "run", "--listen", webdav_address),
            "replicator": _start(stack, folder / "replicator.log", "replicate", "run", *target),
        }
        mounts = []
        for name in ("mount1", "mount2"):
            logged = ["sh", "-c", 'exec "$@" 2> "$0"', str(folder / f"{name}.log")]
            mount = MountProcess(folder / name, cluster.url, inside=logged)
            stack.callback(mount.stop)
            mounts.append(mount.directory)
            pids[name] = mount.process.pid

        http = stack.enter_context(_AuthorizingPool(cluster))
        clients = Clients(PATIENT_S, fs, stack.enter_context(closing(_s3_client(cluster))), f"http://{webdav_address}")
        wait_ready(http, f"{clients.webdav_url}/?readyz")
        command_server = stack.enter_context(start_command_server())
        scratch = folder / "scratch"
        scratch.mkdir()
        deployment = Deployment(cluster, clients, clients, http, mounts, command_server, scratch)
        yield Installation(deployment, standby, standby_fs, pids, folder)


def _connect(stack: ExitStack, cluster: LocalCluster) -> Client:
    fs = stack.enter_context(cluster.client(deadline_s=PATIENT_S))
    wait_until("the newest data format", lambda: fs.admin.cluster.status().format == FORMAT_VERSION)
    return fs


def _start(stack: ExitStack, log_file: Path, *arguments: str) -> int:
    log = stack.enter_context(log_file.open("wb"))
    command = [*raftfs_command(), *arguments]
    process = background_process(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=raftfs_environment())
    return stack.enter_context(process).pid


def _s3_client(cluster: LocalCluster) -> Any:
    environment = cluster.s3_environment
    return boto3.client(
        "s3",
        endpoint_url=environment["AWS_ENDPOINT_URL"],
        region_name=environment["AWS_REGION"],
        aws_access_key_id=environment["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=environment["AWS_SECRET_ACCESS_KEY"],
        verify=environment["AWS_CA_BUNDLE"],
        config=Config(signature_version="s3v4", retries={"max_attempts": 0}, read_timeout=2 * PATIENT_S, proxies={}),
    )
