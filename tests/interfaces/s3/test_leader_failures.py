"""boto3 against a real cluster whose leaders are killed. tests/system/s3_clients has the other clients."""

import base64
import hashlib
import io
import os
import random
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import boto3
import pytest
from boto3.s3.transfer import TransferConfig
from botocore.config import Config
from botocore.exceptions import ClientError

from raftfs import LocalCluster
from raftfs.client.http.uploading.upload_relay import RELAYED_PARTS_BYTES_MAX

pytestmark = pytest.mark.cluster

LARGE = random.Random(1).randbytes(9_600_000)  # two parts at most clients' default size


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(s3=True) as cluster:
        yield cluster


def connect(cluster: LocalCluster, attempts: int) -> Any:
    """Return a boto3 client that makes at most ``attempts`` attempts per request."""
    found = cluster.s3_environment
    return boto3.client(
        "s3",
        endpoint_url=found["AWS_ENDPOINT_URL"],
        region_name=found["AWS_REGION"],
        aws_access_key_id=found["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=found["AWS_SECRET_ACCESS_KEY"],
        config=Config(retries={"total_max_attempts": attempts}),
    )


def put_stream(s3: Any, bucket: str, pieces: Iterator[bytes], size: int, md5: bytes) -> None:
    """Send one PutObject request, without retries."""
    fields = {"Bucket": bucket, "Key": "large", "ContentType": "a/b", "ContentMD5": base64.b64encode(md5).decode()}
    headers = {"Content-Length": str(size), "Content-Type": "a/b", "Content-MD5": fields["ContentMD5"]}
    url = s3.generate_presigned_url("put_object", fields)
    urllib.request.urlopen(urllib.request.Request(url, pieces, headers, method="PUT")).close()


@pytest.mark.deep
def test_large_put_survives_a_leader_failure_in_its_second_part(cluster: LocalCluster) -> None:
    s3, data = connect(cluster, 1), os.urandom(RELAYED_PARTS_BYTES_MAX // 2 + 30_000_000)
    s3.create_bucket(Bucket="relayed")
    leader = cluster.leader()

    def pieces() -> Iterator[bytes]:
        yield data[:-1000]
        cluster.kill(leader)
        yield data[-1000:]

    put_stream(s3, "relayed", pieces(), len(data), hashlib.md5(data).digest())
    cluster.start(leader)
    assert s3.get_object(Bucket="relayed", Key="large")["Body"].read() == data


def test_large_put_with_a_wrong_digest_creates_no_object(cluster: LocalCluster) -> None:
    s3 = connect(cluster, 1)
    s3.create_bucket(Bucket="digests")
    with pytest.raises(urllib.error.HTTPError) as caught:
        put_stream(s3, "digests", iter([LARGE]), len(LARGE), hashlib.md5(LARGE[:-1]).digest())
    with caught.value as response:
        assert b"BadDigest" in response.read()
    assert s3.list_objects_v2(Bucket="digests")["KeyCount"] == 0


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
