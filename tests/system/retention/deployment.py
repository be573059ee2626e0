"""The processes under test: a node with all interfaces, and a second cluster for copies."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import boto3

from raftfs import Client, LocalCluster
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.testing.ports import free_ports
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.interfaces.mount.conftest import MountProcess, skip_unless_mountable
from tests.support.clusters import run_cluster, wait_until
from tests.support.host_resources import MIB
from tests.support.processes import background_process, wait_until_listening
from tests.support.small_disks import small_disk

BUCKET = "data"
READ_WINDOW_S = 6
RESERVE_BYTES = 4 * MIB
_DISK_BYTES = 600 * MIB


@dataclass(frozen=True)
class Site:
    cluster: LocalCluster
    fs: Client
    s3: Any
    webdav_url: str
    mount: Path
    other: LocalCluster
    other_fs: Client
    scratch: Path


@contextmanager
def run_site(scratch: Path, *, has_small_disk: bool = False, is_broken: bool = False) -> Iterator[Site]:
    skip_unless_mountable()
    with ExitStack() as stack:
        if has_small_disk:
            data = scratch / "cluster" / "n1" / "data"
            data.mkdir(parents=True)
            stack.enter_context(small_disk(data, _DISK_BYTES))
        # A shorter grace period would also shorten the read window of expendable history.
        options = {"reserve_bytes": RESERVE_BYTES, "chunk_grace_s": READ_WINDOW_S, "collect_period_s": 0.3}
        cluster = stack.enter_context(run_cluster(scratch / "cluster", nodes=1, s3=True, **options))
        cluster.stop("n1")
        node = Path(__file__).with_name("node.py")
        condition = "broken" if is_broken else "intact"
        cluster.start("n1", program=[sys.executable, "-P", str(node), str(READ_WINDOW_S), condition])
        fs = stack.enter_context(cluster.client())
        wait_until("the newest data format", lambda: fs.admin.cluster.status().format == FORMAT_VERSION)

        address = f"127.0.0.1:{free_ports(1)[0]}"
        command = [*raftfs_command(), "webdav", "run", "--listen", address, "-e", cluster.url, "--exit-with-stdin"]
        webdav = stack.enter_context(background_process(command, stdin=subprocess.PIPE, env=raftfs_environment()))
        wait_until_listening(address, webdav)
        mount = MountProcess(scratch / "mount", cluster.url)
        stack.callback(mount.stop)
        keys = cluster.s3_environment
        s3 = boto3.client(
            "s3",
            endpoint_url=keys["AWS_ENDPOINT_URL"],
            aws_access_key_id=keys["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=keys["AWS_SECRET_ACCESS_KEY"],
            region_name=keys["AWS_REGION"],
        )
        stack.enter_context(closing(s3))
        s3.create_bucket(Bucket=BUCKET)
        other = stack.enter_context(run_cluster(scratch / "other", nodes=1, reserve_bytes=RESERVE_BYTES))
        other_fs = stack.enter_context(other.client())
        yield Site(cluster, fs, s3, f"http://{address}", mount.directory, other, other_fs, scratch)
