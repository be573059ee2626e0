"""A store is restored from an older disk image and reuses revision numbers. Its clients detect the rollback."""

import random
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.errors import Diverged
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment
from raftfs_cli.terminal import exit_codes
from tests.support.host_resources import chunk_files


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """One node with the file /d/kept, and a copy of its data directory at that point."""
    with LocalCluster(nodes=1, dir=tmp_path / "cluster") as cluster:
        with cluster.client() as fs:
            fs.write("/d/kept", b"", parents=True)
        cluster.stop("n1")
        shutil.copytree(cluster.data_dir("n1"), tmp_path / "copy")
        cluster.start("n1")
        yield cluster


def roll_back(cluster: LocalCluster) -> None:
    """Restore the copy, then write more revisions than were lost."""
    cluster.kill("n1")
    shutil.rmtree(cluster.data_dir("n1"))
    shutil.copytree(cluster.dir.parent / "copy", cluster.data_dir("n1"))
    cluster.start("n1")
    with cluster.client() as fs:
        for name in "abc":
            fs.write(f"/d/{name}", b"")


def test_bookmarks_and_open_watches_detect_a_rollback(cluster: LocalCluster) -> None:
    with cluster.client() as fs:
        kept = fs.history.bookmark()
        fs.write("/d/lost", b"")
        lost, events = fs.history.bookmark(kept), fs.watch("/d", since=kept)
        assert next(events).bookmark == lost
        roll_back(cluster)
        assert fs.history.bookmark(kept).revision > lost.revision
        for operation in (
            lambda: fs.history.bookmark(lost),
            lambda: next(events),
            lambda: next(fs.watch("/d", since=lost)),
        ):
            with pytest.raises(Diverged, match="recovered or restored"):
                operation()
        assert next(fs.watch("/d", since=kept)).changes[0].path == "/d/a"


@pytest.mark.deep
def test_watch_exec_stops_after_a_rollback_until_it_gets_a_new_position(cluster: LocalCluster, tmp_path: Path) -> None:
    def watch(*more: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*raftfs_command(), "watch", "/d", "--exec", 'echo "$RAFTFS_PATH"', "--count", "1", *more],
            env=raftfs_environment() | cluster.environment | {"XDG_STATE_HOME": str(tmp_path / "state")},
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )

    with cluster.client() as fs:
        since = str(fs.write("/d/lost", b"").revision - 1)
    assert watch("--since", since).stdout == "/d/lost\n"
    roll_back(cluster)
    stopped = watch()
    assert (stopped.returncode, stopped.stdout) == (exit_codes.CONFLICT, "")
    assert "once with --since REVISION" in stopped.stderr
    assert watch("--since", since).stdout + watch().stdout == "/d/a\n/d/b\n"


@pytest.mark.deep
def test_putting_a_large_file_again_repairs_its_lost_chunks(cluster: LocalCluster, tmp_path: Path) -> None:
    """The store still lists the lost chunks' digests, so the chunks look unchanged to the client."""
    (tmp_path / "large").write_bytes(data := random.randbytes(limits.CLIENT_COMPARED_BYTES_MIN))
    with cluster.client() as fs:
        fs.put(tmp_path / "large", "/large")
        cluster.stop("n1")
        next(iter(chunk_files(cluster.data_dir("n1")).values())).unlink()
        cluster.start("n1")
        fs.put(tmp_path / "large", "/large")
        assert fs.read("/large", timeout=30) == data
