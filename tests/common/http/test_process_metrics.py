"""Process metrics in the sandbox of the systemd units."""

from pathlib import Path

import pytest
from prometheus_client import ProcessCollector

from raftfs.common.http.monitoring.process_metrics import ProcessMetrics


def test_metrics_need_only_the_directory_of_the_process(tmp_path: Path) -> None:
    (tmp_path / "self").symlink_to("/proc/self")
    found = {one.name: one.samples[0].value for one in ProcessMetrics(proc=str(tmp_path), registry=None).collect()}
    expected = {one.name: one.samples[0].value for one in ProcessCollector(registry=None).collect()}
    assert found.keys() == expected.keys()
    assert found["process_start_time_seconds"] == pytest.approx(expected["process_start_time_seconds"], abs=5)
