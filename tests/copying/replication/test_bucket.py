"""Replication to a bucket. The provider is the S3 gateway of another cluster."""

import asyncio
import json
import random
from contextlib import suppress

import pytest

from raftfs import errors, limits
from raftfs.client import AsyncClient, Slice
from raftfs.copying.replication import ScheduledRateLimit
from raftfs.copying.replication.bucket import Bucket, follow_to_bucket, promote_bucket, read_record
from tests.copying.replication.bucket_targets import ONE_CHUNK_ONLY, catch_up, expected_objects, read_objects, source
from tests.copying.replication.standby_checker import EXPECTED_ERRORS, add_random_operation
from tests.interfaces.s3.conftest import bucket, run_endpoint, s3  # noqa: F401

__all__ = ["source"]  # a fixture

CHUNK = limits.CHUNK_BYTES


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory):
    yield from run_endpoint(tmp_path_factory)


def connect(endpoint, url: str) -> Bucket:
    keys = {"aws_access_key_id": endpoint.key, "aws_secret_access_key": endpoint.secret}
    return Bucket(url, endpoint_url=endpoint.url, region_name="us-east-1", **keys)


@pytest.fixture
def target(endpoint, bucket):  # noqa: F811
    with connect(endpoint, f"s3://{bucket}/copy") as made:
        yield made


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.deep) for seed in range(1, 30))])
async def test_bucket_matches_the_source_after_random_changes_and_interruptions(source, target, seed):
    rng, roots = random.Random(seed), ("/b",) if seed % 3 == 2 else ("/",)
    for _ in range(4):
        for _ in range(25):
            with suppress(*EXPECTED_ERRORS):
                async with source.transaction() as txn:
                    for _ in range(rng.choice([1, 1, 2, 4])):
                        add_random_operation(txn, rng)
        with suppress(TimeoutError):
            await asyncio.wait_for(follow_to_bucket(source, target, roots), rng.uniform(0.05, 0.3))
        await asyncio.sleep(0.2)  # let the requests in its threads finish
        for lease in await source.leases.list():
            await source.leases.release(lease.name)
        await catch_up(source, target, roots)
        assert await read_objects(target) == await expected_objects(source, roots)


async def test_bucket_with_a_default_retention_follows_renames_and_deletions(endpoint, source, target, bucket):  # noqa: F811
    endpoint.fs.admin.retention.enable(f"/{bucket}", "compliance", days=1)
    await source.write("/d/file", b"1", parents=True)
    await source.mkdir("/empty")
    await catch_up(source, target)
    await source.rename("/d", "/e")
    await source.rmdir("/empty")
    await source.write("/d", b"a file instead of the directory")
    assert (await catch_up(source, target)).left_out == {}
    assert await read_objects(target) == await expected_objects(source)


async def test_bytes_already_in_the_bucket_are_copied_instead_of_uploaded(source, target):
    data = random.Random(1).randbytes(4 * CHUNK + 5)
    await source.write("/d/big", data, parents=True)
    await source.write("/d/medium", data[: CHUNK + 1])
    await catch_up(source, target)
    await source.rename("/d", "/e")
    await source.copy("/e/medium", "/copy")
    await catch_up(source, target, rates=ONE_CHUNK_ONLY)
    await source.set_metadata("/e/big", {"label": "new"})
    await catch_up(source, target, rates=ONE_CHUNK_ONLY)
    await source.compose("/e/big", [Slice("/e/big", 0, 4 * CHUNK), b"other end"])
    await catch_up(source, target, rates=ONE_CHUNK_ONLY)
    assert await read_objects(target) == await expected_objects(source)


async def test_next_replicator_resumes_a_multipart_upload(source, target):
    await source.write("/big", random.Random(2).randbytes(3 * CHUNK))
    async with asyncio.timeout(120), asyncio.TaskGroup() as tasks:
        first = tasks.create_task(follow_to_bucket(source, target, jobs=1, rates=[ScheduledRateLimit(2 * CHUNK)]))
        parts = []
        while not parts:
            for upload in (await target.call("list_multipart_uploads")).get("Uploads", ()):
                upload_args = {"Key": upload["Key"], "UploadId": upload["UploadId"]}
                parts = (await target.call("list_parts", **upload_args)).get("Parts")
        first.cancel()
    await catch_up(source, target, rates=ONE_CHUNK_ONLY)
    assert await read_objects(target) == await expected_objects(source)


async def test_unusual_names_and_metadata_are_replicated_or_reported_as_skipped(source, target):
    odd = {"Plain": "ü  x", "s3:tags": "a=b", "under_score": "as  it is", "empty": ""}
    await source.write("/a b+c%20/ü?#&.txt", b"x", metadata=odd, content_type="text/plain", parents=True)
    await source.write(long := "/" + "/".join(["n" * 250] * 5), b"x", parents=True)
    await source.write("/labelled", b"x", metadata={"label": "x" * 3000})
    assert (await catch_up(source, target)).left_out.keys() == {long, "/labelled"}
    _, kind, metadata, data = (await read_objects(target))["/a b+c%20/ü?#&.txt"]
    assert (await target.call("get_object_tagging", Key="copy/a b+c%20/ü?#&.txt"))["TagSet"] == [
        {"Key": "a", "Value": "b"}
    ]
    del odd["s3:tags"]
    assert (kind, data, json.loads(metadata.pop("raftfs-metadata")) | metadata) == ("text/plain", b"x", odd)
    await source.set_metadata("/labelled", {"label": None})
    await source.remove("/" + "n" * 250, recursive=True)
    assert (await catch_up(source, target)).left_out == {}
    assert (await read_objects(target)).keys() == {"/a b+c%20/ü?#&.txt", "/labelled"}


async def test_unrelated_or_promoted_bucket_is_not_overwritten(source, target, endpoint):
    await target.call("put_object", Key="copy/own", Body=b"only copy")
    with pytest.raises(errors.Conflict, match="copy/own, which replication would destroy"):
        await catch_up(source, target)
    await source.write("/team/f", b"before", parents=True)
    revision = (await catch_up(source, target, ["/team"])).marker.revision
    await promote_bucket(target)
    await source.remove("/team", recursive=True)
    assert await follow_to_bucket(source, target, ["/team"]) == await read_record(target)
    with pytest.raises(errors.Conflict, match="was promoted"):
        await catch_up(source, target, ["/team"])
    assert ((await read_record(target)).marker.revision, (await read_objects(target)).keys()) == (
        revision,
        {"/own", "/team/f"},
    )
    with connect(endpoint, "s3://no-such-bucket") as missing, pytest.raises(errors.ConfigError, match="create the"):
        await catch_up(source, missing)
    async with AsyncClient._from_options(endpoint.fs.options) as provider:
        with (
            connect(endpoint, f"s3://{target.name}/loop") as own,
            pytest.raises(errors.Conflict, match="is stored inside"),
        ):
            await catch_up(provider, own)
