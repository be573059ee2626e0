"""One stopped node of three is corrupted. It fails to start, is repaired with fsck, and rejoins during writes."""

import time
from collections.abc import Callable
from pathlib import Path

import pytest

from raftfs.testing import LocalCluster
from tests.support.clusters import run_cluster, verify_converged, wait_until
from tests.support.commands import fsck
from tests.support.http_requests import send, status_of
from tests.support.seeds import next_seed
from tests.support.stages import quick_first
from tests.support.write_ledger import WriteLedger, Writers, fetcher
from tests.system.corruption.disks import DEFAULT, Disk
from tests.system.operations.short_log import oldest_segment

Corruptor = Callable[[Disk, Path], str]


def corrupt_journal(disk: Disk, data_dir: Path) -> str:
    segment = min((data_dir / "journal").glob("*.segment"))
    disk.flip_bit(segment, 40)
    return disk.describe(segment, 40, f"{segment}: corrupt record at offset 32")


def corrupt_term(disk: Disk, data_dir: Path) -> str:
    for offset in (10, 4096 + 10):
        disk.flip_bit(data_dir / "journal" / "term", offset)
    return f"{data_dir / 'journal' / 'term'}: both copies of the Raft term and vote are corrupt (offsets 0 and 4096)"


def corrupt_state(disk: Disk, data_dir: Path) -> str:
    database = data_dir / "state.db"
    disk.flip_bit(database, 4096 * 3 + 50)
    return disk.describe(database, 4096 * 3, f"{database}: page 4, at offset 12288, is corrupt")


def corrupt_state_beyond_correction(disk: Disk, data_dir: Path) -> str:
    """If the log is truncated, fsck corrects a single flipped bit instead of discarding the state."""
    disk.flip_bit(data_dir / "state.db", 4096 * 3 + 60)
    return corrupt_state(disk, data_dir)


def corrupt_checksums(disk: Disk, data_dir: Path) -> str:
    checksums = data_dir / "state.db-sums"
    disk.flip_bit(checksums, 10)
    return disk.describe(checksums, 10, f"{checksums} is corrupt at offset 0")


def corrupt_all(disk: Disk, data_dir: Path) -> str:
    corrupt_state(disk, data_dir)
    corrupt_journal(disk, data_dir)
    return corrupt_term(disk, data_dir)


CORRUPTORS = (corrupt_all, corrupt_journal, corrupt_term, corrupt_state, corrupt_checksums)


def follower(cluster: LocalCluster) -> str:
    return next(node for node in cluster.nodes if node != cluster.leader())


def write_and_corrupt_follower(cluster: LocalCluster, disk: Disk, ledger: WriteLedger, corrupt: Corruptor) -> str:
    """Stop a follower during writes, corrupt it, and check that it fails to start. Return its name."""
    broken = follower(cluster)
    with Writers(ledger, cluster.url, seed=next_seed(), clients=4, large=False):
        wait_until("the first writes", lambda: ledger.acknowledged >= 30)
        cluster.stop(broken)
        goal = ledger.acknowledged + 20
        wait_until("writes without it", lambda: ledger.acknowledged >= goal)
    message = corrupt(disk, cluster.data_dir(broken))
    cluster.start(broken, wait=False)
    wait_until("it to end again", lambda: cluster.pid(broken) is None)
    log_tail = cluster.log_tail(broken, 60)
    assert message in log_tail
    assert f"raftfs cluster fsck --repair --data-dir {cluster.data_dir(broken)}" in log_tail
    return broken


def readiness(url: str) -> str:
    try:
        return send(url, "GET", "/readyz?verbose").body.decode()
    except OSError:
        return "not there yet"


@pytest.mark.deep
@pytest.mark.parametrize("damage", quick_first(1, CORRUPTORS, lambda one: one.__name__))
def test_corrupted_node_fails_to_start_then_rejoins_after_repair_under_load(damage: Corruptor, disk: Disk) -> None:
    with run_cluster(disk.directory) as cluster:
        ledger = WriteLedger()
        broken = write_and_corrupt_follower(cluster, disk, ledger, damage)
        data_dir = cluster.data_dir(broken)
        code, found = fsck(data_dir)
        assert code == 9
        assert found["damaged"]
        code, done = fsck(data_dir, "--repair")
        assert code == 0
        assert done["done"]
        assert (data_dir / "rejoin.json").exists()
        assert fsck(data_dir)[0] == 0
        with Writers(ledger, cluster.url, seed=next_seed(), clients=4, large=False):
            goal = ledger.acknowledged + 30
            cluster.start(broken)
            wait_until("it to be whole", lambda: not (data_dir / "rejoin.json").exists())
            wait_until("writes meanwhile", lambda: ledger.acknowledged >= goal)
        verify_converged(cluster)
        assert not ledger.check(fetcher(cluster.node_urls[broken]))


@pytest.mark.parametrize("disk", [DEFAULT, "btrfs"], indirect=True)
def test_rejoining_node_serves_no_reads_and_does_not_count_towards_the_quorum(disk: Disk) -> None:
    with run_cluster(disk.directory) as cluster:
        ledger = WriteLedger()
        broken = write_and_corrupt_follower(cluster, disk, ledger, corrupt_term)
        data_dir = cluster.data_dir(broken)
        assert fsck(data_dir, "--repair")[0] == 0
        third = next(node for node in cluster.nodes if node not in (broken, cluster.leader()))
        last = next(node for node in cluster.nodes if node not in (broken, third))
        cluster.kill(third)
        cluster.start(broken, wait=False)
        url = cluster.node_urls[broken]
        wait_until("it to say that it rejoins", lambda: f"waiting for {third} to report the current" in readiness(url))
        response = send(url, "GET", "/v1/dirs/?consistency=stale")
        assert response.status == 503, response
        assert b"restoring corrupt or lost data" in response.body
        wait_until("the leader to give up", lambda: not status_of(cluster.node_urls[last])["quorum"])
        response = send(cluster.node_urls[last], "PUT", "/v1/files/without-a-majority", body=b"x")
        assert response.status in (503, 504), response
        assert (data_dir / "rejoin.json").exists()
        cluster.start(third)
        wait_until("it to be whole", lambda: not (data_dir / "rejoin.json").exists())
        with Writers(ledger, cluster.url, seed=next_seed(), clients=4, large=False):
            goal = ledger.acknowledged + 20
            wait_until("writes", lambda: ledger.acknowledged >= goal)
        verify_converged(cluster)
        for name, node_url in cluster.node_urls.items():
            assert not ledger.check(fetcher(node_url)), name


@pytest.mark.deep
def test_repaired_node_fetches_a_state_snapshot_if_the_log_was_truncated(disk: Disk) -> None:
    with run_cluster(disk.directory, journal_segment_bytes=128 * 1024, journal_segments_kept=3) as cluster:
        ledger = WriteLedger()
        with Writers(ledger, cluster.url, seed=next_seed(), clients=4, large=False):
            logs = [cluster.data_dir(node) / "journal" for node in cluster.nodes]
            wait_until("the logs to be cut", lambda: all(oldest_segment(log) > 3 for log in logs))
        broken = write_and_corrupt_follower(cluster, disk, ledger, corrupt_state_beyond_correction)
        assert fsck(cluster.data_dir(broken), "--repair")[0] == 0
        assert (cluster.data_dir(broken) / "rejoin.json").exists()
        cluster.start(broken)
        wait_until("it to be whole", lambda: not (cluster.data_dir(broken) / "rejoin.json").exists())
        assert "installing the snapshot" in cluster.log_tail(broken, 400)
        verify_converged(cluster)
        assert not ledger.check(fetcher(cluster.node_urls[broken]))


@pytest.mark.deep
@pytest.mark.parametrize("disk", [DEFAULT], indirect=True)
def test_rejoin_completes_despite_repeated_kills(disk: Disk) -> None:
    with run_cluster(disk.directory) as cluster:
        ledger = WriteLedger()
        broken = write_and_corrupt_follower(cluster, disk, ledger, corrupt_all)
        data_dir = cluster.data_dir(broken)
        assert fsck(data_dir, "--repair")[0] == 0
        seed = next_seed()
        print(f"seed {seed}")
        with Writers(ledger, cluster.url, seed=seed, clients=4, large=False):
            for life in range(6):
                cluster.start(broken, wait=False)
                time.sleep((seed >> (life * 4) & 15) / 15)
                if cluster.pid(broken) is not None:
                    cluster.kill(broken)
            cluster.start(broken)
            wait_until("it to be whole", lambda: not (data_dir / "rejoin.json").exists())
        verify_converged(cluster)
        assert not ledger.check(fetcher(cluster.node_urls[broken]))
