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

from raftfs import LocalCluster, limits
from tests.support.http_requests import send
from tests.support.stages import quick_first
from tests.system.s3_clients.migrations import ODD_KEYS, Migration, changes, gateway  # noqa: F401
from tests.system.s3_clients.provider_proxy import Forward, Request, Response, running_proxy
from tests.system.s3_clients.stores import Store, running_store

# ruff: noqa: F811

PART_BYTES = 5 * 1024 * 1024
CORS_RULES = [{"AllowedMethods": ["GET"], "AllowedOrigins": ["https://app.example.org"], "MaxAgeSeconds": 60}]
LIFECYCLE = {"Rules": [{"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 30}}]}
STORES = ["minio", "aws", "seaweedfs", "moto", "garage", "ceph", "backblaze"]


@pytest.fixture(scope="module", params=quick_first(2, STORES))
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


@pytest.mark.parametrize("store", quick_first(1, ["aws", "moto"]), indirect=True)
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
