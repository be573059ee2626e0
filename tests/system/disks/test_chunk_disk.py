"""Nodes with a second file system at ``chunks/``."""

import json
import os
import shutil
import subprocess
from contextlib import ExitStack, contextmanager

import pytest

from raftfs.errors import Pruned, StorageFull
from tests.support.clusters import run_cluster, run_raftfs, wait_until
from tests.support.host_resources import MIB, fill_disk
from tests.support.http_requests import send
from tests.support.small_disks import small_disk

METADATA_BYTES = 96 * MIB
CHUNK_DISK_BYTES = 128 * MIB
SMALL_BYTES = 60_000


@contextmanager
def cluster_with_chunk_disks(directory, nodes):
    with ExitStack() as stack:
        for number in range(1, nodes + 1):
            data = directory / f"n{number}" / "data"
            for path, size in ((data, METADATA_BYTES), (data / "chunks", CHUNK_DISK_BYTES)):
                path.mkdir(parents=True)
                stack.enter_context(small_disk(path, size))
        options = {"reserve_bytes": 8 * MIB, "chunk_grace_s": 3, "collect_period_s": 0.3}
        cluster = stack.enter_context(run_cluster(directory, nodes, **options))
        yield cluster, stack.enter_context(cluster.client(deadline_s=60))


def full_disks(fs):
    return {(one.id, disk.kind) for one in fs.admin.cluster.status().members for disk in one.disks if disk.full}


def is_accepted(fs, size):
    try:
        fs.write("/probe", os.urandom(size))
    except StorageFull:
        return False
    return True


def leave_free(directory, free_bytes):
    size = shutil.disk_usage(directory).free - free_bytes
    subprocess.run(["fallocate", "--length", str(size), directory / "ballast"], check=True)


def test_each_disk_fills_up_and_recovers(tmp_path):
    with cluster_with_chunk_disks(tmp_path, 3) as (cluster, fs):
        fs.write("/large", data := os.urandom(MIB))
        assert fs.admin.cluster.status().total_bytes == CHUNK_DISK_BYTES
        assert all(one.disk_bytes > METADATA_BYTES for one in fs.admin.cluster.placement().members)

        ballast = [fill_disk(cluster.data_dir(node) / "chunks") for node in cluster.nodes]
        wait_until("full chunk disks", lambda: full_disks(fs) == {(node, "chunk") for node in cluster.nodes})
        assert not is_accepted(fs, MIB)
        assert is_accepted(fs, 100)
        assert "the chunk disk of n1 is full" in run_raftfs(cluster, "cluster", "status").stdout

        # A leader without space for its log hands over, although the others have none for chunks.
        leader = cluster.leader()
        fill_disk(cluster.data_dir(leader))
        wait_until("another leader", lambda: cluster.leader() != leader)
        assert is_accepted(fs, 100)

        for file in ballast:
            file.unlink()
        ballast = [fill_disk(cluster.data_dir(node)) for node in cluster.nodes]
        wait_until("full metadata disks", lambda: full_disks(fs) == {(node, "metadata") for node in cluster.nodes})
        wait_until("a rejected write", lambda: not is_accepted(fs, 100))
        assert fs.read("/large") == data
        fs.remove("/large")

        for file in ballast:
            file.unlink()
        wait_until("an accepted write", lambda: is_accepted(fs, MIB))


def test_doctor_and_metrics_name_the_disk_that_is_low(tmp_path):
    with cluster_with_chunk_disks(tmp_path, 1) as (cluster, fs):
        fs.write("/large", os.urandom(24 * MIB))
        data = cluster.data_dir("n1")
        # The chunk disk first: otherwise the collection of doctor's test file would free space on it.
        for kind, directory, free_bytes in (("chunk", data / "chunks", 16 * MIB), ("metadata", data, 5 * MIB)):
            leave_free(directory, free_bytes)

            def is_only_low_disk(kind=kind):
                return [one.kind for one in fs.admin.cluster.status().node.disks if one.free_bytes < 17 * MIB] == [kind]

            wait_until("the measurement", is_only_low_disk)
            findings = json.loads(run_raftfs(cluster, "doctor", "--json").stdout)["findings"]
            (finding,) = (one for one in findings if one["about"] == "disk")
            assert f"the {kind} disk at {directory}" in finding["what"]
            assert ("files use" in finding["do"]) == (kind == "chunk")
            (directory / "ballast").unlink()
        lines = send(cluster.url_of("n1"), "GET", "/metrics").body.decode().splitlines()
        metrics = dict(line.rsplit(" ", 1) for line in lines)
        assert float(metrics["raftfs_disk_size_bytes"]) == CHUNK_DISK_BYTES
        assert float(metrics["raftfs_metadata_disk_size_bytes"]) == METADATA_BYTES
        assert "free on the metadata disk" in run_raftfs(cluster, "cluster", "capacity").stdout


@pytest.mark.deep
def test_chunk_disk_that_cannot_be_measured_is_a_storage_fault(tmp_path):
    with cluster_with_chunk_disks(tmp_path, 1) as (cluster, fs):

        def fault():
            return fs.admin.cluster.status().members[0].storage_fault or ""

        loop = cluster.data_dir("n1") / "chunks" / "reserve"
        loop.symlink_to(loop)  # fails only the measurement
        wait_until("the fault", lambda: "the free space in" in fault())
        loop.unlink()
        wait_until("its end", lambda: not fault())


@pytest.mark.deep
@pytest.mark.parametrize("short_disk", ["chunk", "metadata"])
def test_pruning_spares_the_history_on_the_other_disk(tmp_path, short_disk):
    def write_history(name, size, count):
        for number in range(count):
            fs.write(f"/bucket/{name}{number}", os.urandom(size))
        revision = fs.revision()
        for number in range(count):
            fs.remove(f"/bucket/{name}{number}")
        return f"/bucket/{name}0", revision

    def is_pruned(path, revision):
        try:
            fs.read(path, revision=revision)
        except Pruned:
            return True
        return False

    with cluster_with_chunk_disks(tmp_path, 1) as (cluster, fs):
        fs.buckets.create("bucket")
        if short_disk == "chunk":
            older = write_history("small", SMALL_BYTES, 3)
            newer = write_history("large", 4 * MIB, 10)
            fill_disk(cluster.data_dir("n1") / "chunks")
        else:
            older = write_history("large", 4 * MIB, 10)
            newer = write_history("small", SMALL_BYTES, 450)
            fill_disk(cluster.data_dir("n1"))
        wait_until("pruning", lambda: is_pruned(*newer), 120)
        wait_until("free space", lambda: not full_disks(fs), 120)
        assert not is_pruned(*older)
