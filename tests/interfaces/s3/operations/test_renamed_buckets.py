"""A bucket that gets the name of a renamed one has nothing of it."""

from collections.abc import Iterator
from typing import Any

import pytest
from botocore.exceptions import ClientError

from raftfs import HistoryPolicy
from tests.interfaces.s3.conftest import Endpoint, run_endpoint
from tests.support.clusters import wait_until
from tests.support.pruning import is_pruned


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Endpoint]:
    yield from run_endpoint(tmp_path_factory, collect_period_s=0.1)


def create_versioned(s3: Any, bucket: str) -> None:
    s3.create_bucket(Bucket=bucket)
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})


def fill(s3: Any, bucket: str) -> list[str]:
    """Write a null version and two others, and return their IDs, newest first."""
    s3.put_object(Bucket=bucket, Key="d/k", Body=b"secret")
    create_versioned(s3, bucket)
    ids = [s3.put_object(Bucket=bucket, Key="d/k", Body=b"secret")["VersionId"] for _ in range(2)]
    return [*reversed(ids), "null"]


def listed_ids(s3: Any, bucket: str) -> list[str]:
    return [one["VersionId"] for one in s3.list_object_versions(Bucket=bucket).get("Versions", [])]


def check_is_empty(s3: Any, bucket: str, old_ids: list[str]) -> None:
    key = {"Bucket": bucket, "Key": "d/k"}
    for old in old_ids:
        with pytest.raises(ClientError, match="NoSuchVersion"):
            s3.get_object(**key, VersionId=old)
        with pytest.raises(ClientError, match="NoSuchVersion"):
            s3.copy_object(**key, CopySource={**key, "VersionId": old})
        with pytest.raises(ClientError, match="NoSuchVersion"):
            s3.delete_object_tagging(**key, VersionId=old)
        s3.delete_object(**key, VersionId=old)
    for _ in range(2):
        s3.delete_object(**key, VersionId=s3.put_object(**key)["VersionId"])
        with pytest.raises(ClientError, match="NoSuchKey"):
            s3.get_object(**key)
    for delimiter in ("", "/"):
        listing = s3.list_object_versions(Bucket=bucket, Delimiter=delimiter)
        assert listing.keys().isdisjoint({"Versions", "DeleteMarkers", "CommonPrefixes"})


def test_new_bucket_is_empty_and_the_old_one_can_return(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    old_ids = fill(s3, bucket)
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read")
    upload = {"Bucket": bucket, "Key": "u", "UploadId": s3.create_multipart_upload(Bucket=bucket, Key="u")["UploadId"]}
    endpoint.fs.rename(f"/{bucket}", f"/{bucket}-archive")
    s3.create_bucket(Bucket=bucket)
    assert listed_ids(s3, bucket) == []
    create_versioned(s3, bucket)
    check_is_empty(s3, bucket, old_ids)
    assert not endpoint.fs.buckets.show(bucket).is_public
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)
    with pytest.raises(ClientError, match="NoSuchUpload"):
        s3.list_parts(**upload)
    s3.delete_bucket(Bucket=bucket)

    endpoint.fs.rename(f"/{bucket}-archive", f"/{bucket}")
    assert listed_ids(s3, bucket) == old_ids
    s3.abort_multipart_upload(**upload)


def test_older_bucket_that_is_renamed_to_the_name_stays_empty(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    create_versioned(s3, f"{bucket}-other")
    old_ids = fill(s3, bucket)
    with endpoint.fs.transaction() as changes:
        changes.rename(f"/{bucket}", f"/{bucket}-archive")
        changes.rename(f"/{bucket}-other", f"/{bucket}")
    check_is_empty(s3, bucket, old_ids)


def test_new_bucket_stays_empty_after_the_rename_is_pruned(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    fs = endpoint.fs
    old_ids = fill(s3, bucket)
    fs.rename(f"/{bucket}", f"/{bucket}-archive")
    create_versioned(s3, bucket)
    later = fs.write("/later", b"").revision
    fs.remove("/later")
    fs.admin.cluster.set_settings({"history_age_s": 0})
    wait_until("pruning", lambda: is_pruned(fs, later))
    fs.admin.cluster.set_settings({"history_age_s": 86_400})
    tenant = endpoint.client("tenant", fs.admin.tokens.create("tenant", [f"writer:/{bucket}"], s3=True))
    check_is_empty(tenant, bucket, old_ids)
    assert len(fs.history.list(f"/{bucket}/d/k").versions) == 2


@pytest.mark.parametrize("policy", [None, HistoryPolicy()])
def test_version_is_deleted_from_a_bucket_that_was_restored_in_place(
    endpoint: Endpoint, s3: Any, bucket: str, policy: HistoryPolicy | None
) -> None:
    fs = endpoint.fs
    fs.admin.history_policies.set(f"/{bucket}", policy)
    s3.put_object(Bucket=bucket, Key="d/k", Body=b"data")
    fs.trash.restore(f"/{bucket}", revision=fs.revision(), replace=True)
    create_versioned(s3, bucket)
    s3.delete_object(Bucket=bucket, Key="d/k", VersionId="null")
    assert "null" not in listed_ids(s3, bucket)
