"""Members of this release and of release 0.2.0 provide state snapshots to each other."""

from collections.abc import Sequence
from pathlib import Path

import pytest

from raftfs.testing import LocalCluster
from tests.support.clusters import NO_ELECTIONS
from tests.support.releases import extract_release

SHORT_LOG = {"journal_segment_bytes": 65536, "journal_segments_kept": 2}
FILES = 160  # more than one piece


def restart_behind_the_log(cluster: LocalCluster, node: str, program: Sequence[str] | None) -> str:
    """Make a member catch up through a state snapshot, running ``program``. Return what it has logged meanwhile."""
    cluster.stop(node)
    logged = len(cluster.log_path(node).read_text())
    files = {f"/{node}-{number}": bytes([number]) * 30_000 for number in range(FILES)}
    with cluster.client(cluster.node_urls[cluster.leader()]) as fs:
        for path, data in files.items():
            fs.write(path, data)
        cluster.start(node, program=program)
        fs.admin.cluster.wait(timeout=60)
    with cluster.client(cluster.node_urls[node]) as fs:
        assert {path: fs.read(path, consistency="stale") for path in files} == files
    return cluster.log_path(node).read_text()[logged:]


@pytest.mark.deep
def test_state_snapshots_work_in_both_directions(tmp_path: Path) -> None:
    old = extract_release(5, tmp_path / "old")
    cluster = LocalCluster(3, tmp_path / "cluster", **SHORT_LOG, **NO_ELECTIONS)
    try:
        for node in cluster.nodes:
            cluster.start(node, wait=False, program=old.program)
        cluster.wait_ready(*cluster.nodes)
        leader = cluster.leader()
        upgraded = next(node for node in cluster.nodes if node != leader)
        logged = restart_behind_the_log(cluster, upgraded, None)
        assert "installing the snapshot" in logged
        assert "page checksums" not in logged

        with cluster.client(cluster.node_urls[leader]) as fs:
            fs.admin.cluster.transfer(upgraded)
        assert "installing the snapshot" in restart_behind_the_log(cluster, leader, old.program)
        assert f"creating a state snapshot for {leader}" in cluster.log_path(upgraded).read_text()
    finally:
        cluster.down()
