"""Real servers whose node has stopped, under requests that do not wait for each other."""

import asyncio
import itertools
import os
import ssl
from collections.abc import Iterator
from contextlib import AsyncExitStack
from urllib.parse import urlsplit

import boto3
import pytest
from botocore.config import Config

from bench.machine import peak_rss_bytes
from bench.open_loop import Exchange, Generator, Outcome
from bench.signing import Signer
from raftfs.testing import LocalCluster
from tests.support.clusters import WAIT_S_MAX, run_cluster

BODY = os.urandom(200_000)


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with run_cluster(nodes=1, s3=True) as cluster:
        yield cluster


def put_head(signer: Signer, host: str, target: str, size: int) -> bytes:
    headers = {"Host": host, "Content-Length": size} | signer.headers("PUT", target, "UNSIGNED-PAYLOAD")
    lines = [f"PUT {target} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""]
    return "\r\n".join(lines).encode()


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
        return Exchange(put_head(signer, urlsplit(url).netloc, f"/data/load/{next(numbers)}", len(BODY)), BODY)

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


async def test_hundreds_of_tls_connections_hold_little_memory() -> None:
    count, body = 400, bytes(500_000)
    with run_cluster(nodes=1, s3=True, tls=True) as cluster, cluster.client() as fs:
        fs.mkdir("/data")
        variables, pid = cluster.s3_environment, cluster.pid("s3")
        assert pid is not None
        url = urlsplit(variables["AWS_ENDPOINT_URL"])
        signer = Signer(url.netloc, variables["AWS_ACCESS_KEY_ID"], variables["AWS_SECRET_ACCESS_KEY"])
        context = ssl.create_default_context(cafile=cluster.ca)
        before = peak_rss_bytes(pid)
        async with AsyncExitStack() as stack:
            for _ in range(count):
                reader, writer = await asyncio.open_connection(url.hostname, url.port, ssl=context)
                stack.callback(lambda one: one.transport.abort(), writer)  # a dropped writer closes its connection
                writer.write(put_head(signer, url.netloc, "/data/key", len(body)) + body)
                assert (await reader.readline()).startswith(b"HTTP/1.1 200 ")
            assert peak_rss_bytes(pid) - before < count * 450_000  # with large buffers only, 650,000 each
