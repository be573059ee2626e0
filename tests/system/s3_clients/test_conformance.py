"""The conformance suite: ``raftfs import`` and replication to a bucket, with each S3 store.

MinIO, SeaweedFS, moto and Garage are real. AWS, Ceph and Backblaze are MinIO behind a proxy (provider_proxy.py).
"""

import json
import random
import uuid
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest

from raftfs import LocalCluster, errors, limits
from raftfs.client import Slice
from raftfs.copying.replication.bucket import Bucket
from tests.copying.replication.bucket_targets import ONE_CHUNK_ONLY, catch_up, expected_objects, read_objects, source  # noqa: F401
from tests.support.http_requests import send
from tests.support.stages import quick_first
from tests.system.s3_clients.migrations import ODD_KEYS, Migration, changes, gateway  # noqa: F401
from tests.system.s3_clients.provider_proxy import Forward, Request, Response, running_proxy
from tests.system.s3_clients.stores import Store, running_store

# ruff: noqa: F811

CHUNK = limits.CHUNK_BYTES
PART_BYTES = 5 * 1024 * 1024
CORS_RULES = [{"AllowedMethods": ["GET"], "AllowedOrigins": ["https://app.example.org"], "MaxAgeSeconds": 60}]
LIFECYCLE = {"Rules": [{"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 30}}]}


def with_stores(*names: str) -> pytest.MarkDecorator:
    """All but the first are deep."""
    return pytest.mark.parametrize("store", quick_first(1, names), indirect=True)


each_source = with_stores("aws", "minio", "seaweedfs", "moto", "ceph", "backblaze", "garage")
each_target = with_stores("minio", "aws", "seaweedfs", "moto", "ceph", "backblaze")


@pytest.fixture(scope="module")
def store(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        with running_store(request.param, tmp_path_factory.mktemp(request.param)) as store:
            yield store


@pytest.fixture
def migration(store: Store, cluster: LocalCluster, gateway: Any) -> Migration:
    migration = store.migration(cluster, gateway, uuid.uuid4().hex)
    migration.old.create_bucket(Bucket=migration.bucket)
    return migration


def put_in_parts(migration: Migration, key: str, parts: list[bytes], **checksum: str) -> dict[str, str]:
    s3 = migration.old
    address = {"Bucket": migration.bucket, "Key": key}
    acl = {"ACL": "private"} if migration.bucket.startswith("moto") else {}  # otherwise it fails to return the ACL
    upload = address | {"UploadId": s3.create_multipart_upload(**address, **checksum, **acl)["UploadId"]}
    uploaded = []
    for number, data in enumerate(parts, 1):
        response = s3.upload_part(**upload, PartNumber=number, Body=data, **checksum)
        digests = {name: response[name] for name in ("ETag", "ChecksumSHA256") if name in response}
        uploaded.append({"PartNumber": number, **digests})
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": uploaded})
    return address


# Import


@each_source
def test_import_copies_versions_and_settings(store: Store, migration: Migration, cluster: LocalCluster) -> None:
    s3 = migration.old
    bucket = migration.bucket
    if store.has_versions:
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        statement = {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject"]}
        statement["Resource"] = [f"arn:aws:s3:::{bucket}/public/*"]
        s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    if store.has_cors:
        s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": CORS_RULES})
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration=LIFECYCLE)
    tags = {"Tagging": "a=b"} if store.has_tags else {}
    older = migration.put("public/page", b"first", **tags)
    versions = [
        migration.put("public/page", b"second", ChecksumAlgorithm="CRC32", **tags),
        migration.put("empty", b""),
        migration.put("näme/a b+c", ContentType="text/plain", CacheControl="no-cache", Metadata={"color": "red"}),
        put_in_parts(migration, "parts", [random.Random(1).randbytes(PART_BYTES), b"end"]),
        put_in_parts(migration, "parts-with-checksum", [b"only"], ChecksumAlgorithm="SHA256"),
    ]
    deleted = migration.put("deleted")
    migration.delete("deleted")

    rehearsed = migration.run(dry_run=True)
    assert migration.differences == {}
    assert changes(migration.run()) == changes(rehearsed)
    migration.assert_settled()
    migration.assert_same_reads([*versions, older, deleted] if store.has_versions else versions)
    assert migration.new.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"] == LIFECYCLE["Rules"]
    if store.has_cors:
        assert migration.new.get_bucket_cors(Bucket=bucket)["CORSRules"] == CORS_RULES
    statuses = [send(cluster.url_of("s3"), "GET", f"/{bucket}/{key}").status for key in ("public/page", "empty")]
    assert statuses == [200 if store.has_versions else 403, 403]


@each_source
def test_import_stores_no_corrupt_data(store: Store, migration: Migration) -> None:
    def corrupt(request: Request, forward: Forward) -> Response:
        response = forward(request)
        return replace(response, body=response.body.replace(b"good", b"evil")) if request.is_download else response

    large = bytes(limits.CLIENT_BLOCK_BYTES) + b"good"
    for name, checksum in (("md5", {}), ("sha256", {"ChecksumAlgorithm": "SHA256"})):
        migration.put(f"small-{name}", b"good", **checksum)
        migration.put(f"large-{name}", large, **checksum)
        put_in_parts(migration, f"parts-{name}", [b"good" + bytes(PART_BYTES), b"end"], **checksum)
    migration.put("intact", b"other")
    with running_proxy(store.options, corrupt) as proxy:
        migration.url = proxy["endpoint_url"]
        migration.run()
    assert migration.keys_in_raftfs() == ["intact"]
    assert ["does not match its" in reason for reason in migration.differences.values()] == [True] * 6


@each_source
def test_dry_run_and_repeated_import_download_nothing(store: Store, migration: Migration) -> None:
    requests = list[Request]()

    def record(request: Request, forward: Forward) -> Response:
        requests.append(request)
        return forward(request)

    put_in_parts(migration, "parts", [bytes(PART_BYTES), b"end"])
    migration.put("small")
    with running_proxy(store.options, record) as proxy:
        migration.url = proxy["endpoint_url"]
        migration.run(dry_run=True)
        assert {request.headers.get("range") for request in requests if request.is_download} == {"bytes=0-0"}
        assert changes(migration.run()) == (2, 0, 0)
        requests.clear()
        assert changes(migration.run()) == (0, 0, 0)
    assert [one for one in requests if one.is_download or one.parameters & {"partNumber", "attributes"}] == []


@with_stores("aws", "moto")
def test_archived_objects_are_reported(store: Store, migration: Migration) -> None:
    storage_class = {"StorageClass": "GLACIER"} if store.name == "moto" else {}
    migration.put("archive/small", **storage_class)
    migration.put("archive/large", bytes(limits.CLIENT_BLOCK_BYTES + 1), **storage_class)
    migration.put("current")
    for options in ({"dry_run": True}, {}):
        assert changes(migration.run(**options)) == (1, 0, 0)
        assert migration.differences.keys() == {"archive/small", "archive/large"}
        assert all("it is archived" in reason for reason in migration.differences.values())


@pytest.mark.deep
@each_source
def test_import_follows_changes_of_unusual_keys(store: Store, migration: Migration) -> None:
    keys = [key for key in ODD_KEYS if key.isprintable() or store.name != "moto"]
    versions = [migration.put(key, b"" if key.endswith("/") else key.encode()) for key in keys]
    migration.put("gone/deep/file")
    migration.run()
    assert migration.differences == {}
    migration.put("plain", b"changed")
    migration.delete("gone/deep/file")
    assert changes(migration.run(delete=True)) == (1, 0, 1)
    migration.assert_settled()
    migration.assert_same_reads([version for version in versions if not version["Key"].endswith("/")])


# Replication to a bucket


@pytest.fixture(params=["plain", pytest.param("object lock", marks=pytest.mark.deep)])
def target(store: Store, request: pytest.FixtureRequest) -> Iterator[Bucket]:
    name = f"b{uuid.uuid4().hex}"
    is_locked = request.param == "object lock"
    store.s3.create_bucket(Bucket=name, ObjectLockEnabledForBucket=is_locked)
    if is_locked:
        rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
        configuration = {"ObjectLockEnabled": "Enabled", "Rule": rule}
        store.s3.put_object_lock_configuration(Bucket=name, ObjectLockConfiguration=configuration)
    with Bucket(f"s3://{name}/copy", **store.options) as bucket:
        yield bucket


async def replicate(source, target, **options) -> None:
    assert (await catch_up(source, target, **options)).left_out == {}
    found, expected = await read_objects(target), await expected_objects(source)
    assert [path for path in found.keys() | expected.keys() if found.get(path) != expected.get(path)] == []


@each_target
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


@each_target
async def test_headers_and_tags_are_stored_in_the_form_of_s3(source, target, store):
    headers = {
        "s3:content-encoding": "gzip",
        "s3:content-disposition": 'attachment; filename="a  b"',
        "s3:expires": "Wed, 21 Oct 2037 07:28:00 GMT",
        "user_key": "value",
    }
    await source.write("/page", bytes(70_000), metadata=headers | {"s3:tags": "a=b+c"})
    for tags in ([{"Key": "a", "Value": "b c"}], []):
        loses_tags = bool(tags) and not store.has_tags
        assert list((await catch_up(source, target)).left_out) == (["/page"] if loses_tags else [])
        head = await target.head("copy/page")
        found = [
            head["ContentEncoding"],
            head["ContentDisposition"],
            head["ExpiresString"],
            head["Metadata"]["user_key"],
        ]
        assert found == list(headers.values())
        if store.has_tags:
            assert (await target.call("get_object_tagging", Key="copy/page"))["TagSet"] == tags
        await source.set_metadata("/page", {"s3:tags": None})


@each_target
async def test_the_marker_keeps_one_old_version(source, store):
    s3 = store.s3
    s3.create_bucket(Bucket="versioned")
    s3.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
    with Bucket("s3://versioned", **store.options) as bucket:
        for number in range(3):
            await source.write("/.raftfs-follow.json.other", bytes([number]))
            await catch_up(source, bucket)
    keys = [one["Key"] for one in s3.list_object_versions(Bucket="versioned")["Versions"]]
    assert keys == [".raftfs-follow.json"] * 2 + [".raftfs-follow.json.other"] * 3


@each_target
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


@each_target
async def test_files_that_the_server_rejects_do_not_block_other_files(source, target, store):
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


@with_stores("minio")
async def test_wrong_secret_ends_the_replication(source, target, store):
    options = store.options | {"aws_secret_access_key": "wrong"}
    with Bucket(target.url, **options) as denied, pytest.raises(errors.Forbidden):
        await catch_up(source, denied)
