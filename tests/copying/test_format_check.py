"""Backups and replicators reject a cluster in an older data format before they read or write anything."""

from contextlib import closing
from pathlib import Path

import pytest

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.copying import backup
from raftfs.copying.replication import follow, promote
from tests.copying.replication.clusters import ClusterFactory
from tests.support.old_cluster import cluster_that_reports_format


async def test_older_cluster_is_rejected_at_the_start(tmp_path: Path) -> None:
    async with ClusterFactory(tmp_path) as clusters, cluster_that_reports_format(9) as url, AsyncClient(url) as old:
        new = await clusters.new("new")
        await backup.create(new, tmp_path / "backup")
        with closing(backup.open_source(tmp_path / "backup")) as source:
            for operation in (
                lambda: backup.create(old, tmp_path / "other"),
                lambda: backup.create_tar_file(old, tmp_path / "other"),
                lambda: backup.restore(old, source),
                lambda: backup.restore_paths(old, source, ["/"]),
                lambda: follow(old, new),
                lambda: follow(new, old, once=True),
                lambda: promote(old),
            ):
                with pytest.raises(errors.UpgradeUnfinished, match="uses data format 9"):
                    await operation()
    assert not (tmp_path / "other").exists()
