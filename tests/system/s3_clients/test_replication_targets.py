"""Replication to a bucket on a third-party S3 server: MinIO and, in the deep tests, SeaweedFS."""

import random
import uuid
from collections.abc import Iterator

import boto3
import pytest

from raftfs import errors, limits
from raftfs.client import Slice
from raftfs.copying.replication.bucket import Bucket
from tests.copying.replication.bucket_targets import ONE_CHUNK_ONLY, catch_up, expected_objects, read_objects, source  # noqa: F401
from tests.system.s3_clients.servers import minio, running, seaweedfs

# ruff: noqa: F811

CHUNK = limits.CHUNK_BYTES


@pytest.fixture(scope="module", params=[minio, pytest.param(seaweedfs, marks=pytest.mark.deep)])
def server(request, tmp_path_factory) -> Iterator[dict[str, str]]:
    with running(request.param, tmp_path_factory.mktemp("server")) as options:
        yield options


@pytest.fixture(params=["plain", "object lock"])
def target(server, request) -> Iterator[Bucket]:
    s3, name, is_locked = boto3.client("s3", **server), f"b{uuid.uuid4().hex}", request.param == "object lock"
    s3.create_bucket(Bucket=name, ObjectLockEnabledForBucket=is_locked)
    if is_locked:
        rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
        s3.put_object_lock_configuration(
            Bucket=name, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
        )
    with Bucket(f"s3://{name}/copy", **server) as bucket:
        yield bucket


async def replicate(source, target, **options) -> None:
    assert (await catch_up(source, target, **options)).left_out == {}
    found, expected = await read_objects(target), await expected_objects(source)
    assert [path for path in found.keys() | expected.keys() if found.get(path) != expected.get(path)] == []


async def test_replication_uses_multipart_and_server_side_copies_and_repairs_differences(source, target):
    data = random.Random(1).randbytes(4 * CHUNK + 5)
    await source.write("/d/large", data, parents=True)
    await source.write("/d/medium", data[1 : CHUNK + 2])
    await replicate(source, target)
    await source.rename("/d", "/e")
    await source.copy("/e/medium", "/copy")
    await replicate(source, target, rates=ONE_CHUNK_ONLY)  # so the provider must copy
    await source.compose("/e/large", [Slice("/e/large", 0, 4 * CHUNK), b"other end"])
    await replicate(source, target, rates=ONE_CHUNK_ONLY)
    head = await target.head("copy/copy")
    await target.call(
        "put_object",
        Key="copy/copy",
        Body=data[: CHUNK + 1],
        Metadata=head["Metadata"],
        ContentType=head["ContentType"],
    )
    intact = (await target.head("copy/e/large"))["ETag"]
    await replicate(source, target, compare=True)
    assert (await target.head("copy/e/large"))["ETag"] == intact


async def test_headers_and_tags_are_stored_in_the_form_of_s3(source, target):
    headers = {
        "s3:content-encoding": "gzip",
        "s3:content-disposition": 'attachment; filename="a  b"',
        "s3:expires": "Wed, 21 Oct 2037 07:28:00 GMT",
        "user_key": "value",
    }
    await source.write("/page", bytes(70_000), metadata=headers | {"s3:tags": "a=b+c"})
    for tags in ([{"Key": "a", "Value": "b c"}], []):
        assert (await catch_up(source, target)).left_out == {}
        head = await target.head("copy/page")
        found = [
            head["ContentEncoding"],
            head["ContentDisposition"],
            head["ExpiresString"],
            head["Metadata"]["user_key"],
        ]
        assert found == list(headers.values())
        assert (await target.call("get_object_tagging", Key="copy/page"))["TagSet"] == tags
        await source.set_metadata("/page", {"s3:tags": None})


async def test_the_marker_keeps_one_old_version(source, server):
    s3 = boto3.client("s3", **server)
    s3.create_bucket(Bucket="versioned")
    s3.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
    with Bucket("s3://versioned", **server) as bucket:
        for number in range(3):
            await source.write("/.raftfs-follow.json.other", bytes([number]))
            await catch_up(source, bucket)
    keys = [one["Key"] for one in s3.list_object_versions(Bucket="versioned")["Versions"]]
    assert keys == [".raftfs-follow.json"] * 2 + [".raftfs-follow.json.other"] * 3


async def test_unusual_names_log_rotation_and_type_changes_are_replicated(source, target):
    names = ["a b+c%20", "ü?#&=;", "'\"<>", " space ", "dot.", "~*:|", "😀"]
    for number, name in enumerate(names):
        await source.write(f"/{name}/{name}", bytes([number]) * 70_000, parents=True, metadata={"n": str(number)})
        await source.write(f"/log.{number}", bytes([number]) * 70_000)
    await source.mkdir("/empty")
    await source.write("/file", b"")
    await replicate(source, target)
    for number, name in reversed([*enumerate(names)]):
        await source.rename(f"/{name}", f"/{name}2")
        await source.rename(f"/log.{number}", f"/log.{number + 1}")
    await replicate(source, target)
    await source.remove("/file")
    await source.write("/file/inside", b"x", parents=True)
    await source.rmdir("/empty")
    await source.write("/empty", b"x")
    assert (await catch_up(source, target)).left_out == {}
    for key in ("copy/empty", "copy/file/inside"):  # MinIO does not list keys below a name that has old versions
        assert (await target.call("get_object", Key=key))["Body"] == b"x"


async def test_files_that_the_server_rejects_do_not_block_other_files(source, target, server):
    difficult = {
        "/tagged": {f"field{number:02}": "v" * 85 for number in range(20)},
        "/line\nbreak\x01": {},
        "/blank/ /name": {},
        "/dots/.. /x": {},
        "/" + "é" * 127: {},
    }
    difficult["/back\\slash"] = {}
    await source.write("/back/slash", b"other", parents=True)
    await source.write("/parts", b"x", metadata={"s3:partsums": "A" * 2040})
    for path, metadata in difficult.items():
        await source.write(path, b"x", metadata=metadata, parents=True)
    await source.write("/last", b"x")
    left_out = (await catch_up(source, target)).left_out
    assert left_out.keys() <= difficult.keys()
    for path in {*difficult, "/parts", "/last"} - left_out.keys():
        assert (await target.call("get_object", Key=f"copy{path}"))["Body"] == b"x"
    assert (await target.call("get_object", Key="copy/back/slash"))["Body"] == b"other"
    for path in difficult:
        await source.remove("/" + path.split("/")[1], recursive=True)
    await source.set_metadata("/parts", {"s3:partsums": None})
    await replicate(source, target)
    with Bucket(target.url, **server | {"aws_secret_access_key": "wrong"}) as denied, pytest.raises(errors.Forbidden):
        await catch_up(source, denied)
