"""With full disks, writes fail clearly and atomically, reads continue, and the cluster recovers by itself.

Requires permission to mount small disks; otherwise the tests are skipped with a message.
"""

import itertools
import json
import random
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import pytest

from raftfs.client import AsyncClient
from raftfs.errors import StorageFull
from raftfs.testing import LocalCluster
from tests.support.clusters import run_cluster, verify_converged, wait_until
from tests.support.commands import run_cli
from tests.support.host_resources import MIB, fill_disk
from tests.support.http_requests import get, put, send, status_of
from tests.support.no_fallocate_disk import no_fallocate_disk
from tests.support.small_disks import DISK_BYTES, settle, small_disk
from tests.support.write_ledger import WriteLedger, fetcher

NODES = ("n1", "n2", "n3")


@pytest.fixture(
    params=[
        small_disk,
        pytest.param(partial(small_disk, file_system="btrfs"), id="btrfs", marks=pytest.mark.deep),
        pytest.param(partial(small_disk, file_system="xfs"), id="xfs", marks=pytest.mark.deep),
        pytest.param(no_fallocate_disk, marks=pytest.mark.deep),
    ]
)
def disks(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path]:
    """A cluster directory in which each node has a small disk."""
    with ExitStack() as mounted:
        for node in NODES:
            directory = tmp_path / "cluster" / node / "data"
            directory.mkdir(parents=True)
            mounted.enter_context(request.param(directory, DISK_BYTES))
        yield tmp_path / "cluster"


def full_members(cluster: LocalCluster) -> set[str]:
    return {member["id"] for member in status_of(cluster.url)["members"] if member["full"]}


def check_write_rejected(cluster: LocalCluster, data: bytes) -> None:
    """Check that a write is rejected with a clear error and advice, and leaves no file behind."""
    response = put(cluster.url, "/refused", data)
    assert (response.status, response.code, response.outcome) == (507, "storage_full", "not_applied"), str(response)
    assert "raftfs cluster capacity" in response.json["detail"]
    assert get(cluster.url, "/refused").status == 404


def delete(cluster: LocalCluster, path: str) -> None:
    assert send(cluster.url, "DELETE", f"/v1/files{path}").status == 204
    for url in [cluster.url, *cluster.node_urls.values()]:
        assert get(url, path).status == 404


def check_reads(cluster: LocalCluster, ledger: WriteLedger) -> None:
    for url in [cluster.url, *cluster.node_urls.values()]:
        complaints = ledger.check(fetcher(url))
        assert not complaints, complaints


def test_cluster_degrades_and_recovers_as_one_two_and_all_disks_fill_up(disks: Path) -> None:
    """With one full disk, everything works. With more, deletions, reads and elections still work, and writes resume
    without a restart as soon as there is free space."""
    rng, ledger = random.Random(1), WriteLedger()
    small, large = rng.randbytes(30_000), rng.randbytes(5 * MIB)

    def write(*paths: str) -> None:
        for path in paths:
            data = rng.randbytes(5 * MIB if "large" in path else 30_000)
            assert ledger.write(cluster.url, path, data) == "acknowledged", str(ledger)

    with run_cluster(dir=disks) as cluster:
        write("/large", "/small")
        for number in range(3):
            assert put(cluster.url, f"/old-{number}", large + bytes([number])).status == 201
        pids = {node: cluster.pid(node) for node in NODES}

        first = cluster.leader()
        ballast = {first: fill_disk(cluster.data_dir(first))}
        wait_until("a leader with room", lambda: cluster.leader() != first)
        assert full_members(cluster) == {first}
        assert f"the disk of {first} is full" in run_cli(cluster, "cluster", "status")
        findings = json.loads(run_cli(cluster, "doctor", "--json"))["findings"]
        assert {each["where"]: each["severity"] for each in findings if each["about"] == "disk"} == {first: "critical"}
        write(*[f"/one-full-{number}" for number in range(20)], "/large-one-full")
        delete(cluster, "/old-0")

        second = next(node for node in NODES if node not in (first, cluster.leader()))
        ballast[second] = fill_disk(cluster.data_dir(second))
        wait_until("two full members", lambda: full_members(cluster) == {first, second})
        wait_until("the leader to know", lambda: put(cluster.url, "/noticed", small).status == 507)
        check_write_rejected(cluster, small)
        check_write_rejected(cluster, large)
        delete(cluster, "/old-1")
        check_reads(cluster, ledger)

        third = cluster.leader()
        ballast[third] = fill_disk(cluster.data_dir(third))
        wait_until("three full members", lambda: full_members(cluster) == set(NODES))
        check_write_rejected(cluster, small)
        cluster.kill(third)
        wait_until("another leader", lambda: cluster.leader() != third)
        wait_until("a deletion", lambda: send(cluster.url, "DELETE", "/v1/files/old-2").status in (204, 404))
        cluster.start(third)
        check_write_rejected(cluster, large)
        check_reads(cluster, ledger)

        for file in ballast.values():
            file.unlink()
        wait_until("all members to notice the free space", lambda: not full_members(cluster))
        wait_until("room", lambda: put(cluster.url, "/refused", small).status == 201)
        write("/large-again", "/small-again")
        verify_converged(cluster)
        check_reads(cluster, ledger)
        assert full_members(cluster) == set()
        del pids[third]
        assert pids == {node: cluster.pid(node) for node in pids}, "no other node was started again"


def test_node_deletes_and_restarts_with_the_last_blocks_of_a_btrfs(tmp_path: Path) -> None:
    """If the log and the WAL still fit, the first write to fail is one to the mapped WAL index."""
    (disk := tmp_path / "n1" / "data").mkdir(parents=True)
    with small_disk(disk, DISK_BYTES, "btrfs"), run_cluster(tmp_path, 1, reserve_bytes=120 * MIB) as cluster:
        rounds = range(2, 20, 2)
        for blocks in rounds:
            assert put(cluster.url, f"/{blocks}", b"data").status == 201
            (disk / f"gap-{blocks}").write_bytes(random.randbytes(blocks * 4096))
        for blocks in rounds:
            cluster.pause("n1")
            settle(disk)
            fill_disk(disk).rename(disk / f"ballast-{blocks}")
            (disk / f"gap-{blocks}").unlink()
            settle(disk)
            cluster.resume("n1")
            if blocks == 10:
                cluster.kill("n1")
                cluster.start("n1")
            assert get(cluster.url, f"/{blocks}").status == 200
            delete(cluster, f"/{blocks}")


@pytest.mark.deep
async def test_deletion_works_after_disks_filled_up_while_a_member_needed_a_state_snapshot(tmp_path: Path) -> None:
    """n2 has space, but the leader has none for its snapshot. So every write needs one of the two small members."""
    with ExitStack() as stack:
        for node, size_mib in {"n1": 170, "n2": 170, "n3": 110, "n4": 110, "n5": 170}.items():
            (directory := tmp_path / node / "data").mkdir(parents=True)
            stack.enter_context(small_disk(directory, size_mib * MIB))
        cluster = stack.enter_context(LocalCluster(nodes=5, dir=tmp_path))
        async with AsyncClient([cluster.node_urls["n1"]]) as fs:
            await fs.admin.cluster.transfer("n1")
            cluster.pause("n2")
            with suppress(StorageFull):
                for batch in itertools.count():
                    if batch == 160:
                        cluster.resume("n2")
                    async with fs.transaction() as transaction:
                        for number in range(16):
                            transaction.write(f"/{batch}/{number}", random.randbytes(32_000), parents=True)
            assert "could not fetch a state snapshot" in cluster.log_path("n2").read_text()
            assert not [node for node in ("n3", "n4") if "no disk space left" in cluster.log_path(node).read_text()]
            await fs.admin.cluster.set_settings({"history_age_s": 0})
            await fs.remove("/0", recursive=True)
            assert not await fs.exists("/0")
