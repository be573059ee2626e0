"""The public access block, and public versions in the HTTP API."""

import io
import json
import zipfile
from typing import Any

import pytest
import urllib3

from raftfs import errors
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.operations.access_documents import OWNER_GRANT, permissions
from tests.support.s3_errors import error_code

FLAGS = ("BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets")
KEYS = ("flag", "old-share", "policy", "directory/k")


def block(s3: Any, bucket: str, *enabled: str) -> None:
    s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration=dict.fromkeys(enabled, True))


def policy(bucket: str) -> str:
    resource = f"arn:aws:s3:::{bucket}/policy"
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": resource}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def get(endpoint: Endpoint, target: str) -> urllib3.BaseHTTPResponse:
    """Send a request without a token to the node."""
    return urllib3.request("GET", endpoint.fs.options.endpoints[0] + target)


def readable(endpoint: Endpoint, bucket: str) -> set[str]:
    """Return the keys that anyone can read, which must be the same through S3 and the HTTP API."""
    found = {key for key in KEYS if urllib3.request("GET", f"{endpoint.url}/{bucket}/{key}").status == 200}
    assert found == {key for key in KEYS if get(endpoint, f"/v1/files/{bucket}/{key}").status == 200}
    return found


@pytest.fixture
def published(endpoint: Endpoint, s3: Any, bucket: str) -> str:
    """Return a bucket in which each of ``KEYS`` is public in a different way."""
    fs = endpoint.fs
    for key in KEYS:
        fs.write(f"/{bucket}/{key}", b"x", parents=True, public=key == "flag")
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(bucket))
    fs.shares.create(f"/{bucket}/old-share", public=True, revision=fs.stat(f"/{bucket}/old-share").revision)
    fs.shares.create(f"/{bucket}/directory", public=True)
    return bucket


@pytest.mark.parametrize(
    ("enabled", "expected", "is_public"),
    [
        (("BlockPublicAcls", "BlockPublicPolicy"), set(KEYS), True),
        (("IgnorePublicAcls",), {"policy"}, True),
        (("RestrictPublicBuckets",), {"flag", "old-share"}, False),
        (FLAGS, set(), False),
    ],
)
def test_block_suspends_existing_access_until_it_is_deleted(
    endpoint: Endpoint, s3: Any, published: str, enabled: tuple[str, ...], expected: set[str], is_public: bool
) -> None:
    block(s3, published, *enabled)
    assert readable(endpoint, published) == expected
    assert s3.get_bucket_policy_status(Bucket=published)["PolicyStatus"]["IsPublic"] is is_public
    stored = s3.get_public_access_block(Bucket=published)["PublicAccessBlockConfiguration"]
    assert stored == {name: name in enabled for name in FLAGS}
    s3.delete_public_access_block(Bucket=published)
    assert error_code(s3.get_public_access_block, Bucket=published) == "NoSuchPublicAccessBlockConfiguration"
    assert readable(endpoint, published) == set(KEYS)


def test_bucket_cannot_override_the_cluster_setting(endpoint: Endpoint, s3: Any, published: str) -> None:
    block(s3, published)
    assert endpoint.fs.admin.cluster.set_settings({"ignore_public_acls": 1}).ignore_public_acls == 1
    try:
        assert readable(endpoint, published) == {"policy"}
    finally:
        endpoint.fs.admin.cluster.set_settings({"ignore_public_acls": None})
    assert readable(endpoint, published) == set(KEYS)


def test_ignored_acls_are_accepted_and_can_be_removed(endpoint: Endpoint, s3: Any, published: str) -> None:
    block(s3, published, "IgnorePublicAcls")
    s3.put_object(Bucket=published, Key="flag", ACL="public-read")
    s3.put_bucket_acl(Bucket=published, ACL="public-read")
    assert readable(endpoint, published) == {"policy"}
    assert permissions(s3.get_object_acl(Bucket=published, Key="flag")) == [OWNER_GRANT]
    assert permissions(s3.get_bucket_acl(Bucket=published)) == [OWNER_GRANT]
    s3.put_bucket_acl(Bucket=published, ACL="private")
    s3.put_object_acl(Bucket=published, Key="flag", ACL="private")
    s3.put_object_acl(Bucket=published, Key="old-share", ACL="private")
    block(s3, published)
    assert readable(endpoint, published) == {"policy", "directory/k"}


def test_owner_enforced_suspends_and_rejects_flags(endpoint: Endpoint, published: str) -> None:
    endpoint.fs.buckets.set(published, ownership="BucketOwnerEnforced")
    assert "flag" not in readable(endpoint, published)
    with pytest.raises(errors.Forbidden, match="BucketOwnerEnforced"):
        endpoint.fs.shares.set_public(f"/{published}/policy")


def test_block_rejects_new_access_on_every_interface(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    fs, source, path = endpoint.fs, f"/{bucket}/source", f"/{bucket}/k"
    fs.write(source, b"x")
    block(s3, bucket, "BlockPublicAcls", "BlockPublicPolicy")
    for publish in (
        lambda: fs.write(path, b"x", public=True),
        lambda: fs.write(path, bytes(100_000), public=True),
        lambda: fs.compose(path, [source, b"y"], public=True),
        lambda: fs.copy(source, path, public=True),
        lambda: fs.shares.set_public(source),
        lambda: fs.shares.create(f"/{bucket}", public=True),
        lambda: fs.shares.create(f"/{bucket}", public=True, listing=False),
    ):
        with pytest.raises(errors.Forbidden, match="BlockPublic"):
            publish()
    target = {"Bucket": bucket, "Key": "k", "ACL": "public-read"}
    assert error_code(s3.put_object, **target) == "AccessDenied"
    assert error_code(s3.create_multipart_upload, **target) == "AccessDenied"
    assert error_code(s3.put_bucket_acl, Bucket=bucket, ACL="public-read") == "AccessDenied"
    assert error_code(s3.put_bucket_policy, Bucket=bucket, Policy=policy(bucket)) == "AccessDenied"
    assert not fs.exists(path)
    assert urllib3.request("GET", fs.shares.create(source)).data == b"x", "a link is not public access"


def test_share_of_the_root_does_not_bypass_a_block(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    endpoint.fs.write(f"/{bucket}/k", b"x")
    block(s3, bucket, "IgnorePublicAcls")
    endpoint.fs.shares.create("/", public=True)
    try:
        for target in (f"/v1/files/{bucket}/k", "/v1/dirs/?recursive=true", f"/v1/archive/?names={bucket}"):
            assert get(endpoint, target).status == 401, target
    finally:
        endpoint.fs.shares.delete("/")


def test_http_api_exposes_only_the_current_public_version(endpoint: Endpoint, bucket: str) -> None:
    fs, path = endpoint.fs, f"/{bucket}/d/k"
    old = fs.write(path, b"secret", parents=True)
    assert fs.write(path, b"hello", public=True).public
    assert [fs.stat(path).public, fs.shares.set_public(f"/{bucket}/d").public] == [True, True]
    assert get(endpoint, f"/v1/files{path}").data == b"hello"
    assert zipfile.ZipFile(io.BytesIO(get(endpoint, f"/v1/archive{path}").data)).read("k") == b"hello"
    assert get(endpoint, f"/v1/files{path}?revision={old.revision}").status == 403
    fs.copy(path, f"/{bucket}/d/copy")
    missing = get(endpoint, f"/v1/files/{bucket}/d/missing")
    for target in (
        f"/v1/files/{bucket}/d/copy",
        f"/v1/files/{bucket}/d/copy/below",
        f"/v1/dirs/{bucket}/d",
        f"/v1/archive/{bucket}/d",
        f"/v1/history{path}",
    ):
        response = get(endpoint, target)
        assert (response.status, response.data) == (401, missing.data), target
    fs.rename(path, f"/{bucket}/d/moved")
    assert get(endpoint, f"/v1/files/{bucket}/d/moved").status == 401
