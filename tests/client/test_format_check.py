"""Programs that depend on the cluster's data format reject an older one at startup."""

from pathlib import Path

import pytest

from raftfs import AsyncClient
from raftfs.client.format_check import require_served_format
from raftfs.compatibility.version_numbers import FORMAT_VERSION, SERVED_FORMAT_MIN
from raftfs.errors import UpgradeUnfinished
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.support.old_cluster import cluster_that_reports_format


async def test_current_format_is_accepted(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=1) as cluster, AsyncClient(cluster.urls[0]) as fs:
        assert await require_served_format(fs) == FORMAT_VERSION


@pytest.mark.parametrize(("reported", "active"), [(None, 1), (SERVED_FORMAT_MIN - 1, SERVED_FORMAT_MIN - 1)])
async def test_older_format_is_rejected_with_advice(reported: int | None, active: int) -> None:
    async with cluster_that_reports_format(reported) as url, AsyncClient(url) as fs:
        with pytest.raises(UpgradeUnfinished, match=f"{url} uses data format {active}, .* upgrade all its nodes first"):
            await require_served_format(fs)
