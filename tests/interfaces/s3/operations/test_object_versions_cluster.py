"""Object versions on a three-node cluster, including leader failures."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import boto3
import pytest
from botocore.config import Config

from raftfs import LocalCluster
from tests.interfaces.s3.operations.version_checks import (
    check_delete_markers,
    check_deleting_the_latest_version,
    check_deleting_unknown_versions,
    check_workload,
    run_random_workload,
)
from tests.interfaces.s3.operations.versioned_buckets import set_versioning

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(s3=True) as cluster:
        yield cluster


@pytest.fixture
def s3(cluster: LocalCluster) -> Any:
    environment = cluster.s3_environment
    return boto3.client(
        "s3",
        endpoint_url=environment["AWS_ENDPOINT_URL"],
        region_name="us-east-1",
        aws_access_key_id=environment["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=environment["AWS_SECRET_ACCESS_KEY"],
        config=Config(retries={"max_attempts": 0}, read_timeout=120),
    )


def versioned_bucket(s3: Any, name: str) -> str:
    s3.create_bucket(Bucket=name)
    set_versioning(s3, name, "Enabled")
    return name


def test_version_lifecycle_works_on_three_nodes(s3: Any) -> None:
    check_deleting_the_latest_version(s3, versioned_bucket(s3, "old-versions"))
    check_delete_markers(s3, versioned_bucket(s3, "markers"))
    check_deleting_unknown_versions(s3, versioned_bucket(s3, "nothing"))


def test_versions_stay_consistent_while_leaders_are_killed(s3: Any, cluster: LocalCluster) -> None:
    name = versioned_bucket(s3, "leaders")
    with ThreadPoolExecutor(3) as pool:
        working = [pool.submit(run_random_workload, s3, name, seed, 150) for seed in range(3)]
        for _ in range(2):
            leader = cluster.leader()
            cluster.kill(leader)
            cluster.wait_ready()
            cluster.start(leader)
        done = [each.result() for each in working]
    assert sum(map(len, done)) > 100, "most of it was done"
    check_workload(s3, name, done, all_known=False)
