"""On a really full disk, the commands say what uses it, and following their advice makes writes possible again."""

import json
import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from raftfs.errors import StorageFull
from raftfs.testing import LocalCluster
from tests.support.clusters import run_cluster, run_raftfs, wait_until
from tests.support.host_resources import MIB, fill_disk
from tests.support.small_disks import small_disk

DESTRUCTIVE_ADVICE = ("history_age_s", "delete files", "trash empty")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """Each test leaves the disk nearly empty again."""
    directory = tmp_path_factory.mktemp("full") / "cluster"
    (directory / "n1" / "data").mkdir(parents=True)
    options = {"s3": True, "auth": True, "chunk_grace_s": 2, "collect_period_s": 0.3, "reserve_bytes": 4 * MIB}
    with small_disk(directory / "n1" / "data", 48 * MIB), run_cluster(directory, nodes=1, **options) as cluster:
        yield cluster


def usage(cluster: LocalCluster) -> tuple[dict[str, int], str]:
    """Return the bytes of each use, and the advice."""
    [member] = json.loads(run_raftfs(cluster, "cluster", "capacity", "--json").stdout)["usage"]
    return {use["kind"]: use["bytes"] for use in member["uses"]}, "\n".join(member["advice"])


def is_full(cluster: LocalCluster) -> bool:
    with cluster.client() as fs:
        return bool(fs.admin.cluster.status().members[0].full)


def fill(cluster: LocalCluster, write: Callable[[int, bytes], object]) -> None:
    with suppress(StorageFull, BotoCoreError, ClientError):
        for number in range(1, 50):
            write(number, os.urandom(3 * MIB))
    wait_until("a full disk", lambda: is_full(cluster))


def wait_until_writable(cluster: LocalCluster) -> None:
    wait_until("free space", lambda: not is_full(cluster))
    with cluster.client() as fs:
        fs.write("/again", os.urandom(100_000))


def s3_client(cluster: LocalCluster) -> Any:
    found = cluster.s3_environment
    return boto3.client(
        "s3",
        endpoint_url=found["AWS_ENDPOINT_URL"],
        aws_access_key_id=found["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=found["AWS_SECRET_ACCESS_KEY"],
        region_name="us-east-1",
        config=Config(retries={"total_max_attempts": 1}),
    )


def test_multipart_upload_that_fills_the_disk_is_named_and_aborted(cluster: LocalCluster) -> None:
    s3 = s3_client(cluster)
    s3.create_bucket(Bucket="data")
    with cluster.client() as fs:
        fs.write("/replaced", os.urandom(6 * MIB))
        fs.write("/replaced", b"")
        writer = fs.admin.tokens.create("writer", ["writer:/"])
    s3.create_multipart_upload(Bucket="data", Key="other")
    where = {"Bucket": "data", "Key": "big"}
    where["UploadId"] = s3.create_multipart_upload(**where)["UploadId"]
    fill(cluster, lambda number, data: s3.upload_part(**where, PartNumber=number, Body=data))
    stored = sum(part["Size"] for part in s3.list_parts(**where)["Parts"])

    with cluster.client() as fs, pytest.raises(StorageFull, match="raftfs cluster capacity") as rejected:
        fs.write("/rejected", b"x")
    report = json.loads(run_raftfs(cluster, "doctor", "--json").stdout)
    [finding] = [one for one in report["findings"] if one["about"] == "disk"]
    assert finding["do"].startswith("unfinished uploads use")
    assert "raftfs uploads abort --idle" in finding["do"]
    assert not any(words in finding["do"] + rejected.value.detail.lower() for words in DESTRUCTIVE_ADVICE)
    assert report["transfers"] == {"served_by": [], "not_checked": ["the disk of n1 has too little free space"]}
    assert {use["kind"]: use["bytes"] for use in report["usage"][0]["uses"]}["uploads"] == stored
    shown = run_raftfs(cluster, "cluster", "capacity", token=writer).stdout
    assert "only to administrators" in shown
    assert "unfinished uploads" not in shown

    listed = json.loads(run_raftfs(cluster, "uploads", "list", "--json").stdout)["uploads"]
    assert [(one["path"], one["bytes"]) for one in listed] == [("/data/big", stored), ("/data/other", 0)]
    assert "aborted 0 uploads (0 B); kept 2" in run_raftfs(cluster, "uploads", "abort", "--idle", "1h").stdout
    assert "would abort 2 uploads" in run_raftfs(cluster, "uploads", "abort", "--idle", "0", "--dry-run").stdout
    assert "aborted 1 upload" in run_raftfs(cluster, "uploads", "abort", "--idle", "0", "/data/big").stdout
    assert [one["Key"] for one in s3.list_multipart_uploads(Bucket="data")["Uploads"]] == ["other"]
    wait_until_writable(cluster)
    assert usage(cluster)[0]["uploads"] == 0


def test_advice_leads_from_files_through_a_snapshot_to_the_history(cluster: LocalCluster) -> None:
    with cluster.client() as fs:
        fs.mkdir("/files")
        fill(cluster, lambda number, data: fs.write(f"/files/{number}", data))
        fs.snapshots.create("before")
        sizes, advice = usage(cluster)
        history_bytes = sizes["history"]
        assert advice.startswith("files use")
        assert "snapshots would keep" in advice

        names = [entry.path for entry in fs.list("/files")]
        for name in names:
            fs.remove(name)
        sizes, advice = usage(cluster)
        assert sizes["snapshots"] == len(names) * 3 * MIB
        assert advice.startswith("snapshots keep")
        assert "delete files" not in advice

        fs.snapshots.delete("before")
        sizes, advice = usage(cluster)
        assert (sizes["snapshots"], sizes["history"]) == (0, history_bytes + len(names) * 3 * MIB)
        assert "raftfs trash empty" in advice
        assert "history_age_s" in advice

        assert run_raftfs(cluster, "trash", "empty", "/files", "--yes").returncode == 0
        sizes, advice = usage(cluster)
        assert sizes["garbage"] >= len(names) * 3 * MIB
        assert "wait for its collection" in advice
        assert not any(words in advice for words in DESTRUCTIVE_ADVICE)
        fs.admin.cluster.set_settings({"history_age_s": 0})  # only to skip the ten minutes in which reads may finish
    wait_until_writable(cluster)


@pytest.mark.deep
def test_nothing_is_to_be_deleted_if_another_program_fills_the_disk(cluster: LocalCluster) -> None:
    wait_until("garbage collection", lambda: usage(cluster)[0]["garbage"] < MIB)
    ballast = fill_disk(cluster.data_dir("n1"))
    wait_until("a full disk", lambda: is_full(cluster))
    shown = run_raftfs(cluster, "cluster", "capacity").stdout
    ballast.unlink()
    assert "is not data of the store" in shown
    assert not any(words in shown for words in DESTRUCTIVE_ADVICE)
    wait_until_writable(cluster)
