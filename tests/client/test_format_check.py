"""Programs that depend on the cluster's data format reject an older one at startup."""

import pytest

from raftfs import AsyncClient
from raftfs.client.format_check import require_served_format
from raftfs.compatibility.version_numbers import FORMAT_VERSION, SERVED_FORMAT_MIN, UNDECIDED
from raftfs.errors import UpgradeUnfinished
from tests.support.old_cluster import cluster_that_reports_format


@pytest.mark.parametrize("reported", [UNDECIDED, SERVED_FORMAT_MIN, FORMAT_VERSION + 1])
async def test_other_formats_are_accepted(reported: int) -> None:
    async with cluster_that_reports_format(reported) as url, AsyncClient(url) as fs:
        assert await require_served_format(fs) == reported


@pytest.mark.parametrize(("reported", "active"), [(None, 1), (SERVED_FORMAT_MIN - 1, SERVED_FORMAT_MIN - 1)])
async def test_older_format_is_rejected_with_advice(reported: int | None, active: int) -> None:
    async with cluster_that_reports_format(reported) as url, AsyncClient(url) as fs:
        with pytest.raises(UpgradeUnfinished, match=f"{url} uses data format {active}, .* upgrade all its nodes first"):
            await require_served_format(fs)
