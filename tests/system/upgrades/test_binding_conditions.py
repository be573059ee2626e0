"""Release 0.2.0 cannot enforce or copy a binding with several conditions, and must never turn it into a wider one."""

import subprocess
from pathlib import Path

import pytest

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command
from tests.support.clusters import wait_until
from tests.support.releases import extract_release

pytestmark = pytest.mark.deep


@pytest.mark.parametrize("old_part", ["replicator", "standby"])
def test_standby_loses_a_binding_that_cannot_be_copied(tmp_path: Path, old_part: str) -> None:
    old = extract_release(5, tmp_path / "old")
    replicator = [*old.program, "follow"] if old_part == "replicator" else [*raftfs_command(), "replicate", "run"]
    standby = LocalCluster(nodes=1, dir=tmp_path / "standby")
    try:
        for name in (*standby.nodes, "frontend"):
            standby.start(name, wait=False, program=old.program if old_part == "standby" else raftfs_command())
        standby.wait_ready()
        with LocalCluster(nodes=1) as source, source.client() as first, standby.client() as second:
            wait_until("the source's format", lambda: first.admin.cluster.status().format == FORMAT_VERSION)
            wait_until("the standby's format", lambda: (second.admin.cluster.status().format or 0) >= 5)

            def replicate() -> list[str]:
                words = ["--from", source.url, "--to", standby.url, "--with", "bindings", "--once"]
                subprocess.run([*replicator, *words], timeout=120, check=False)
                return [binding.name for binding in second.admin.bindings.list()]

            first.admin.bindings.create("staff", "company", "groups", "staff", ["writer:/team"])
            first.admin.bindings.create("release", "github", "repository_id", "1", ["writer:/releases"])
            assert replicate() == ["release", "staff"]
            first.admin.bindings.create(
                "release", "github", "repository_id", "1", ["writer:/releases"], conditions=["ref^=v"]
            )
            assert replicate() == ["staff"]
    finally:
        standby.down()
