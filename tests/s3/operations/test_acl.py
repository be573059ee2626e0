"""Anonymous access: the ``public-read`` ACL and unsigned requests."""

from __future__ import annotations

from typing import Any

import boto3
import pytest
import urllib3
from botocore import UNSIGNED
from botocore.config import Config

from raftfs.client.blocking.loop_thread import LoopThread
from raftfs.client.options import Options
from raftfs.s3.auth.access_keys import Keys
from raftfs.s3.server import S3Config, S3Server
from raftfs.testing import LocalCluster
from tests.s3.conftest import Endpoint
from tests.s3.operations.test_objects import code

DENIED = ("AccessDenied", "403")


def without_signature(url: str) -> Any:
    config = Config(signature_version=UNSIGNED, retries={"max_attempts": 0}, s3={"addressing_style": "path"})
    return boto3.client("s3", endpoint_url=url, region_name="us-east-1", config=config)


@pytest.fixture
def everybody(endpoint: Endpoint) -> Any:
    return without_signature(endpoint.url)


def permissions(found: Any) -> list[tuple[str, str]]:
    return [(each["Grantee"]["Type"], each["Permission"]) for each in found["Grants"]]


OWN = ("CanonicalUser", "FULL_CONTROL")
ALL = ("Group", "READ")


def test_a_public_bucket(s3: Any, everybody: Any) -> None:
    s3.create_bucket(Bucket="open-bucket", ACL="public-read")
    s3.put_object(Bucket="open-bucket", Key="a/b c.txt", Body=b"hello", Metadata={"x": "y"})
    found = everybody.get_object(Bucket="open-bucket", Key="a/b c.txt", Range="bytes=1-2")
    assert (found["Body"].read(), found["Metadata"]) == (b"el", {"x": "y"})
    assert everybody.head_object(Bucket="open-bucket", Key="a/b c.txt")["ContentLength"] == 5
    assert [each["Key"] for each in everybody.list_objects_v2(Bucket="open-bucket")["Contents"]] == ["a/b c.txt"]
    everybody.head_bucket(Bucket="open-bucket")
    assert code(everybody.get_object, Bucket="open-bucket", Key="none") == "NoSuchKey"
    assert permissions(s3.get_bucket_acl(Bucket="open-bucket")) == [OWN, ALL]
    assert permissions(s3.get_object_acl(Bucket="open-bucket", Key="a/b c.txt")) == [OWN, ALL]
    private = {"Bucket": "open-bucket", "Key": "private", "ACL": "private"}
    assert code(s3.put_object, **private) == "AccessControlListNotSupported"
    s3.put_bucket_acl(Bucket="open-bucket", ACL="private")
    s3.put_object(**private)
    assert permissions(s3.get_bucket_acl(Bucket="open-bucket")) == [OWN]
    assert code(everybody.get_object, Bucket="open-bucket", Key="a/b c.txt") in DENIED


def test_what_everybody_may_not(s3: Any, everybody: Any, bucket: str) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    old = s3.put_object(Bucket=bucket, Key="k", Body=b"secret")["VersionId"]
    assert code(everybody.get_object, Bucket=bucket, Key="k") in DENIED
    assert code(everybody.get_object, Bucket=bucket, Key="none") in DENIED, "which keys there are is nobody's business"
    assert code(everybody.head_bucket, Bucket=bucket) in DENIED
    s3.put_object(Bucket=bucket, Key="k", Body=b"public")
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read")
    assert everybody.get_object(Bucket=bucket, Key="k")["Body"].read() == b"public"
    assert code(everybody.get_object, Bucket=bucket, Key="none") == "NoSuchKey"
    for call, which in (
        (everybody.get_object, {"Key": "k", "VersionId": old}), (everybody.put_object, {"Key": "k"}),
        (everybody.delete_object, {"Key": "k"}), (everybody.list_object_versions, {}), (everybody.get_bucket_acl, {}),
        (everybody.put_bucket_acl, {"ACL": "private"}), (everybody.get_object_tagging, {"Key": "k"}),
        (everybody.list_multipart_uploads, {}), (everybody.create_multipart_upload, {"Key": "k"}),
    ):  # fmt: skip
        assert code(call, Bucket=bucket, **which) in DENIED, call
    assert code(everybody.list_buckets) in DENIED
    assert code(everybody.get_object, Bucket=bucket, Key="k", ResponseContentType="text/html") == "InvalidRequest"


def test_an_object_is_public_until_it_is_written_anew(endpoint: Endpoint, s3: Any, everybody: Any, bucket: str) -> None:
    which = {"Bucket": bucket, "Key": "d/k"}

    def reads() -> bool:
        return urllib3.request("GET", f"{endpoint.url}/{bucket}/d/k").status == 200

    s3.put_object(**which, Body=b"1", ACL="public-read")
    s3.put_object(Bucket=bucket, Key="d/other")
    assert reads()
    s3.put_object_tagging(**which, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    assert reads()
    assert code(everybody.get_object, Bucket=bucket, Key="d/other") in DENIED
    assert code(everybody.list_objects_v2, Bucket=bucket) in DENIED
    assert permissions(s3.get_object_acl(**which)) == [OWN, ALL]
    s3.put_object(**which, Body=b"2")
    assert not reads()
    policy = s3.get_object_acl(**which)
    everyone = {"Type": "Group", "URI": "http://acs.amazonaws.com/groups/global/AllUsers"}
    grants = [*policy["Grants"], {"Grantee": everyone, "Permission": "READ"}]
    s3.put_object_acl(**which, AccessControlPolicy={"Owner": policy["Owner"], "Grants": grants})
    assert reads()
    s3.put_object_acl(**which, ACL="private")
    assert not reads()
    s3.copy_object(**which, CopySource=f"{bucket}/d/other", ACL="public-read")
    assert reads()
    s3.delete_object(**which)
    s3.put_object(**which)
    assert not reads()
    begun = s3.create_multipart_upload(**which, ACL="public-read")["UploadId"]
    part = s3.upload_part(**which, UploadId=begun, PartNumber=1, Body=b"3")["ETag"]
    parts = {"Parts": [{"PartNumber": 1, "ETag": part}]}
    s3.complete_multipart_upload(**which, UploadId=begun, MultipartUpload=parts)
    assert reads()


def test_a_new_bucket_is_private_whatever_had_its_name(endpoint: Endpoint, s3: Any, everybody: Any) -> None:
    s3.create_bucket(Bucket="again", ACL="public-read")
    endpoint.fs.remove("/again", recursive=True)
    s3.create_bucket(Bucket="again")
    assert code(everybody.head_bucket, Bucket="again") in DENIED


def test_a_bucket_without_acls(s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k", ACL="public-read")
    s3.put_bucket_ownership_controls(
        Bucket=bucket, OwnershipControls={"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}
    )
    assert permissions(s3.get_object_acl(Bucket=bucket, Key="k")) == [OWN]
    assert code(s3.put_object, Bucket=bucket, Key="l", ACL="public-read") == "AccessControlListNotSupported"
    assert code(s3.put_bucket_acl, Bucket=bucket, ACL="public-read") == "AccessControlListNotSupported"
    s3.put_bucket_ownership_controls(Bucket=bucket, OwnershipControls={"Rules": [{"ObjectOwnership": "ObjectWriter"}]})
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read")


def test_a_key_that_may_only_read_publishes_nothing(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k")
    reader = endpoint.client("acl-reader", endpoint.fs.token_create("acl-reader", [f"reader:/{bucket}"], s3=True))
    assert code(reader.put_bucket_acl, Bucket=bucket, ACL="public-read") == "AccessDenied"
    assert permissions(reader.get_object_acl(Bucket=bucket, Key="k")) == [OWN]


def test_a_browser_without_anything(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="ü 1.txt", Body=b"hello", ACL="public-read")
    assert urllib3.request("GET", f"{endpoint.url}/{bucket}/%C3%BC%201.txt").data == b"hello"


def test_without_access_control_only_what_is_public_needs_no_signature() -> None:
    with LocalCluster(nodes=1) as cluster, cluster.client() as fs:
        for path in ("/open/k", "/closed/k"):
            fs.write(path, b"x", parents=True)
        fs.share("/open", public=True)
        thread = LoopThread()
        server = S3Server(S3Config("127.0.0.1:0"), Keys(Options((cluster.url,))))
        thread.run(server.__aenter__())
        try:
            everybody = without_signature(server.url)
            assert everybody.get_object(Bucket="open", Key="k")["Body"].read() == b"x"
            assert code(everybody.get_object, Bucket="closed", Key="k") in DENIED
        finally:
            thread.run(server.__aexit__(None, None, None))
            thread.stop()
