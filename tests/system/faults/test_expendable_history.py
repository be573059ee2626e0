"""An application that compacts its data writes more than the disks hold, and the cluster keeps working."""

import json
import os
from contextlib import ExitStack, closing, contextmanager

import boto3
import pytest

from raftfs.errors import Pruned
from tests.support.clusters import run_cluster, run_raftfs, wait_until
from tests.support.host_resources import MIB, fill_disk
from tests.support.small_disks import small_disk

DISK_BYTES = 96 * MIB
RESERVE_BYTES = 4 * MIB
BLOCK_BYTES = 2 * MIB


@contextmanager
def cluster_on_small_disks(directory, nodes):
    with ExitStack() as stack:
        for number in range(1, nodes + 1):
            data = directory / f"n{number}" / "data"
            data.mkdir(parents=True)
            stack.enter_context(small_disk(data, DISK_BYTES))
        options = {"s3": True, "reserve_bytes": RESERVE_BYTES, "chunk_grace_s": 3, "collect_period_s": 0.3}
        cluster = stack.enter_context(run_cluster(directory, nodes, **options))
        keys = cluster.s3_environment
        s3 = boto3.client(
            "s3",
            endpoint_url=keys["AWS_ENDPOINT_URL"],
            aws_access_key_id=keys["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=keys["AWS_SECRET_ACCESS_KEY"],
            region_name="us-east-1",
        )
        yield cluster, stack.enter_context(cluster.client()), stack.enter_context(closing(s3))


def wait_for_space(fs):
    """Pace a writer, which could fill disks of this size within the grace period of chunks."""

    def least_free_bytes():
        return min(one.free_bytes for one in fs.admin.cluster.status().members if one.free_bytes is not None)

    wait_until("free space", lambda: least_free_bytes() > RESERVE_BYTES + 5 * BLOCK_BYTES)


def compact(fs, s3, numbers):
    """Replace the bucket's only block again and again. Return the revision of each block by its path."""
    revisions = {}
    for number in numbers:
        wait_for_space(fs)
        s3.put_object(Bucket="metrics", Key=f"{number}/block", Body=os.urandom(BLOCK_BYTES))
        revisions[f"/metrics/{number}/block"] = fs.revision()
        s3.delete_object(Bucket="metrics", Key=f"{number - 1}/block")
    return revisions


def is_readable(fs, path, revision):
    try:
        return len(fs.read(path, revision=revision)) == BLOCK_BYTES
    except Pruned:
        return False


def history_findings(cluster):
    findings = json.loads(run_raftfs(cluster, "doctor", "--json").stdout)["findings"]
    return [one for one in findings if one["about"] == "history"]


def test_compactor_fails_no_write_and_costs_no_other_history_across_a_failover(tmp_path):
    with cluster_on_small_disks(tmp_path, nodes=3) as (cluster, fs, s3):
        s3.create_bucket(Bucket="metrics")
        protected = compact(fs, s3, [0])
        fs.snapshots.create("first-block")
        fs.write("/documents/report", os.urandom(BLOCK_BYTES), parents=True)
        protected["/documents/report"] = fs.revision()
        fs.remove("/documents/report")

        revisions = compact(fs, s3, range(1, 45))
        assert not history_findings(cluster)
        cluster.kill(cluster.leader())
        fs.mkdir("/after-the-failover")
        revisions |= compact(fs, s3, range(45, 75))

        assert all(is_readable(fs, path, revision) for path, revision in protected.items())
        assert not is_readable(fs, "/metrics/1/block", revisions["/metrics/1/block"])
        assert is_readable(fs, "/metrics/74/block", revisions["/metrics/74/block"])


def test_doctor_names_a_bucket_with_retained_history_and_its_advice_frees_the_oldest_part(tmp_path):
    with cluster_on_small_disks(tmp_path, nodes=1) as (cluster, fs, s3):
        fs.mkdir("/metrics")
        s3.create_bucket(Bucket="metrics")  # as applications do when they start
        revisions = compact(fs, s3, range(31))

        (finding,) = history_findings(cluster)
        assert "the bucket metrics uses 60.0 MiB" in finding["what"]
        assert "60.0 MiB" in run_raftfs(cluster, "bucket", "list").stdout
        capacity = run_raftfs(cluster, "cluster", "capacity").stdout
        assert "in metrics 60.0 MiB" in " ".join(capacity.split())

        fill_disk(cluster.data_dir("n1"))
        wait_until("a full disk", lambda: fs.admin.cluster.status().members[0].full)
        assert all(is_readable(fs, path, revision) for path, revision in revisions.items())
        cluster.stop("n1")  # so that the burst of writes, for which it would keep space free, is not recent
        cluster.start("n1")
        advised = run_raftfs(cluster, *finding["do"].split("`")[1].split()[1:])
        assert advised.returncode == 0, advised.stderr
        wait_for_space(fs)  # the restart alone can free enough to end the state "full"
        wait_until("accepted writes", lambda: not fs.admin.cluster.status().members[0].full)

        # Newest first, so that a further step of pruning cannot overtake these reads.
        readable = [is_readable(fs, path, revision) for path, revision in reversed(revisions.items())]
        assert readable == sorted(readable, reverse=True)
        assert readable[1]
        assert not readable[-1]
        s3.put_object(Bucket="metrics", Key="new", Body=b"accepted")


@pytest.mark.deep
def test_standby_with_a_small_disk_keeps_up_with_a_compactor(tmp_path):
    with (
        cluster_on_small_disks(tmp_path, nodes=1) as (standby, copy, _),
        run_cluster(nodes=1) as source,
        source.client() as fs,
    ):
        fs.buckets.create("metrics")
        for number in range(16):
            data = os.urandom(4 * BLOCK_BYTES)
            fs.write("/metrics/block", data)
            wait_for_space(copy)
            done = run_raftfs(source, "replicate", "run", "--from", source.url, "--to", standby.url, "--once")
            assert done.returncode == 0, (number, done.stderr)
        assert copy.read("/metrics/block") == data


@pytest.mark.deep
def test_small_files_in_deleted_directories_give_way(tmp_path):
    with cluster_on_small_disks(tmp_path, nodes=1) as (cluster, fs, _):
        fs.buckets.create("metrics")
        for number in range(200):
            with fs.transaction() as tx:
                for name in range(25):
                    tx.write(f"/metrics/{number}/{name}", os.urandom(30_000), parents=True)
            fs.remove(f"/metrics/{number}", recursive=True)
            wait_for_space(fs)
        with pytest.raises(Pruned) as error:
            fs.trash.restore("/metrics/0")
        partial = run_raftfs(cluster, *error.value.detail.split("`")[1].split()[1:], "/metrics/0")
        assert partial.returncode == 3
        assert "/metrics/0/1" in partial.stderr
