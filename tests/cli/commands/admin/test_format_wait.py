"""``cluster status`` and ``doctor`` explain a node that serves no requests until the data format is switched."""

import asyncio
import json
from pathlib import Path

import pytest

from raftfs.compatibility.version_numbers import SERVED_FORMAT_MIN
from raftfs_cli.main import run
from raftfs_cli.terminal import exit_codes
from tests.fault_injection.in_memory.cluster import InProcessCluster


@pytest.mark.parametrize("version", [1, SERVED_FORMAT_MIN - 1])
async def test_reports_say_why_the_node_waits(tmp_path: Path, capsys: pytest.CaptureFixture[str], version: int) -> None:
    reason = f"has data format {version}, and serves no requests"
    async with InProcessCluster(tmp_path, nodes=1, version=version) as cluster:
        options = ["--endpoint", cluster.urls[0], "--timeout", "30"]
        assert await asyncio.to_thread(run, [*options, "cluster", "status"]) == exit_codes.OK
        assert reason in capsys.readouterr().out
        assert await asyncio.to_thread(run, [*options, "doctor", "--json"]) == exit_codes.FAILURE
        findings = {one["about"]: one for one in json.loads(capsys.readouterr().out)["findings"]}
    assert findings["format"]["severity"] == "critical"
    assert reason in findings["format"]["what"]
    assert "unchecked" not in findings
