"""An application that compacts its data writes more than the disks hold, and the cluster keeps working."""

import json
import os
import shutil
import time
from contextlib import ExitStack, closing, contextmanager
from functools import partial

import boto3
import pytest

from raftfs.errors import Pruned, StorageFull
from raftfs.server.service.garbage_collection.shortage_policy import EXPENDABLE_SHORTAGE_S_MIN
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


def retry_while_full(write):
    """A burst can fill disks of this size before there is evidence for pruning."""

    def is_accepted():
        try:
            write()
        except StorageFull:
            return False
        return True

    wait_until("an accepted write", is_accepted, 90)


def compact(fs, s3, numbers, pause_s=0.0):
    """Replace the bucket's only block again and again. Return the revision of each block by its path."""
    revisions = {}
    for number in numbers:
        path = f"/metrics/{number}/block"
        retry_while_full(partial(fs.write, path, os.urandom(BLOCK_BYTES), parents=True))
        revisions[path] = fs.revision()
        s3.delete_object(Bucket="metrics", Key=f"{number - 1}/block")
        time.sleep(pause_s)
    return revisions


def is_readable(fs, path, revision):
    try:
        return len(fs.read(path, at=revision)) == BLOCK_BYTES
    except Pruned:
        return False


def history_findings(cluster):
    findings = json.loads(run_raftfs(cluster, "doctor", "--json").stdout)["findings"]
    return [one for one in findings if one["about"] == "history"]


def test_compactor_keeps_writing_and_costs_no_other_history_across_a_failover(tmp_path):
    with cluster_on_small_disks(tmp_path, nodes=3) as (cluster, fs, s3):
        s3.create_bucket(Bucket="metrics")
        protected = compact(fs, s3, [0])
        fs.snapshots.create("first-block")
        s3.create_bucket(Bucket="documents")
        fs.write("/documents/report", os.urandom(BLOCK_BYTES), parents=True)
        protected["/documents/report"] = fs.revision()
        fs.remove("/documents/report")

        revisions = compact(fs, s3, range(1, 45), pause_s=0.3)
        assert any("metrics was pruned for space" in one["what"] for one in history_findings(cluster))
        cluster.kill(cluster.leader())
        retry_while_full(partial(fs.mkdir, "/after-the-failover"))
        revisions |= compact(fs, s3, range(45, 75), pause_s=0.3)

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
        advised = run_raftfs(cluster, *finding["do"].split("`")[1].split()[1:])
        assert advised.returncode == 0, advised.stderr
        wait_until("pruning", lambda: not is_readable(fs, "/metrics/0/block", revisions["/metrics/0/block"]))
        wait_until("accepted writes", lambda: not fs.admin.cluster.status().members[0].full)

        # Newest first, so that a further step of pruning cannot overtake these reads.
        readable = [is_readable(fs, path, revision) for path, revision in reversed(revisions.items())]
        assert readable == sorted(readable, reverse=True)
        assert readable[1]
        assert not readable[-1]
        s3.put_object(Bucket="metrics", Key="new", Body=b"accepted")

        cluster.stop("n1")
        cluster.start("n1")
        assert_pruning_is_explained(cluster, fs, revisions["/metrics/0/block"])


def assert_pruning_is_explained(cluster, fs, revision):
    notice = "the history of the bucket metrics was pruned for space, up to 20"
    with pytest.raises(Pruned, match=notice):
        fs.trash.restore("/metrics/0/block", parents=True)
    assert [one.bucket for one in fs.trash.list("/").pruned_histories] == ["metrics"]
    for command in (
        "doctor",
        f"trash restore /metrics/0/block --revision {revision}",
        f"trash restore /metrics/0 --revision {revision}",
        f"snapshot restore /metrics --revision {revision} --dry-run",
    ):
        done = run_raftfs(cluster, *command.split())
        assert notice in " ".join((done.stdout + done.stderr).split()), command


@pytest.mark.deep
def test_low_disk_is_reported_and_does_not_shorten_the_read_window(tmp_path):
    with cluster_on_small_disks(tmp_path, nodes=1) as (cluster, fs, _):
        fs.buckets.create("models")
        data = os.urandom(24 * MIB)
        fs.write("/models/large", data)
        fs.remove("/models/large")
        assert not history_findings(cluster)
        other_bytes = shutil.disk_usage(cluster.data_dir("n1")).free + RESERVE_BYTES - DISK_BYTES * 13 // 100
        (cluster.data_dir("n1") / "other").write_bytes(bytes(other_bytes))
        wait_until("the warning", lambda: history_findings(cluster))
        time.sleep(EXPENDABLE_SHORTAGE_S_MIN + 4)
        fs.trash.restore("/models/large")
        assert fs.read("/models/large") == data


@pytest.mark.deep
def test_standby_with_a_small_disk_keeps_up_with_a_compactor(tmp_path):
    with (
        cluster_on_small_disks(tmp_path, nodes=1) as (standby, copy, _),
        run_cluster(nodes=1) as source,
        source.client() as fs,
    ):
        fs.buckets.create("metrics")
        replicate = ("replicate", "run", "--from", source.url, "--to", standby.url, "--once")
        for _ in range(16):
            data = os.urandom(4 * BLOCK_BYTES)
            fs.write("/metrics/block", data)
            wait_until("replication", lambda: run_raftfs(source, *replicate).returncode == 0, 90)
        assert copy.read("/metrics/block") == data


@pytest.mark.deep
def test_small_files_in_deleted_directories_give_way(tmp_path):
    with cluster_on_small_disks(tmp_path, nodes=1) as (cluster, fs, _):
        fs.buckets.create("metrics")

        def write_directory(number):
            with fs.transaction() as tx:
                for name in range(25):
                    tx.write(f"/metrics/{number}/{name}", os.urandom(30_000), parents=True)

        for number in range(200):
            retry_while_full(partial(write_directory, number))
            retry_while_full(partial(fs.remove, f"/metrics/{number}", recursive=True))
        with pytest.raises(Pruned) as error:
            fs.trash.restore("/metrics/0")
        restored = run_raftfs(cluster, *error.value.detail.split("`")[1].split()[1:], "/metrics/0")
        assert restored.returncode == 3
        assert "/metrics/0/1" in restored.stderr
