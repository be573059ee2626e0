"""Sites are upgraded one at a time, so standbys and backups must work between the previous release and this one."""

import json
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import boto3
import pytest

from raftfs.compatibility.formats import Since
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command
from tests.support.clusters import wait_until
from tests.support.releases import extract_release

SECRET = "the application's secret"
POLICY = json.dumps({"Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::photos/*"}]})


@contextmanager
def site(directory: Path, program: Sequence[str], format: int) -> Iterator[LocalCluster]:
    cluster = LocalCluster(nodes=1, dir=directory, s3=True)
    try:
        for name in cluster.servers:
            cluster.start(name, wait=False, program=program)
        cluster.wait_ready()
        with cluster.client() as fs:
            wait_until("the data format", lambda: fs.admin.cluster.status().format == format)
        yield cluster
    finally:
        cluster.down()


def application(cluster: LocalCluster) -> closing[Any]:
    keys = {"aws_access_key_id": "app", "aws_secret_access_key": SECRET}
    return closing(boto3.client("s3", endpoint_url=cluster.url_of("s3"), region_name="us-east-1", **keys))


def store_two_versions(cluster: LocalCluster) -> str:
    """Write as a user's service account, and return the ID of the noncurrent version."""
    with cluster.client() as fs:
        fs.buckets.create("photos", versioning="Enabled")
        fs.buckets.create("cache", tags={"team": "web"})  # from format 8 on, its history is expendable
        fs.admin.policies.set("photos", POLICY)
        fs.admin.users.set("alice", secret="alice's secret", policies=["photos"])
        fs.admin.service_accounts.create("app", SECRET, parent="alice")
    with application(cluster) as s3:
        version_id = s3.put_object(Bucket="photos", Key="cat", Body=b"first")["VersionId"]
        s3.put_object(Bucket="photos", Key="cat", Body=b"second")
    return str(version_id)


def run(program: Sequence[str], *words: object) -> str:
    done = subprocess.run([*program, *map(str, words)], capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.sample(1)
@pytest.mark.parametrize("method", ["standby", "backup"])
@pytest.mark.parametrize("releases", ["new-old-old", "old-new-new", "new-new-old", "old-old-new"])
def test_application_reads_its_version_from_a_copy(releases: str, method: str, tmp_path: Path) -> None:
    """``releases``: those of the source, of the command that copies, and of the target."""
    formats = {"old": FORMAT_VERSION - 1, "new": FORMAT_VERSION}
    programs = {"old": extract_release(formats["old"], tmp_path / "old").program, "new": raftfs_command()}
    first, copier, second = releases.split("-")
    command = programs[copier]
    with (
        site(tmp_path / "source", programs[first], formats[first]) as source,
        site(tmp_path / "target", programs[second], formats[second]) as target,
    ):
        version_id = store_two_versions(source)
        if method == "standby":
            run(command, "replicate", "run", "--from", source.url, "--to", target.url, "--once")
        else:
            backups = tmp_path / "backups"
            recipient = run(command, "backup", "keygen", tmp_path / "key").strip()
            run(command, "backup", "create", backups, "--recipient", recipient, "--endpoint", source.url)
            run(command, "backup", "restore", backups, "--identity", tmp_path / "key", "--endpoint", target.url)
        with target.client() as fs:
            assert fs.buckets.show("cache").tags == {"team": "web"}
        with application(target) as s3:
            assert s3.get_object(Bucket="photos", Key="cat", VersionId=version_id)["Body"].read() == b"first"


def test_new_gateway_and_command_manage_the_buckets_of_an_old_cluster(tmp_path: Path) -> None:
    old = Since.EXPENDABLE_HISTORY - 1
    with site(tmp_path / "site", extract_release(old, tmp_path / "old").program, old) as cluster:
        cluster.stop("s3")
        cluster.start("s3", program=raftfs_command())
        with cluster.client() as fs:
            fs.admin.users.set("app", secret=SECRET, policies=["readwrite"])
            with application(cluster) as s3:
                s3.create_bucket(Bucket="photos")
            (bucket,) = fs.buckets.list(history_bytes=True)
        assert (bucket.name, bucket.expendable_history, bucket.history_bytes) == ("photos", None, None)
