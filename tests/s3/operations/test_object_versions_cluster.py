"""Object versions on a three-node cluster, including leader failures."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import boto3
import pytest
from botocore.config import Config

from raftfs import LocalCluster
from tests.s3.operations import test_object_versions as one

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(s3=True) as cluster:
        yield cluster


@pytest.fixture
def s3(cluster: LocalCluster) -> Any:
    said = cluster.s3_environment
    return boto3.client(
        "s3", endpoint_url=said["AWS_ENDPOINT_URL"], region_name="us-east-1",
        aws_access_key_id=said["AWS_ACCESS_KEY_ID"], aws_secret_access_key=said["AWS_SECRET_ACCESS_KEY"],
        config=Config(retries={"max_attempts": 0}, read_timeout=120),
    )  # fmt: skip


def bucket(s3: Any, name: str) -> str:
    s3.create_bucket(Bucket=name)
    one.switch(s3, name, "Enabled")
    return name


def test_the_life_of_versions(s3: Any) -> None:
    one.test_an_old_version_goes_and_the_one_before_the_latest_comes_back(s3, bucket(s3, "old-versions"))
    one.test_markers_come_and_go(s3, bucket(s3, "markers"))
    one.test_what_never_was(s3, bucket(s3, "nothing"))


def test_leaders_that_die_meanwhile(s3: Any, cluster: LocalCluster) -> None:
    name = bucket(s3, "leaders")
    with ThreadPoolExecutor(3) as pool:
        working = [pool.submit(one.work, s3, name, seed, 150) for seed in range(3)]
        for _ in range(2):
            leader = cluster.leader()
            cluster.kill(leader)
            cluster.wait_ready()
            cluster.start(leader)
        done = [each.result() for each in working]
    assert sum(map(len, done)) > 100, "most of it was done"
    one.check_work(s3, name, done, all_known=False)
