"""A request to make something private leaves nothing of it readable, or fails and names what does."""

from typing import Any

import pytest
import urllib3
from botocore.exceptions import ClientError

from raftfs import errors
from raftfs.common.buckets import PublicAccessBlock
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.operations.access_documents import policy


def is_served(endpoint: Endpoint, target: str) -> bool:
    return urllib3.request("GET", f"{endpoint.url}/{target}").status == 200


@pytest.mark.parametrize("way", ["public share", "bucket policy"])
def test_an_acl_makes_no_exception(endpoint: Endpoint, s3: Any, bucket: str, way: str) -> None:
    fs = endpoint.fs
    path = f"/{bucket}/d/k"
    target = {"Bucket": bucket, "Key": "d/k"}
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    if way == "public share":
        fs.shares.create(f"/{bucket}", public=True, listing=False)
    else:
        s3.put_bucket_policy(Bucket=bucket, Policy=policy(bucket, {"d/*": ["GetObject"]}))
    old = s3.put_object(**target, ACL="private")["VersionId"]
    current = s3.put_object(**target, ACL="public-read")["VersionId"]
    cause = f"{path} is still public through the {way} of /{bucket}: end that with `raftfs share delete "

    with pytest.raises(errors.Conflict, match=cause), fs.transaction() as changes:
        changes.set_public(path, False)
    assert fs.stat(path).public, "a transaction that fails changes nothing"
    with pytest.raises(errors.Conflict, match=cause):
        fs.shares.set_public(path, False)
    assert not fs.stat(path).public
    for version in ({}, {"VersionId": current}):
        with pytest.raises(ClientError, match=f"NotImplemented.*{cause}"):
            s3.put_object_acl(**target, **version, ACL="private")
    s3.put_object_acl(**target, VersionId=old, ACL="private")

    s3.delete_bucket_policy(Bucket=bucket)
    s3.put_object_acl(**target, ACL="private")
    assert not is_served(endpoint, f"{bucket}/d/k")


def test_a_directory_is_not_private_while_a_file_in_it_is_public(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    for key in ("d/", "d/k"):
        s3.put_object(Bucket=bucket, Key=key, ACL="public-read")
    s3.put_object_acl(Bucket=bucket, Key="d/", ACL="private")  # in S3, the key is an object of its own
    with pytest.raises(errors.Conflict, match=f"through the ACL public-read of /{bucket}/d/k: .*revoke-acls"):
        endpoint.fs.shares.set_public(f"/{bucket}/d", False)
    endpoint.fs.shares.set_public(f"/{bucket}/d/k", False)
    endpoint.fs.shares.set_public(f"/{bucket}/d", False)


def test_a_private_bucket_keeps_no_access_that_could_return(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    fs = endpoint.fs
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read")
    for key in ("folder/", "folder/own", "shared/k", "site/k"):
        s3.put_object(Bucket=bucket, Key=key, ACL="public-read" if key.startswith("folder") else "private")
    fs.shares.create(f"/{bucket}/shared", public=True)
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(bucket, {"site/*": ["GetObject"]}))
    targets = [bucket + suffix for suffix in ("", "/folder/", "/folder/own", "/shared/k", "/site/k")]
    assert all(is_served(endpoint, target) for target in targets)

    fs.buckets.set(bucket, public_access_block=PublicAccessBlock(True, True, True, True))
    fs.buckets.make_private(bucket)
    fs.buckets.set(bucket, public_access_block=None)
    assert not any(is_served(endpoint, target) for target in targets)
