"""Replicates a cluster to an S3 bucket, and reads what the bucket contains."""

import asyncio
import random
from collections.abc import AsyncIterator

import pytest

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.copying.replication import ScheduledRateLimit
from raftfs.copying.replication.bucket import Bucket, follow_to_bucket
from tests.copying.replication.fake_s3_provider import running_provider
from tests.copying.replication.standby_checker import read_tree
from tests.fault_injection.in_memory.cluster import InProcessCluster

ONE_CHUNK_ONLY = [ScheduledRateLimit(10)]  # the first chunk is sent immediately; a second would wait for days

MEDIUM, LARGE = 70_000, 2 * limits.CHUNK_BYTES + 5


@pytest.fixture
async def source(tmp_path) -> AsyncIterator[AsyncClient]:
    async with InProcessCluster(tmp_path, nodes=1) as cluster, AsyncClient(cluster.urls[0]) as client:
        yield client


async def catch_up(source, target, roots=("/",), **options):
    async with asyncio.timeout(120):
        return await follow_to_bucket(source, target, roots, once=True, **options)


async def read_objects(target: Bucket) -> dict:
    """Return the bucket's objects as files and empty directories, by path."""
    found, keys = {}, [key async for page in target.list_key_pages(target.prefix) for key in page]
    for key in keys:
        path = "/" + key.removeprefix(target.prefix).rstrip("/")
        if not key.endswith("/") and path != "/.raftfs-follow.json":
            response = await target.call("get_object", Key=key)
            labels = {
                name: text for name, text in response["Metadata"].items() if name not in ("mtime", "raftfs-digest")
            }
            found[path] = ("file", response["ContentType"], labels, response["Body"])
        elif key.endswith("/") and not any(other != key and other.startswith(key) for other in keys):
            found[path] = None
    return found


async def expected_objects(source, roots=("/",)) -> dict:
    found = await read_tree(source, roots)
    return {
        path: entry if entry[0] == "file" else None
        for path, entry in found.items()
        if path != "/" and not any(other.startswith(f"{path}/") for other in found)
    }


@pytest.fixture
def provider(monkeypatch):
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")  # boto3's own retries would only slow the tests down
    with running_provider() as provider:
        yield provider


@pytest.fixture
def target(provider):
    with provider.connect() as bucket:
        yield bucket


def random_bytes(seed: int, size: int = MEDIUM) -> bytes:
    return random.Random(seed).randbytes(size)
