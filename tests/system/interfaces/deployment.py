"""The processes under test: three nodes, a frontend, S3 and WebDAV gateways, two mounts and the command.

The frontend and the gateways have two workers each. The S3 gateways read the files of a node, and the mounts share a
disk cache. Environment variables select the first two, because the checker also runs release 0.2.0, which ignores them.
"""

import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import boto3
import urllib3
from botocore.config import Config

from raftfs import Client, LocalCluster, limits
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.testing.ports import free_block
from raftfs.testing.processes import Process, raftfs_command, raftfs_environment
from tests.interfaces.mount.conftest import MountProcess
from tests.interfaces.mount.model_checking.shared_cache import SharedCache, shared_cache
from tests.support.clusters import FAST_HOUSEKEEPING, SMALL_RESERVE_BYTES, wait_until
from tests.support.processes import background_process
from tests.system.interfaces.flat_client import with_namespaces
from tests.system.interfaces.nearly_full_disk import nearly_full_disk

PATIENT_S = 120.0
"""The timeout of clients and gateways in a step without a fault. Reaching it is a difference."""
IMPATIENT_S = 1.5
"""Their timeout in a step with a fault, so that a short outage reaches their error handling."""
WORKERS = 2
IS_OLDER_RELEASE = FORMAT_VERSION < 6
_S3_KEY = "checker"
_LOCAL_READS_SAMPLE = re.compile(rb'^raftfs_local_reads_total\{.*result="local".*\} [1-9]', re.MULTILINE)


@dataclass(frozen=True)
class Clients:
    """Clients and gateways that have the same timeout."""

    timeout_s: float
    fs: Client
    s3: Any
    webdav_url: str
    gateway_pids: tuple[int, ...] = ()


@dataclass(frozen=True)
class Deployment:
    cluster: LocalCluster
    patient: Clients
    impatient: Clients
    http: urllib3.PoolManager
    mounts: list[Path]
    command_server: subprocess.Popen[str]
    scratch: Path
    cache: SharedCache | None = None
    is_nearly_full: bool = False

    def has_local_reads(self) -> bool:
        """Return True if a node has counted a local read since it started."""
        metrics = (self.http.request("GET", f"{url}/metrics").data for url in self.cluster.node_urls.values())
        return any(map(_LOCAL_READS_SAMPLE.search, metrics))

    def supervisors(self) -> list[Process]:
        """Return the servers with workers through which a step with a fault goes."""
        (frontend,) = set(self.cluster.servers) - set(self.cluster.nodes)
        found = [self.cluster.process(frontend), *map(Process.find, self.impatient.gateway_pids)]
        assert all(found), "a frontend or gateway has exited"
        return [process for process in found if process is not None]


@contextmanager
def deploy(*, nearly_full: bool = False) -> Iterator[Deployment]:
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="interfaces-")))
        # Upload records and unsaved files are kept apart from those of the user.
        stack.enter_context(_variable("XDG_STATE_HOME", str(folder / "state")))
        stack.enter_context(_variable("RAFTFS_WORKERS", str(WORKERS)))
        command_server = stack.enter_context(start_command_server())
        settings = dict(FAST_HOUSEKEEPING)
        if nearly_full:
            stack.enter_context(nearly_full_disk(folder / "disk"))
            settings["chunk_grace_s"] = limits.HISTORY_READ_S  # the least that never shortens the read window
        cluster = LocalCluster(3, folder / "disk" / "cluster", reserve_bytes=SMALL_RESERVE_BYTES, **settings)
        stack.enter_context(cluster)
        fs = stack.enter_context(with_namespaces(cluster.client(deadline_s=PATIENT_S)))
        wait_until("the newest data format", lambda: fs.admin.cluster.status().format == FORMAT_VERSION)
        fs.admin.cluster.set_settings({"history_versions": 10_000})  # the model expects that no version expires
        secret = fs.admin.tokens.create(_S3_KEY, ["admin:/"], s3=True)
        port = free_block()
        patient = _start_clients(stack, cluster, secret, port, PATIENT_S, beside=cluster.nodes[0])
        impatient = _start_clients(stack, cluster, secret, port + 2, IMPATIENT_S, beside=cluster.nodes[1])
        cache = stack.enter_context(shared_cache(folder / "cache"))
        mount_options = () if IS_OLDER_RELEASE else ("-o", cache.option)
        mounts = []
        for name in ("mount1", "mount2"):
            mount = MountProcess(folder / name, cluster.url, *mount_options)
            stack.callback(mount.stop)
            mounts.append(mount.directory)
        http = stack.enter_context(urllib3.PoolManager(retries=False, timeout=2 * PATIENT_S, maxsize=4))
        for clients in (patient, impatient):
            wait_ready(http, f"{clients.s3.meta.endpoint_url}/readyz")
            wait_ready(http, f"{clients.webdav_url}/?readyz")
        yield Deployment(cluster, patient, impatient, http, mounts, command_server, folder, cache, nearly_full)


@contextmanager
def _variable(name: str, value: str) -> Iterator[None]:
    before = os.environ.get(name)
    os.environ[name] = value
    try:
        yield
    finally:
        del os.environ[name]
        if before is not None:
            os.environ[name] = before


def start_command_server() -> Any:
    command = [sys.executable, "-P", str(Path(__file__).with_name("command_server.py"))]
    pipe = subprocess.PIPE
    return background_process(command, stdin=pipe, stdout=pipe, text=True, env=raftfs_environment())


def _start_clients(
    stack: ExitStack, cluster: LocalCluster, secret: str, port: int, timeout_s: float, *, beside: str
) -> Clients:
    environment = raftfs_environment() | {"RAFTFS_NODE_DATA_DIR": str(cluster.data_dir(beside))}
    environment["RAFTFS_LOCAL_READ_CONCURRENCY"] = "1"
    pids = []
    addresses = {"s3": f"127.0.0.1:{port}", "webdav": f"127.0.0.1:{port + 1}"}
    for gateway, address in addresses.items():
        log = stack.enter_context((cluster.dir / f"{gateway}-{port}.log").open("wb"))
        options = ["--listen", address, "--endpoint", cluster.url, "--timeout", str(timeout_s), "--exit-with-stdin"]
        command = [*raftfs_command(), gateway, "run", *options]
        process = stack.enter_context(background_process(command, stdin=subprocess.PIPE, stderr=log, env=environment))
        pids.append(process.pid)
    s3 = boto3.client(
        "s3",
        endpoint_url=f"http://{addresses['s3']}",
        region_name="us-east-1",
        aws_access_key_id=_S3_KEY,
        aws_secret_access_key=secret,
        # A retry would be a second operation, because S3 has no idempotency keys.
        config=Config(signature_version="s3v4", retries={"max_attempts": 0}, read_timeout=2 * PATIENT_S, proxies={}),
    )
    stack.enter_context(closing(s3))
    fs = stack.enter_context(with_namespaces(cluster.client(deadline_s=timeout_s)))
    return Clients(timeout_s, fs, s3, f"http://{addresses['webdav']}", tuple(pids))


def wait_ready(http: urllib3.PoolManager, url: str) -> None:
    def is_ready() -> bool:
        try:
            return http.request("GET", url).status == 200
        except urllib3.exceptions.HTTPError:
            return False

    wait_until(url, is_ready)
