"""boto3 against a real cluster whose leaders are killed. tests/system/s3_clients has the other clients."""

from __future__ import annotations

import io
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import boto3
import pytest
from boto3.s3.transfer import TransferConfig
from botocore.config import Config
from botocore.exceptions import ClientError

from raftfs import LocalCluster

pytestmark = pytest.mark.cluster

LARGE = b"".join(b"%08d" % number for number in range(1_200_000))  # two parts at most clients' default size


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(s3=True) as cluster:
        yield cluster


def connect(cluster: LocalCluster, attempts: int) -> Any:
    """Return a boto3 client that makes at most ``attempts`` attempts per request."""
    found = cluster.s3_environment
    return boto3.client(
        "s3", endpoint_url=found["AWS_ENDPOINT_URL"], region_name=found["AWS_REGION"],
        aws_access_key_id=found["AWS_ACCESS_KEY_ID"], aws_secret_access_key=found["AWS_SECRET_ACCESS_KEY"],
        config=Config(retries={"total_max_attempts": attempts}),
    )  # fmt: skip


def test_puts_and_multipart_uploads_survive_leader_failures(cluster: LocalCluster) -> None:
    """Small puts need no client retries, multipart uploads continue, and exactly one of two racing creates wins."""
    s3 = connect(cluster, 1)
    s3.create_bucket(Bucket="deaths")
    parts = TransferConfig(multipart_threshold=5 << 20, multipart_chunksize=5 << 20, max_concurrency=2)

    def try_create(body: bytes) -> bytes | None:
        client = connect(cluster, 1)
        try:
            client.put_object(Bucket="deaths", Key=f"race/{iteration}", Body=body, IfNoneMatch="*")
        except ClientError as error:
            if error.response["Error"]["Code"] != "PreconditionFailed":
                raise
            return None
        return body

    with cluster.killing_leaders(every_s=1.0) as killed, ThreadPoolExecutor(2) as pool:
        iteration = 0
        while len(killed) < 3:
            iteration += 1
            s3.put_object(Bucket="deaths", Key=f"small/{iteration}", Body=b"%d" % iteration)
            won = [body for body in pool.map(try_create, (b"one", b"other")) if body is not None]
            assert [s3.get_object(Bucket="deaths", Key=f"race/{iteration}")["Body"].read()] == won
            connect(cluster, 5).upload_fileobj(io.BytesIO(LARGE), "deaths", "large", Config=parts)
            assert s3.get_object(Bucket="deaths", Key="large")["Body"].read() == LARGE
    for number in range(1, iteration + 1):
        assert s3.get_object(Bucket="deaths", Key=f"small/{number}")["Body"].read() == b"%d" % number
