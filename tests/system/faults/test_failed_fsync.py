"""After a failed fsync, the process exits immediately with a distinct code and message, and never retries the fsync."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raftfs.common.disk.fsync import FSYNC_FAILED_EXIT
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_environment
from tests.support.clusters import WAIT_S_MAX, run_cluster, verify_converged, wait_until
from tests.support.http_requests import send
from tests.support.seeds import next_seed
from tests.support.write_ledger import WriteLedger, Writers, fetcher

FAILING_NODE_SCRIPT = """
import errno, sys
from pathlib import Path
from raftfs.common.disk import fsync
from raftfs_cli.main import main

fails = Path(sys.argv[sys.argv.index("--config") + 1]).with_name("fails")

class Failing(fsync.Kernel):
    # As Linux does: the failure is reported once, the pages count as clean from then on, and a second call succeeds.

    def sync_data(self, fd, path):
        if fails.exists() and str(path).endswith(fails.read_text()):
            fails.rename(fails.with_name("failed"))
            raise OSError(errno.EIO, "Input/output error")
        super().sync_data(fd, path)

with fsync.simulated(Failing()):
    main()
"""


@contextmanager
def node_with_failing_disk(cluster: LocalCluster, node: str, script: Path) -> Iterator[subprocess.Popen[str]]:
    """Run the stopped ``node`` with a script that lets the test make an fsync fail."""
    config = cluster.dir / node / "raftfs.toml"
    process = subprocess.Popen(
        [sys.executable, str(script), "node", "run", "--config", str(config)],
        env=raftfs_environment(),
        stderr=subprocess.PIPE,
        text=True,
    )
    try:
        yield process
    finally:
        process.kill()
        process.communicate()


def test_node_exits_on_fsync_failure_and_recovers_without_data_loss(tmp_path: Path) -> None:
    script = tmp_path / "failing_node.py"
    script.write_text(FAILING_NODE_SCRIPT, encoding="utf-8")
    ledger = WriteLedger()
    with run_cluster(journal_segment_bytes=64 * 1024, journal_segments_kept=2) as cluster:
        for file in (".segment", "state.db-sums"):
            node = next(name for name in cluster.nodes if name != cluster.leader())
            cluster.stop(node)
            with (
                Writers(ledger, cluster.url, seed=next_seed(), clients=3, large=False),
                node_with_failing_disk(cluster, node, script) as process,
            ):
                wait_until("the node to serve", lambda node=node: _is_ready(cluster, node))
                # Create the file atomically with its content: an empty file would make every fsync fail.
                (tmp_path / "fails").write_text(file)
                (tmp_path / "fails").rename(cluster.dir / node / "fails")
                _, stderr = process.communicate(timeout=WAIT_S_MAX)
                assert process.returncode == FSYNC_FAILED_EXIT, stderr[-2000:]
                assert f"{file} failed: [Errno 5] Input/output error. Stopping now" in stderr
                (cluster.dir / node / "failed").unlink()
                goal = ledger.acknowledged + 20
                wait_until("writes without it", lambda goal=goal: ledger.acknowledged >= goal)
            cluster.start(node)
        verify_converged(cluster)
        for name, url in cluster.node_urls.items():
            assert not ledger.check(fetcher(url)), f"through {name}"


def _is_ready(cluster: LocalCluster, node: str) -> bool:
    try:
        return send(cluster.node_urls[node], "GET", "/readyz").status == 200
    except OSError:
        return False
