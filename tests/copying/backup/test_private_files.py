"""Files that raftfs creates are accessible only to their owner, even in world-readable directories."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftfs import AsyncClient, LocalCluster
from raftfs.client.local.files import open_download_target
from raftfs.copying.backup import create, create_tar_file
from raftfs.server.state import StateMachine


@pytest.fixture(autouse=True)
def usual_umask() -> Iterator[None]:
    before = os.umask(0o022)
    yield
    os.umask(before)


def readable_by_others(top: Path) -> list[str]:
    """Return the files below ``top`` that other users can reach and read."""
    found = [str(one.relative_to(top)) for one in top.iterdir() if one.is_file() and one.stat().st_mode & 0o044]
    below = [one for one in top.iterdir() if one.is_dir() and one.stat().st_mode & 0o011]
    return found + [f"{one.name}/{name}" for one in below for name in readable_by_others(one)]


@pytest.mark.cluster
async def test_cluster_data_and_backups_are_readable_only_by_their_owner(tmp_path: Path) -> None:
    for name in ("cluster", "cluster/n1", "cluster/n1/data", "backups"):
        (tmp_path / name).mkdir()
    with LocalCluster(dir=tmp_path / "cluster", nodes=1) as cluster:
        async with AsyncClient(cluster.url) as fs:
            await fs.write("/salaries", b"1", parents=True)
            await create(fs, tmp_path / "backups")
            await create_tar_file(fs, tmp_path / "all.tar")
    public = {
        "cluster/cluster.json",
        "cluster/lock",
        "cluster/n1/pid",
        "cluster/n1/raftfs.toml",
    }  # contain no user data
    assert set(readable_by_others(tmp_path)) - public == set()


def test_state_database_is_created_private_and_loses_world_read_access_on_open(tmp_path: Path) -> None:
    path = tmp_path / "state.db"
    StateMachine(path, version=1).close()
    assert path.stat().st_mode & 0o777 == 0o600
    path.chmod(0o644)
    StateMachine(path).close()
    assert path.stat().st_mode & 0o777 == 0o640


def test_download_is_private_until_complete_and_then_follows_the_umask(tmp_path: Path) -> None:
    target = tmp_path / "report"
    download = open_download_target(target)
    assert download.temporary is not None
    assert download.temporary.stat().st_mode & 0o777 == 0o600
    download.file.close()
    download.finish()
    assert target.stat().st_mode & 0o777 == 0o644
