"""This release's client on a server of release 0.2.0, which cannot skip pruned files."""

import asyncio
import subprocess
from pathlib import Path

import pytest

from raftfs import AsyncClient, errors
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command
from tests.support.pruning import prune_old_versions
from tests.support.releases import extract_release

pytestmark = pytest.mark.deep


async def test_restore_and_ls_work_and_a_pruned_file_changes_nothing(tmp_path: Path) -> None:
    (tmp_path / "old").mkdir()
    old = extract_release(5, tmp_path / "old")
    cluster = LocalCluster(nodes=1, dir=tmp_path / "cluster")

    def ls(revision: int) -> subprocess.CompletedProcess[str]:
        command = [*raftfs_command(), "-e", cluster.url, "ls", "/d", "--revision", str(revision)]
        return subprocess.run(command, capture_output=True, text=True, timeout=120)

    try:
        for name in (*cluster.nodes, "frontend"):
            cluster.start(name, wait=False, program=old.program)
        cluster.wait_ready()
        async with AsyncClient(cluster.url) as fs:
            while (await fs.admin.cluster.status()).format != 5:  # noqa: ASYNC110
                await asyncio.sleep(0.1)
            for name in ("a", "b"):
                await fs.write(f"/d/{name}", b"old", parents=True)
            revision = await fs.revision()
            for name in ("a", "added"):
                await fs.write(f"/d/{name}", b"new")
            assert ls(revision).stdout.split() == ["a", "b"]
            done = await fs.snapshots.restore("/d", revision=revision)
            assert (done.restored, done.removed, done.failed) == (["/d/a"], ["/d/added"], {})
            assert await fs.read("/d/a") == b"old"

            await fs.write("/d/log", b"old")  # a new file, because the reads above hold their revisions for minutes
            revision = await fs.revision()
            for name in ("a", "log"):
                await fs.write(f"/d/{name}", b"newer")
            await prune_old_versions(fs, "/d/log")
            listed = ls(revision)
            assert listed.returncode == 3
            assert "skip_pruned" not in listed.stderr
            with pytest.raises(errors.Pruned, match="Nothing was changed"):
                await fs.snapshots.restore("/d", revision=revision)
            assert await fs.read("/d/a") == b"newer"
    finally:
        cluster.down()
