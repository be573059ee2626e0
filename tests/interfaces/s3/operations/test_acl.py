"""Anonymous access: the ``public-read`` ACL and unsigned requests."""

from typing import Any

import boto3
import pytest
import urllib3
from botocore import UNSIGNED
from botocore.config import Config

from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.client.options import Options
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.server import S3Config, S3Server
from raftfs.testing import LocalCluster
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.operations.access_documents import OWNER_GRANT, READ_GRANT, permissions
from tests.support.s3_errors import error_code

DENIED = ("AccessDenied", "403")


def anonymous_client(url: str) -> Any:
    config = Config(signature_version=UNSIGNED, retries={"max_attempts": 0}, s3={"addressing_style": "path"})
    return boto3.client("s3", endpoint_url=url, region_name="us-east-1", config=config)


@pytest.fixture
def everybody(endpoint: Endpoint) -> Any:
    return anonymous_client(endpoint.url)


def test_the_acl_of_a_bucket_allows_only_listing(endpoint: Endpoint, s3: Any, everybody: Any) -> None:
    bucket = {"Bucket": "open-bucket"}
    api = f"{endpoint.fs.options.endpoints[0]}/v1"
    s3.create_bucket(**bucket, ACL="public-read")
    s3.put_bucket_tagging(**bucket, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    s3.put_object(**bucket, Key="a/", Metadata={"x": "secret"})
    etag = s3.put_object(**bucket, Key="a/b c.txt", Body=b"hello", Metadata={"x": "secret"})["ETag"]
    listed = everybody.list_objects_v2(**bucket, Prefix="a/b")["Contents"]
    assert [(each["Key"], each["ETag"]) for each in listed] == [("a/b c.txt", etag)]
    everybody.head_bucket(**bucket)
    for key in ("a/", "a/b c.txt", "none"):
        assert error_code(everybody.get_object, **bucket, Key=key) in DENIED
    listing = urllib3.request("GET", f"{api}/dirs/open-bucket?recursive=true").data
    assert b"b c.txt" in listing
    assert b"secret" not in listing
    assert urllib3.request("GET", f"{api}/archive/open-bucket").status == 401
    assert permissions(s3.get_bucket_acl(**bucket)) == [OWNER_GRANT, READ_GRANT]
    assert permissions(s3.get_object_acl(**bucket, Key="a/b c.txt")) == [OWNER_GRANT]
    assert s3.get_bucket_policy_status(**bucket)["PolicyStatus"]["IsPublic"]
    for key in ("a/", "a/b c.txt"):
        s3.put_object_acl(**bucket, Key=key, ACL="private")

    s3.put_bucket_acl(**bucket, ACL="private")
    assert permissions(s3.get_bucket_acl(**bucket)) == [OWNER_GRANT]
    assert error_code(everybody.list_objects_v2, **bucket) in DENIED


def test_the_flag_of_a_bucket_is_not_its_acl(endpoint: Endpoint, s3: Any, everybody: Any, bucket: str) -> None:
    endpoint.fs.shares.set_public(f"/{bucket}")
    assert error_code(everybody.list_objects_v2, Bucket=bucket) in DENIED
    assert permissions(s3.get_bucket_acl(Bucket=bucket)) == [OWNER_GRANT]


def test_the_share_of_a_bucket_is_shown_as_its_acl(endpoint: Endpoint, s3: Any, everybody: Any, bucket: str) -> None:
    """Earlier releases stored the ACL as such a share."""
    endpoint.fs.shares.create(f"/{bucket}", public=True)
    s3.put_object(Bucket=bucket, Key="a/b c.txt", Body=b"hello", Metadata={"x": "y"}, ACL="private")
    assert permissions(s3.get_bucket_acl(Bucket=bucket)) == [OWNER_GRANT, READ_GRANT]
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read")
    found = everybody.get_object(Bucket=bucket, Key="a/b c.txt", Range="bytes=1-2")
    assert (found["Body"].read(), found["Metadata"]) == (b"el", {"x": "y"})
    assert error_code(everybody.get_object, Bucket=bucket, Key="none") == "NoSuchKey"
    s3.put_bucket_acl(Bucket=bucket, ACL="private")
    assert permissions(s3.get_bucket_acl(Bucket=bucket)) == [OWNER_GRANT]
    assert error_code(everybody.get_object, Bucket=bucket, Key="a/b c.txt") in DENIED


def test_anonymous_clients_can_only_read_current_public_objects(
    endpoint: Endpoint, s3: Any, everybody: Any, bucket: str
) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    old = s3.put_object(Bucket=bucket, Key="k", Body=b"secret")["VersionId"]
    assert error_code(everybody.get_object, Bucket=bucket, Key="k") in DENIED
    assert error_code(everybody.get_object, Bucket=bucket, Key="none") in DENIED, (
        "which keys there are is nobody's business"
    )
    assert error_code(everybody.head_bucket, Bucket=bucket) in DENIED
    s3.put_object(Bucket=bucket, Key="k", Body=b"public")
    endpoint.fs.shares.create(f"/{bucket}", public=True)
    assert everybody.get_object(Bucket=bucket, Key="k")["Body"].read() == b"public"
    assert error_code(everybody.get_object, Bucket=bucket, Key="none") == "NoSuchKey"
    for call, which in (
        (everybody.get_object, {"Key": "k", "VersionId": old}),
        (everybody.put_object, {"Key": "k"}),
        (everybody.delete_object, {"Key": "k"}),
        (everybody.list_object_versions, {}),
        (everybody.get_bucket_acl, {}),
        (everybody.put_bucket_acl, {"ACL": "private"}),
        (everybody.get_object_tagging, {"Key": "k"}),
        (everybody.list_multipart_uploads, {}),
        (everybody.create_multipart_upload, {"Key": "k"}),
    ):
        assert error_code(call, Bucket=bucket, **which) in DENIED, call
    assert error_code(everybody.list_buckets) in DENIED
    assert error_code(everybody.get_object, Bucket=bucket, Key="k", ResponseContentType="text/html") == "InvalidRequest"


def test_object_is_public_until_it_is_overwritten(endpoint: Endpoint, s3: Any, everybody: Any, bucket: str) -> None:
    target = {"Bucket": bucket, "Key": "d/k"}

    def is_public() -> bool:
        return urllib3.request("GET", f"{endpoint.url}/{bucket}/d/k").status == 200

    s3.put_object(**target, Body=b"1", ACL="public-read")
    s3.put_object(Bucket=bucket, Key="d/other")
    assert is_public()
    s3.put_object_tagging(**target, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    assert is_public()
    assert error_code(everybody.get_object, Bucket=bucket, Key="d/other") in DENIED
    assert error_code(everybody.list_objects_v2, Bucket=bucket) in DENIED
    assert permissions(s3.get_object_acl(**target)) == [OWNER_GRANT, READ_GRANT]
    s3.put_object(**target, Body=b"2")
    assert not is_public()
    policy = s3.get_object_acl(**target)
    everyone = {"Type": "Group", "URI": "http://acs.amazonaws.com/groups/global/AllUsers"}
    grants = [*policy["Grants"], {"Grantee": everyone, "Permission": "READ"}]
    s3.put_object_acl(**target, AccessControlPolicy={"Owner": policy["Owner"], "Grants": grants})
    assert is_public()
    s3.put_object_acl(**target, ACL="private")
    assert not is_public()
    s3.copy_object(**target, CopySource=f"{bucket}/d/other", ACL="public-read")
    assert is_public()
    s3.delete_object(**target)
    s3.put_object(**target)
    assert not is_public()
    upload = s3.create_multipart_upload(**target, ACL="public-read")["UploadId"]
    part = s3.upload_part(**target, UploadId=upload, PartNumber=1, Body=b"3")["ETag"]
    parts = {"Parts": [{"PartNumber": 1, "ETag": part}]}
    s3.complete_multipart_upload(**target, UploadId=upload, MultipartUpload=parts)
    assert is_public()
    s3.put_object(**target, Body=b"4", ACL="private")
    assert not is_public()
    s3.put_object(**target, Body=bytes(5 * 2**20), ACL="public-read")  # is staged before it is committed
    assert is_public()
    s3.delete_object(**target)
    form = s3.generate_presigned_post(**target, Fields={"acl": "public-read"}, Conditions=[{"acl": "public-read"}])
    assert urllib3.request("POST", form["url"], fields={**form["fields"], "file": ("k", b"5")}).status == 204
    assert is_public()
    assert [share for share in endpoint.fs.shares.list() if share.path.startswith(f"/{bucket}/")] == []


def test_private_also_removes_the_share_of_an_earlier_release(
    endpoint: Endpoint, s3: Any, everybody: Any, bucket: str
) -> None:
    entry = endpoint.fs.write(f"/{bucket}/k", b"x", public=True)
    endpoint.fs.shares.create(entry.path, public=True, revision=entry.contents_revision)
    s3.put_object_acl(Bucket=bucket, Key="k", ACL="private")
    assert error_code(everybody.get_object, Bucket=bucket, Key="k") in DENIED


def test_public_directory_key_exposes_only_itself(endpoint: Endpoint, s3: Any, everybody: Any, bucket: str) -> None:
    target = {"Bucket": bucket, "Key": "photos/"}
    s3.put_object(**target, ACL="public-read", Metadata={"x": "y"})
    s3.put_object(Bucket=bucket, Key="photos/secret", Body=b"x", ACL="private")
    assert everybody.get_object(**target)["Metadata"] == {"x": "y"}
    assert permissions(s3.get_object_acl(**target)) == [OWNER_GRANT, READ_GRANT]
    assert permissions(s3.get_object_acl(Bucket=bucket, Key="photos/secret")) == [OWNER_GRANT]
    for key in ("photos/secret", "photos/none", "photos/none/"):
        assert error_code(everybody.get_object, Bucket=bucket, Key=key) in DENIED
    assert error_code(everybody.list_objects_v2, Bucket=bucket, Prefix="photos/") in DENIED
    s3.put_object(**target)
    assert error_code(everybody.head_object, **target) in DENIED
    s3.put_object_acl(**target, ACL="public-read")
    everybody.head_object(**target)
    s3.delete_object(**target)
    assert not endpoint.fs.stat(f"/{bucket}/photos").public


def test_version_is_private_when_it_becomes_current_again(endpoint: Endpoint, everybody: Any, bucket: str) -> None:
    s3 = endpoint.client("acl-writer", endpoint.fs.admin.tokens.create("acl-writer", [f"writer:/{bucket}"], s3=True))
    target = {"Bucket": bucket, "Key": "k"}
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    first, second, third = (
        s3.put_object(**target, Body=body, ACL="public-read")["VersionId"] for body in (b"1", b"2", b"3")
    )
    s3.put_object_acl(**target, VersionId=second, ACL="private")
    assert everybody.get_object(**target)["Body"].read() == b"3"
    s3.delete_object(**target, VersionId=third)
    assert error_code(everybody.get_object, **target) in DENIED
    s3.delete_object(**target, VersionId=second)
    assert error_code(everybody.get_object, **target) in DENIED
    assert permissions(s3.get_object_acl(**target)) == [OWNER_GRANT]
    s3.put_object_acl(**target, VersionId=first, ACL="public-read")
    assert everybody.get_object(**target)["Body"].read() == b"1"


def test_creating_an_existing_bucket_changes_nothing(s3: Any, everybody: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k")
    assert error_code(s3.create_bucket, Bucket=bucket, ACL="public-read") == "BucketAlreadyOwnedByYou"
    assert error_code(everybody.get_object, Bucket=bucket, Key="k") in DENIED
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read")
    for acl in ("public-read", "private"):
        s3.create_bucket(Bucket=bucket, ACL=acl)
        assert permissions(s3.get_bucket_acl(Bucket=bucket)) == [OWNER_GRANT, READ_GRANT]


@pytest.mark.parametrize("shared", ["/", "/{}", "/{}/d"])
def test_acls_ignore_public_access_from_above(
    endpoint: Endpoint, s3: Any, everybody: Any, bucket: str, shared: str
) -> None:
    s3.put_object(Bucket=bucket, Key="d/own", ACL="public-read")
    endpoint.fs.shares.create(shared.format(bucket), public=True)
    try:
        s3.put_object(Bucket=bucket, Key="d/small", Body=b"1", ACL="private")
        s3.put_object(Bucket=bucket, Key="d/large", Body=bytes(5 << 20), ACL="private")
        s3.copy_object(Bucket=bucket, Key="d/copy", CopySource=f"{bucket}/d/own", ACL="private")
        s3.create_multipart_upload(Bucket=bucket, Key="d/parts", ACL="private")
        assert error_code(s3.put_object_acl, Bucket=bucket, Key="d/small", ACL="private") == "NotImplemented"
        for key in ("d/small", "d/large", "d/copy"):
            everybody.head_object(Bucket=bucket, Key=key)
            assert permissions(s3.get_object_acl(Bucket=bucket, Key=key)) == [OWNER_GRANT]
        assert permissions(s3.get_object_acl(Bucket=bucket, Key="d/own")) == [OWNER_GRANT, READ_GRANT]
        assert (READ_GRANT in permissions(s3.get_bucket_acl(Bucket=bucket))) == (shared == "/{}")
        if shared == "/":
            assert error_code(s3.put_bucket_acl, Bucket=bucket, ACL="private") == "AccessControlListNotSupported"
    finally:
        endpoint.fs.shares.delete(shared.format(bucket))


def test_a_suspended_acl_is_not_reported_because_clients_would_copy_it(s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="d/k", ACL="public-read")
    s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"IgnorePublicAcls": True})
    assert permissions(s3.get_object_acl(Bucket=bucket, Key="d/k")) == [OWNER_GRANT]


def test_new_bucket_does_not_inherit_the_acl_of_a_removed_one(endpoint: Endpoint, s3: Any, everybody: Any) -> None:
    s3.create_bucket(Bucket="again", ACL="public-read")
    endpoint.fs.remove("/again", recursive=True)
    s3.create_bucket(Bucket="again")
    assert error_code(everybody.head_bucket, Bucket="again") in DENIED


def test_bucket_owner_enforced_disables_acls(s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k", ACL="public-read")
    s3.put_bucket_ownership_controls(
        Bucket=bucket, OwnershipControls={"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}
    )
    assert permissions(s3.get_object_acl(Bucket=bucket, Key="k")) == [OWNER_GRANT]
    assert error_code(s3.put_object, Bucket=bucket, Key="l", ACL="public-read") == "AccessControlListNotSupported"
    assert error_code(s3.put_bucket_acl, Bucket=bucket, ACL="public-read") == "AccessControlListNotSupported"
    s3.put_bucket_ownership_controls(Bucket=bucket, OwnershipControls={"Rules": [{"ObjectOwnership": "ObjectWriter"}]})
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read")


def test_deleting_the_ownership_controls_restores_the_default(s3: Any, bucket: str) -> None:
    default = s3.get_bucket_ownership_controls(Bucket=bucket)["OwnershipControls"]
    enforced = {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}
    s3.put_bucket_ownership_controls(Bucket=bucket, OwnershipControls=enforced)
    for _ in range(2):
        s3.delete_bucket_ownership_controls(Bucket=bucket)
    assert s3.get_bucket_ownership_controls(Bucket=bucket)["OwnershipControls"] == default


def test_read_only_key_cannot_make_a_bucket_public(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k")
    reader = endpoint.client(
        "acl-reader", endpoint.fs.admin.tokens.create("acl-reader", [f"reader:/{bucket}"], s3=True)
    )
    assert error_code(reader.put_bucket_acl, Bucket=bucket, ACL="public-read") == "AccessDenied"
    assert permissions(reader.get_object_acl(Bucket=bucket, Key="k")) == [OWNER_GRANT]


def test_public_object_is_readable_with_a_bare_http_get(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="ü 1.txt", Body=b"hello", ACL="public-read")
    assert urllib3.request("GET", f"{endpoint.url}/{bucket}/%C3%BC%201.txt").data == b"hello"


def test_without_access_control_unsigned_requests_read_only_public_paths() -> None:
    with LocalCluster(nodes=1) as cluster, cluster.client() as fs:
        for path in ("/open/k", "/closed/k"):
            fs.write(path, b"x", parents=True)
        fs.shares.create("/open", public=True)
        fs.write("/closed/flagged", b"y", public=True)
        thread = EventLoopThread()
        server = S3Server(S3Config("127.0.0.1:0"), AccessKeyCache(Options((cluster.url,))))
        thread.run(server.__aenter__())
        try:
            everybody = anonymous_client(server.url)
            assert everybody.get_object(Bucket="open", Key="k")["Body"].read() == b"x"
            assert error_code(everybody.get_object, Bucket="closed", Key="k") in DENIED
            assert everybody.get_object(Bucket="closed", Key="flagged")["Body"].read() == b"y"
            fs.admin.cluster.set_settings({"ignore_public_acls": 1})
            assert error_code(everybody.get_object, Bucket="closed", Key="flagged") in DENIED
            assert error_code(everybody.get_object, Bucket="open", Key="k") in DENIED
        finally:
            thread.run(server.__aexit__(None, None, None))
            thread.stop()
