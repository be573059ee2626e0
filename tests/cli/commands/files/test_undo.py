"""``raftfs undo`` on a terminal, where it asks first."""

import os
import subprocess

import pytest

from raftfs.client import Client
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment


@pytest.mark.deep
def test_undo_does_no_more_than_the_user_has_confirmed() -> None:
    keyboard, device = os.openpty()
    with (
        open(keyboard, "w") as keys,
        open(device) as stdin,
        LocalCluster(nodes=1, auth=True) as cluster,
        cluster.client() as admin,
    ):
        with Client(cluster.url, token=admin.admin.tokens.create("thief", ["writer:/"])) as thief:
            thief.write("/new/bad", b"x", parents=True)
        admin.write("/new/good", b"x")
        assert cluster.token is not None
        access = {"RAFTFS_ENDPOINTS": cluster.url, "RAFTFS_TOKEN": cluster.token.read_text().strip()}
        command = [*raftfs_command(), "undo", "thief", "--since", "0"]
        with subprocess.Popen(
            command, env=raftfs_environment() | access, stdin=stdin, stderr=subprocess.PIPE, text=True
        ) as undo:
            assert undo.stderr is not None
            first_line = undo.stderr.readline()
            admin.remove("/new/good")  # the undo could now remove its directory
            print("y", file=keys, flush=True)
            rest = undo.stderr.read()
        assert first_line == "would remove /new/bad\n"
        assert "its preview did not show that /new would be removed" in rest
        assert undo.returncode != 0
        assert admin.exists("/new/bad")
