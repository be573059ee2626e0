"""A few corruptions with real processes: a node that cannot recover names the file and exits with a non-zero code."""

import random
import subprocess
import time

import pytest

from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment
from raftfs_cli.terminal.exit_codes import CORRUPT_DATA
from tests.support.clusters import run_cluster, verify_converged, wait_until
from tests.support.http_requests import fetch, put, sha256
from tests.support.seeds import next_seed
from tests.support.stages import quick_first
from tests.system.corruption.regions import FileCorruption, all_corruptions

PARTS = [("journal/", "body", "flip"), ("node.json", "text", "flip"), ("chunks/", "middle", "flip")]
DATA = random.randbytes(5_000_000)
SMALL = {f"/small/{number}": random.randbytes(300) for number in range(40)}


def pick_corruption(cluster: LocalCluster, node: str, file: str, part: str, kind: str) -> FileCorruption:
    found = [
        corruption
        for corruption in all_corruptions(cluster.data_dir(node), step=10**9)
        if corruption.file.startswith(file) and (corruption.part, corruption.kind) == (part, kind)
    ]
    assert found, f"nothing to damage: {file}, {part}"
    return found[len(found) // 3]


def wait_for_exit_or_service(cluster: LocalCluster, node: str) -> str | None:
    """Return the end of the node's log if it exits, or None once it serves requests."""
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        if cluster.process(node) is None:
            return cluster.log_tail(node, 3)
        try:
            if fetch(cluster.node_urls[node], "/large", "?consistency=stale").status == 200:
                return None
        except OSError:
            pass
        time.sleep(0.05)
    raise AssertionError(f"{node} neither serves nor ends")


@pytest.mark.parametrize("place", quick_first(1, PARTS, " ".join))
def test_corrupted_node_process_exits_or_recovers_completely(place: tuple[str, str, str]) -> None:
    seed = next_seed()
    print(f"seed {seed}")
    with run_cluster(journal_segment_bytes=8 * 1024, journal_segments_kept=3, reserve_bytes=0) as cluster:
        assert put(cluster.url, "/large", DATA).status == 201
        for path, data in SMALL.items():
            assert put(cluster.url, path + "?parents=true", data).status == 201
        verify_converged(cluster)
        node = next(name for name in cluster.nodes if name != cluster.leader())
        cluster.kill(node)
        corruption = pick_corruption(cluster, node, *place)
        corruption.inject(cluster.data_dir(node))
        cluster.start(node, wait=False)
        log_tail = wait_for_exit_or_service(cluster, node)
        print(f"{corruption}: {log_tail or 'came back'}")
        if log_tail is not None:
            assert str(cluster.data_dir(node) / corruption.file.partition("/")[0]) in log_tail
            again = [*raftfs_command(), "node", "run", "--config", str(cluster.data_dir(node).parent / "raftfs.toml")]
            ended = subprocess.run(again, env=raftfs_environment(), capture_output=True, text=True, timeout=60)
            assert ended.returncode == CORRUPT_DATA
            assert corruption.file.partition("/")[0] in ended.stderr
            return
        wait_until("the node to serve", lambda: fetch(cluster.node_urls[node], "/large").sha256 == sha256(DATA))
        for path, data in SMALL.items():
            assert fetch(cluster.node_urls[node], path).sha256 == sha256(data), path
        verify_converged(cluster)
