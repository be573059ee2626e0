"""What the playbooks deploy, as local processes: three nodes, a frontend, an S3 gateway, a mount and Prometheus. All
have TLS and access control, and none has a timer that is shortened or extended for the test. The servers and the mount
run in the sandboxes of their systemd units."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import boto3
import yaml
from botocore.config import Config

from raftfs import Client, LocalCluster, limits
from raftfs.common import encryption
from raftfs.common.net import certificates
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.testing.ports import HOST
from raftfs.testing.processes import raftfs_environment
from tests.deploy.ansible_files import DEPLOY
from tests.interfaces.mount.conftest import skip_unless_mountable, wait_until_mounted
from tests.support.clusters import wait_until
from tests.support.ports import free_address
from tests.support.processes import background_process, wait_until_listening
from tests.support.prometheus import INTERVAL_S, Prometheus, run_prometheus
from tests.support.sandbox import give_to_service_user
from tests.support.sandboxed_cluster import SandboxedCluster, sandboxed_raftfs
from tests.system.ordinary_day.disks import mounted_disks, mounted_hard_disks

S3_KEY = "application"
BUCKET = "uploads"
_NODES = ("n1", "n2", "n3")


@dataclass(frozen=True)
class Site:
    folder: Path
    cluster: LocalCluster
    fs: Client
    s3: Any
    mount: Path
    prometheus: Prometheus

    def urls(self) -> dict[str, str]:
        """Return the URL of each server, by the name of its certificate."""
        return {name: self.cluster.url_of(name) for name in self.cluster.servers} | {"s3": self.s3.meta.endpoint_url}

    def run_as_service(self, unit: str, *arguments: str) -> None:
        """Run a ``raftfs`` command in the sandbox of a unit, and assert that it succeeds."""
        command = [*sandboxed_raftfs(unit, self.folder), *arguments]
        environment = raftfs_environment() | self.cluster.environment
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)
        assert done.returncode == 0, done.stdout + done.stderr

    def log_files(self) -> list[Path]:
        return [*map(self.cluster.log_path, self.cluster.servers), *sorted(self.folder.glob("*.log"))]


@contextmanager
def install(folder: Path, minutes: float, *, hard_disks: bool = False) -> Iterator[Site]:
    skip_unless_mountable()
    with ExitStack() as stack:
        disks = [folder / "disks" / node for node in _NODES]
        mounted = mounted_hard_disks if hard_disks else mounted_disks
        stack.enter_context(mounted(disks, minutes))
        give_to_service_user(folder)
        cluster = stack.enter_context(_make_cluster(folder, disks))
        fs = stack.enter_context(cluster.client())
        wait_until("the newest data format", lambda: fs.admin.cluster.status().format == FORMAT_VERSION)
        fs.buckets.create(BUCKET, expendable_history=True)

        s3_url = _start_gateway(stack, cluster, folder)
        s3 = stack.enter_context(closing(_connect_to_s3(cluster, fs, s3_url)))
        mount = folder / "mount"
        mount.mkdir()
        (folder / "state").mkdir()  # the mount may write only to directories of root
        process = _start(stack, cluster, folder, "mount", "--foreground", f"{_endpoints(cluster)}:/", str(mount))
        wait_until_mounted(mount, process)

        monitoring = run_prometheus(folder / "prometheus", cluster, partial(_shorten_wait, minutes), [s3_url])
        prometheus = stack.enter_context(monitoring)
        fs.admin.cluster.wait()
        yield Site(folder, cluster, fs, s3, mount, prometheus)


def _shorten_wait(minutes: float, wait_s: int) -> float:
    """The run stands for an hour. Every rule has the time to fire, but one slow scrape is not enough."""
    scaled_s = min(wait_s, 900) * minutes / 60
    return max(scaled_s, 2 * INTERVAL_S)


def _make_cluster(site_folder: Path, disks: list[Path]) -> LocalCluster:
    folder = site_folder / "cluster"
    for disk in disks:
        (disk / "raftfs").mkdir(mode=0o700)
        give_to_service_user(disk / "raftfs")
        (folder / disk.name).mkdir(parents=True)
        (folder / disk.name / "data").symlink_to(disk / "raftfs")  # the logs outlive the disks
    playbooks = {}
    for path in (DEPLOY / "roles/raftfs/defaults").rglob("*.yml"):
        playbooks |= yaml.safe_load(path.read_text())
    # LocalCluster would otherwise replace a node's default with a small reserve.
    reserve = min(shutil.disk_usage(disks[0]).total * limits.RESERVE_DISK_PERCENTS // 100, limits.RESERVE_BYTES_MAX)
    settings = {"reserve_bytes": reserve, "times": playbooks["raftfs_node_times"], **playbooks["raftfs_node_settings"]}
    settings["backup_recipients"] = [encryption.create_identity_file(site_folder / "backup.key")]
    return SandboxedCluster(len(disks), folder, visible=site_folder, tls=True, auth=True, workers=0, **settings)


def _endpoints(cluster: LocalCluster) -> str:
    return ",".join(cluster.node_urls.values())


def _start(stack: ExitStack, cluster: LocalCluster, folder: Path, *arguments: str) -> subprocess.Popen[bytes]:
    environment = raftfs_environment() | cluster.environment
    environment |= {"RAFTFS_ENDPOINTS": _endpoints(cluster), "XDG_STATE_HOME": str(folder / "state")}
    log = stack.enter_context((folder / f"{arguments[0]}.log").open("wb"))
    command = [*sandboxed_raftfs(arguments[0], folder), *arguments]
    process = background_process(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment)
    return stack.enter_context(process)


def _start_gateway(stack: ExitStack, cluster: LocalCluster, folder: Path) -> str:
    """Unlike the gateway of a LocalCluster, the playbooks' connects to the nodes, and has no local reads."""
    address = free_address()
    certificate = certificates.issue(cluster.ca.parent, "s3", hosts=[HOST])
    give_to_service_user(cluster.ca.parent)
    tls = [f"--tls-cert={certificate}", f"--tls-key={certificate.with_suffix('.key')}"]
    wait_until_listening(address, _start(stack, cluster, folder, "s3", "run", "--listen", address, *tls))
    return f"https://{address}"


def _connect_to_s3(cluster: LocalCluster, fs: Client, url: str) -> Any:
    return boto3.client(
        "s3",
        endpoint_url=url,
        region_name="us-east-1",
        aws_access_key_id=S3_KEY,
        aws_secret_access_key=fs.admin.tokens.create(S3_KEY, [f"writer:/{BUCKET}"], s3=True),
        verify=str(cluster.ca),
        config=Config(retries={"max_attempts": 0}, proxies={}),  # a retry would hide an error
    )
