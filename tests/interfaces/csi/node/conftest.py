"""One machine with the plugin and the mounter, and a single-node cluster with TLS and access control."""

import os
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftfs import LocalCluster
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from tests.interfaces.csi.node.machine import Machine
from tests.interfaces.mount.conftest import skip_unless_mountable
from tests.support.clusters import wait_until


@pytest.fixture(scope="module")
def machine() -> Iterator[Machine]:
    skip_unless_mountable()
    with ExitStack() as stack:
        directory = Path(tempfile.mkdtemp(prefix="raftfs csi-"))  # a short path, for the socket
        stack.callback(directory.rmdir)
        if subprocess.run(["mount", "-t", "tmpfs", "--make-shared", "none", directory], check=False).returncode:
            assert not (os.environ.get("RAFTFS_TEST_ALL") and os.geteuid() == 0)
            pytest.skip("bind mounts require root")
        stack.callback(subprocess.run, ["umount", "--lazy", directory], check=True)
        cluster = stack.enter_context(LocalCluster(nodes=1, tls=True, auth=True))
        machine = Machine(directory, cluster)
        stack.callback(lambda: [machine.stop(program, signal.SIGTERM) for program in list(machine.processes)])
        machine.start("node", "mounter")
        with cluster.client() as fs:
            wait_until("the current format", lambda: fs.admin.cluster.status().format == FORMAT_VERSION)
        yield machine
