"""MinIO's forced deletes."""

from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import urllib3
from botocore.exceptions import ClientError

from raftfs import errors, limits
from raftfs.interfaces.s3.call import S3GatewaySettings
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.webhooks import notifying_gateway
from tests.support.minio_sdk import signed_header

KEYS = ["d/", "d/a", "d/e/f", "d-", "dab", "k"]


def force_delete(s3: Any, bucket: str, key: str | None = None, value: str = "true", **more: str) -> None:
    with signed_header(s3, "x-minio-force-delete", value):
        if key is None:
            s3.delete_bucket(Bucket=bucket)
        else:
            s3.delete_object(Bucket=bucket, Key=key, **more)


def enable_versioning(s3: Any, bucket: str) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})


def listed_keys(s3: Any, bucket: str) -> set[str]:
    """Return the keys that have a version or a delete marker."""
    page = s3.list_object_versions(Bucket=bucket)
    return {one["Key"] for one in page.get("Versions", []) + page.get("DeleteMarkers", [])}


@pytest.mark.parametrize("is_versioned", [False, True])
def test_key_and_prefix_are_deleted_with_all_versions(s3: Any, bucket: str, is_versioned: bool) -> None:
    for key in KEYS:
        s3.put_object(Bucket=bucket, Key=key)
    if is_versioned:
        enable_versioning(s3, bucket)
    for key in ("k", "k", "d/e/f", "d/gone", "only/child/key"):
        s3.put_object(Bucket=bucket, Key=key)
    s3.delete_object(Bucket=bucket, Key="d/gone")
    everything = listed_keys(s3, bucket)
    for key in ("da", "k/", "k/below", "missing/key"):
        force_delete(s3, bucket, key)
    assert listed_keys(s3, bucket) == everything
    for key in ("d", "only/child/"):
        force_delete(s3, bucket, key)
    assert listed_keys(s3, bucket) == {"d-", "dab", "k"}
    force_delete(s3, bucket, "k")
    assert listed_keys(s3, bucket) == {"d-", "dab"}


@pytest.mark.parametrize("versions", [1, pytest.param(limits.TRANSACTION_OPERATIONS_MAX + 10, marks=pytest.mark.deep)])
def test_long_deletion_continues_with_each_retry(endpoint: Endpoint, s3: Any, bucket: str, versions: int) -> None:
    enable_versioning(s3, bucket)
    with endpoint.fs.transaction() as together:
        for number in range(20):
            together.write(f"/{bucket}/d/{number}/k", b"", parents=True)
    for _ in range(versions):
        endpoint.fs.write(f"/{bucket}/d/0/k", b"old")
    endpoint.fs.write(f"/{bucket}/d/0/k", b"newest")
    with notifying_gateway(endpoint, Path(), {}, settings=S3GatewaySettings(forced_delete_s_max=-1)) as hurried:
        client = hurried.client()
        with pytest.raises(ClientError, match="SlowDown"):
            force_delete(client, bucket, "d/")
        with suppress(errors.NotFound):
            assert endpoint.fs.read(f"/{bucket}/d/0/k") == b"newest"
        force_delete(client, bucket, "d/")
    assert listed_keys(s3, bucket) == set()


def test_bucket_is_deleted_with_its_contents(s3: Any, bucket: str) -> None:
    enable_versioning(s3, bucket)
    s3.put_object(Bucket=bucket, Key="d/k")
    with pytest.raises(ClientError, match="BucketNotEmpty"):
        force_delete(s3, bucket, value="false")
    force_delete(s3, bucket)
    for key in (None, "d"):
        with pytest.raises(ClientError, match="NoSuchBucket"):
            force_delete(s3, bucket, key)


def test_new_bucket_lacks_the_versions_of_a_deleted_one(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    enable_versioning(s3, bucket)
    old_ids = [s3.put_object(Bucket=bucket, Key=key)["VersionId"] for key in ("k", "k", "gone")]
    s3.delete_object(Bucket=bucket, Key="gone")
    force_delete(s3, bucket)
    s3.create_bucket(Bucket=bucket)
    enable_versioning(s3, bucket)
    assert listed_keys(s3, bucket) == set()
    for version in old_ids[:2]:
        with pytest.raises(ClientError, match="NoSuchVersion"):
            s3.get_object(Bucket=bucket, Key="k", VersionId=version)
    s3.delete_object(Bucket=bucket, Key="k", VersionId=s3.put_object(Bucket=bucket, Key="k")["VersionId"])
    assert listed_keys(s3, bucket) == set()
    endpoint.fs.buckets.delete(bucket)  # it counts as empty


def test_nothing_is_deleted_under_object_lock(s3: Any) -> None:
    s3.create_bucket(Bucket="forced-locked", ObjectLockEnabledForBucket=True)
    s3.put_object(Bucket="forced-locked", Key="d/free")
    s3.put_object(Bucket="forced-locked", Key="d/held", ObjectLockLegalHoldStatus="ON")
    for key in (None, "d", "d/held"):
        with pytest.raises(ClientError, match="object lock"):
            force_delete(s3, "forced-locked", key)
    assert listed_keys(s3, "forced-locked") == {"d/free", "d/held"}


def test_deletion_that_is_stopped_halfway_is_not_reported_as_denied(endpoint: Endpoint, s3: Any) -> None:
    bucket = "forced-halfway"
    endpoint.fs.buckets.create(bucket, versioning="Enabled")
    endpoint.fs.mkdir(f"/{bucket}/d/locked", parents=True)
    endpoint.fs.admin.retention.enable(f"/{bucket}/d/locked", "governance", days=1)
    for key in ("d/free", "d/locked/k"):
        s3.put_object(Bucket=bucket, Key=key)
    with pytest.raises(ClientError, match="Some versions were deleted"):
        force_delete(s3, bucket, "d")
    assert listed_keys(s3, bucket) == {"d/locked/k"}


def test_nothing_is_deleted_without_permission_or_by_an_ambiguous_request(
    endpoint: Endpoint, s3: Any, bucket: str
) -> None:
    enable_versioning(s3, bucket)
    version = s3.put_object(Bucket=bucket, Key="d/k")["VersionId"]
    for number, grant in enumerate([f"reader,put,delete,delete-bucket:/{bucket}", f"writer:/{bucket}/d/other"]):
        name = f"{bucket}-{number}"
        restricted = endpoint.client(name, endpoint.fs.admin.tokens.create(name, [grant], s3=True))
        for key in (None, "d", "d/", "d/k"):
            with pytest.raises(ClientError, match="AccessDenied"):
                force_delete(restricted, bucket, key)
    with pytest.raises(ClientError, match="true or false"):
        force_delete(s3, bucket, "d", "yes")
    for more in ({"VersionId": version}, {"IfMatch": "*"}):
        with pytest.raises(ClientError, match="NotImplemented"):
            force_delete(s3, bucket, "d/k", **more)
    for signature in ("s3", "s3v4"):
        client = endpoint.client(signature_version=signature)
        url = client.generate_presigned_url("delete_object", {"Bucket": bucket, "Key": "d"})
        assert urllib3.request("DELETE", url, headers={"x-minio-force-delete": "true"}).status == 403
    assert s3.head_object(Bucket=bucket, Key="d/k")["VersionId"] == version
