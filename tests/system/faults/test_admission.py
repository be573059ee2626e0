"""Real servers whose node has stopped, under requests that do not wait for each other."""

from __future__ import annotations

import asyncio
import itertools
import os
from collections.abc import Iterator
from urllib.parse import urlsplit

import boto3
import pytest
from botocore.config import Config

from bench.open_loop import Exchange, Generator, Outcome
from bench.signing import Signer
from raftfs.testing import LocalCluster
from tests.support.clusters import WAIT_S_MAX, run_cluster

BODY = os.urandom(200_000)


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with run_cluster(nodes=1, s3=True) as cluster:
        yield cluster


async def test_sdk_retries_a_rejection_and_rejected_puts_store_nothing(cluster: LocalCluster) -> None:
    variables = cluster.s3_environment
    url, keys = variables["AWS_ENDPOINT_URL"], (variables["AWS_ACCESS_KEY_ID"], variables["AWS_SECRET_ACCESS_KEY"])
    config = Config(retries={"mode": "standard", "total_max_attempts": 20})
    s3 = boto3.Session(*keys, region_name="us-east-1").client("s3", endpoint_url=url, config=config)
    s3.create_bucket(Bucket="data")
    s3.put_object(Bucket="data", Key="first", Body=BODY)
    codes = []
    s3.meta.events.register("response-received", lambda parsed_response, **_: codes.append(str(parsed_response)))
    signer, numbers = Signer(urlsplit(url).netloc, *keys), itertools.count()

    def next_put() -> Exchange:
        target = f"/data/load/{next(numbers)}"
        headers = {"Host": urlsplit(url).netloc, "Content-Length": len(BODY)}
        headers |= signer.headers("PUT", target, "UNSIGNED-PAYLOAD")
        lines = [f"PUT {target} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""]
        return Exchange("\r\n".join(lines).encode(), BODY)

    generator = Generator(url, next_put)
    cluster.pause("n1")
    try:
        async with asyncio.timeout(WAIT_S_MAX):
            while not any(one.outcome is Outcome.REJECTED for one in generator.records):
                await generator.run_open_loop(60, 0.2)
            putting = asyncio.create_task(asyncio.to_thread(s3.put_object, Bucket="data", Key="sdk", Body=BODY))
            while not any("SlowDown" in code for code in codes):
                await generator.run_open_loop(60, 0.2)
    finally:
        cluster.resume("n1")
    await generator.finish()
    assert (await putting)["ResponseMetadata"]["RetryAttempts"] >= 1
    assert s3.get_object(Bucket="data", Key="sdk")["Body"].read() == BODY
    # On a very busy machine, an admitted put may reach its deadline before the node resumes.
    failures = [one.detail for one in generator.records if one.outcome is Outcome.FAILED]
    assert all(detail.startswith("status 500") for detail in failures)
    completed = sum(one.outcome is Outcome.COMPLETED for one in generator.records)
    with cluster.client() as fs:
        assert completed <= len(list(fs.list("/data/load"))) <= completed + len(failures)
    assert "overloaded: medium uploads" in cluster.log_tail("s3", 1000)
    s3.close()
