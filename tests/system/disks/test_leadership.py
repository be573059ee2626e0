"""Who leads a cluster of real nodes whose disks are slow or hang."""

import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftfs import limits
from tests.fault_injection.slow_disk import DiskModel
from tests.support.slow_disks import run_cluster_on_slow_disks

pytestmark = pytest.mark.deep


def test_leadership_leaves_a_slow_disk_once_and_stays_if_an_operator_moves_it_back(tmp_path: Path) -> None:
    with run_cluster_on_slow_disks(tmp_path) as (cluster, disks), cluster.client() as fs:
        fs.write("/file", b"")
        before = fs.admin.cluster.status()
        slow = before.leader.id
        disks[slow].set_model(DiskModel(latency_s=0.1))
        deadline_s = time.monotonic() + 60
        while fs.admin.cluster.status().term == before.term:
            assert time.monotonic() < deadline_s
            fs.write("/file", bytes(100_000))
        for _ in range(20):
            fs.write("/file", bytes(100_000))
        after = fs.admin.cluster.status()
        assert after.leader.id != slow
        assert after.term == before.term + 1

        fs.admin.cluster.transfer(slow)
        writing_until_s = time.monotonic() + 1.5 * limits.SLOW_LEADER_EVIDENCE_S
        while time.monotonic() < writing_until_s:
            fs.write("/file", bytes(100_000))
        assert fs.admin.cluster.status().leader.id == slow


def test_leader_survives_a_pause_of_its_disk_but_not_a_hang(tmp_path: Path) -> None:
    with run_cluster_on_slow_disks(tmp_path) as (cluster, disks), cluster.client() as fs, ThreadPoolExecutor() as pool:
        fs.write("/file", b"")
        before = fs.admin.cluster.status()
        disk = disks[before.leader.id]
        with disk.hold():
            writing = pool.submit(fs.write, "/file", b"pause")
            time.sleep(2)
        writing.result()
        assert fs.admin.cluster.status().term == before.term
        with disk.hold():
            pool.submit(fs.write, "/file", b"hang").result(timeout=15)
            assert fs.read("/file") == b"hang"


def test_election_finishes_if_an_fsync_takes_300_ms(tmp_path: Path) -> None:
    with run_cluster_on_slow_disks(tmp_path) as (cluster, disks), cluster.client() as fs:
        fs.write("/file", b"")
        before = fs.admin.cluster.status()
        for disk in disks.values():
            disk.set_model(DiskModel(flush_s=0.3))
        cluster.kill(before.leader.id)
        fs.write("/file", b"after")
        assert fs.admin.cluster.status().term <= before.term + 2
