"""The processes under test: three nodes, a frontend, S3 and WebDAV gateways, two mounts and the command."""

from __future__ import annotations

import os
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

from raftfs import Client, LocalCluster
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.testing.ports import free_block
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.mount.conftest import MountProcess
from tests.support.clusters import FAST_HOUSEKEEPING, SMALL_RESERVE_BYTES, wait_until
from tests.support.processes import background_process

PATIENT_S = 120.0
"""The timeout of clients and gateways in a step without a fault. Reaching it is a difference."""
IMPATIENT_S = 1.5
"""Their timeout in a step with a fault, so that a short outage reaches their error handling."""
_S3_KEY = "checker"


@dataclass(frozen=True)
class Clients:
    """Clients and gateways that have the same timeout."""

    timeout_s: float
    fs: Client
    s3: Any
    webdav_url: str


@dataclass(frozen=True)
class Deployment:
    cluster: LocalCluster
    patient: Clients
    impatient: Clients
    http: urllib3.PoolManager
    mounts: list[Path]
    command_server: subprocess.Popen[str]
    scratch: Path


@contextmanager
def deploy() -> Iterator[Deployment]:
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="interfaces-")))
        stack.enter_context(_state_home(folder / "state"))
        command_server = stack.enter_context(start_command_server())
        cluster = LocalCluster(3, folder / "cluster", reserve_bytes=SMALL_RESERVE_BYTES, **FAST_HOUSEKEEPING)
        stack.enter_context(cluster)
        fs = stack.enter_context(cluster.client(deadline_s=PATIENT_S))
        wait_until("the newest data format", lambda: fs.cluster_status().format == FORMAT_VERSION)
        fs.cluster_configure({"history_versions": 10_000})  # the model expects that no version expires
        secret = fs.token_create(_S3_KEY, ["admin:/"], s3=True)
        port = free_block()
        patient = _start_clients(stack, cluster, secret, port, PATIENT_S)
        impatient = _start_clients(stack, cluster, secret, port + 2, IMPATIENT_S)
        mounts = []
        for name in ("mount1", "mount2"):
            mount = MountProcess(folder / name, cluster.url)
            stack.callback(mount.stop)
            mounts.append(mount.directory)
        http = stack.enter_context(urllib3.PoolManager(retries=False, timeout=2 * PATIENT_S, maxsize=4))
        for clients in (patient, impatient):
            wait_ready(http, f"{clients.s3.meta.endpoint_url}/readyz")
            wait_ready(http, f"{clients.webdav_url}/?readyz")
        yield Deployment(cluster, patient, impatient, http, mounts, command_server, folder)


@contextmanager
def _state_home(folder: Path) -> Iterator[None]:
    """Keep upload records and unsaved files apart from those of the user."""
    before = os.environ.get("XDG_STATE_HOME")
    os.environ["XDG_STATE_HOME"] = str(folder)
    try:
        yield
    finally:
        del os.environ["XDG_STATE_HOME"]
        if before is not None:
            os.environ["XDG_STATE_HOME"] = before


def start_command_server() -> Any:
    command = [sys.executable, "-P", str(Path(__file__).with_name("command_server.py"))]
    pipe = subprocess.PIPE
    return background_process(command, stdin=pipe, stdout=pipe, text=True, env=raftfs_environment())


def _start_clients(stack: ExitStack, cluster: LocalCluster, secret: str, port: int, timeout_s: float) -> Clients:
    addresses = {"s3": f"127.0.0.1:{port}", "webdav": f"127.0.0.1:{port + 1}"}
    for gateway, address in addresses.items():
        log = stack.enter_context((cluster.dir / f"{gateway}-{port}.log").open("wb"))
        options = ["--listen", address, "--endpoint", cluster.url, "--timeout", str(timeout_s), "--exit-with-stdin"]
        command = [*raftfs_command(), gateway, "run", *options]
        stack.enter_context(background_process(command, stdin=subprocess.PIPE, stderr=log, env=raftfs_environment()))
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
    fs = stack.enter_context(cluster.client(deadline_s=timeout_s))
    return Clients(timeout_s, fs, s3, f"http://{addresses['webdav']}")


def wait_ready(http: urllib3.PoolManager, url: str) -> None:
    def is_ready() -> bool:
        try:
            return http.request("GET", url).status == 200
        except urllib3.exceptions.HTTPError:
            return False

    wait_until(url, is_ready)
