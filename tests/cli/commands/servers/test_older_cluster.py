"""A gateway does not start in front of a cluster whose data format it cannot use."""

import asyncio
import subprocess

import pytest

from raftfs.compatibility.version_numbers import SERVED_FORMAT_MIN
from raftfs.testing.ports import free_ports
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.support.clusters import WAIT_S_MAX
from tests.support.old_cluster import cluster_that_reports_format


@pytest.mark.parametrize(("gateway", "workers"), [("s3", 2), ("webdav", 1)])
async def test_gateway_exits_and_says_what_to_upgrade(gateway: str, workers: int) -> None:
    (port,) = free_ports(1)
    async with cluster_that_reports_format(SERVED_FORMAT_MIN - 1) as url:
        command = [*raftfs_command(), gateway, "run", f"--listen=127.0.0.1:{port}", f"--workers={workers}"]
        environment = raftfs_environment() | {"RAFTFS_ENDPOINTS": url}
        done = await asyncio.to_thread(
            subprocess.run, command, env=environment, capture_output=True, text=True, timeout=WAIT_S_MAX
        )
    assert done.returncode > 0
    assert done.stderr.count("upgrade all its nodes first") == 1, done.stderr
