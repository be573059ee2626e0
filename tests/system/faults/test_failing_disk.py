"""A leader whose disk first hangs (no error, no response, and heartbeats continue) and then fails.

Requires permission to mount and freeze a small file system; otherwise the test is skipped with a message. The disks are
thinly provisioned on another file system. When that one is full, the kernel reports I/O errors and remounts the disk
read-only, as it does when hardware fails.
"""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from raftfs.common.disk.fsync import FSYNC_FAILED_EXIT
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment
from raftfs_cli.terminal import exit_codes
from tests.support.clusters import run_cluster, verify_converged, wait_until
from tests.support.commands import fsck
from tests.support.host_resources import MIB, fill_disk, skip_unsupported
from tests.support.seeds import next_seed
from tests.support.write_ledger import WriteLedger, Writers, fetcher

DISK_BYTES = 768 * MIB  # more than the writers can fill during the test
NODES = ("n1", "n2", "n3")


def _run(*command: str) -> str | None:
    """Run a command. Return None on success, otherwise the reason for the failure."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    except FileNotFoundError as error:
        return str(error)
    return done.stderr.strip() or f"code {done.returncode}" if done.returncode else None


def _mount(image: Path, target: Path) -> str | None:
    return _run("mount", "-o", "loop", str(image), str(target))


@pytest.fixture
def disks(tmp_path: Path) -> Iterator[Path]:
    """A cluster directory in which each node has its own file system, backed by ``below/NODE/image``."""
    mounted: list[Path] = []
    try:
        for node in NODES:
            below, target = tmp_path / "below" / node, tmp_path / "cluster" / node / "data"
            below.mkdir(parents=True)
            target.mkdir(parents=True)
            why = _run("mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", str(below))
            if why is None:
                mounted.append(below)
                image = below / "image"
                with image.open("wb") as file:
                    file.truncate(DISK_BYTES)
                why = _run("mkfs.ext4", "-q", "-F", str(image)) or _mount(image, target)
            if why:
                skip_unsupported(f"disks that hang or fail; no file system can be mounted here: {why}")
            mounted.append(target)
            target.chmod(0o700)
        yield tmp_path / "cluster"
    finally:
        for target in reversed(mounted):
            subprocess.run(["umount", "--lazy", str(target)], check=True)


@contextmanager
def _frozen_disk(disk: Path) -> Iterator[None]:
    why = _run("fsfreeze", "--freeze", str(disk))
    if why:
        skip_unsupported(f"hanging disks; no file system can be frozen here: {why}")
    try:
        yield
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", str(disk)], check=True)


def _repair_file_system(disk: Path, image: Path) -> None:
    """Repair and remount the file system, as an operator would. Use a copy of the image, because the kernel reuses the
    broken file system for as long as any mount namespace on this machine has it."""
    subprocess.run(["umount", str(disk)], check=True)
    subprocess.run(["mount", "-o", f"remount,size={2 * DISK_BYTES}", str(image.parent)], check=True)  # for both images
    new = image.with_name("new-image")
    subprocess.run(["cp", "--sparse=always", str(image), str(new)], check=True)
    assert subprocess.run(["e2fsck", "-p", str(new)], check=False, capture_output=True).returncode in (0, 1)
    assert _mount(new, disk) is None


def _start_again(cluster: LocalCluster, node: str) -> subprocess.CompletedProcess[str]:
    """Restart the node, as a supervisor that ignores exit codes would."""
    command = [*raftfs_command(), "node", "run", "--config", str(cluster.dir / node / "raftfs.toml")]
    return subprocess.run(command, env=raftfs_environment(), capture_output=True, text=True, check=False)


@pytest.mark.deep
def test_leader_with_a_hanging_or_failing_disk_is_replaced_without_data_loss(disks: Path) -> None:
    ledger = WriteLedger()

    def wait_for_writes(what: str, number: int) -> None:
        goal = ledger.acknowledged + number
        wait_until(f"writes {what}", lambda: ledger.acknowledged >= goal)

    with run_cluster(disks) as cluster:
        with Writers(ledger, cluster.url, seed=next_seed(), clients=4):
            wait_for_writes("at first", 20)
            leader = cluster.leader()
            with _frozen_disk(cluster.data_dir(leader)):
                ledger.reset_longest_pause()
                wait_for_writes("while the disk hangs", 60)
            print(f"the disk of {leader} hung; the longest time without an answer: {ledger.longest_pause_s:.2f} s")
            wait_for_writes("after that", 20)

            leader = cluster.leader()
            pid, below = cluster.pid(leader), disks.parent / "below" / leader
            assert pid is not None
            ballast = fill_disk(below)
            ended = os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
            assert ended is not None
            assert ended.si_status == FSYNC_FAILED_EXIT
            assert "Stopping now, because written data may not have reached the disk" in cluster.log_tail(leader)
            wait_for_writes("without it", 20)
        # Nobody writes during the repair: it takes longer on a slow machine, and the disks would fill.
        again = _start_again(cluster, leader)
        # The node detects the read-only file system at startup, fails on its next write, or cannot read its data.
        messages = {
            2: "Read-only file system",
            FSYNC_FAILED_EXIT: "Stopping now",
            exit_codes.CORRUPT_DATA: "cluster fsck",
        }
        assert messages.get(again.returncode, "another code") in again.stderr, again
        ballast.unlink()
        _repair_file_system(cluster.data_dir(leader), below / "image")
        # Data that the node acknowledged just before the failure may still be missing from its disk.
        if fsck(cluster.data_dir(leader))[0] == exit_codes.CORRUPT_DATA:
            assert fsck(cluster.data_dir(leader), "--repair")[0] == 0
        with Writers(ledger, cluster.url, seed=next_seed(), clients=4, large=False):
            cluster.start(leader)
            wait_for_writes("after its return", 20)
        verify_converged(cluster)
        for name, url in {"frontend": cluster.url, **cluster.node_urls}.items():
            complaints = ledger.check(fetcher(url))
            assert not complaints, f"through {name}: {complaints}"
