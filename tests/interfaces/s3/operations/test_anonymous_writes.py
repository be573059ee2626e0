"""Bucket policies that allow writes without credentials, as ``mc anonymous set upload`` and ``public`` create them."""

from collections.abc import Iterator
from typing import Any

import pytest
import urllib3
from botocore import UNSIGNED
from botocore.exceptions import ClientError

from raftfs import Client, errors
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.operations.access_documents import policy

UPLOAD = ["PutObject", "DeleteObject", "AbortMultipartUpload", "ListMultipartUploadParts"]


def outcome(call: Any, **arguments: Any) -> str:
    try:
        call(**arguments)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return "ok"


@pytest.fixture
def anyone(endpoint: Endpoint) -> Iterator[Any]:
    endpoint.fs.admin.cluster.set_settings({"allow_anonymous_writes": 1})
    yield endpoint.client(signature_version=UNSIGNED)
    endpoint.fs.admin.cluster.set_settings({"allow_anonymous_writes": None})


def test_the_rejection_names_the_setting(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    with pytest.raises(ClientError, match="allow_anonymous_writes=1"):
        s3.put_bucket_policy(Bucket=bucket, Policy=policy(bucket, {"*": UPLOAD}))
    with pytest.raises(errors.Forbidden, match="allow_anonymous_writes=1"):
        endpoint.fs.buckets.set_policy(bucket, policy(bucket, {"*": UPLOAD}))
    assert endpoint.fs.buckets.show_policy(bucket) is None


def test_an_uploader_writes_and_deletes_but_cannot_read(endpoint: Endpoint, s3: Any, anyone: Any, bucket: str) -> None:
    document = policy(bucket, {"*": UPLOAD, "": ["ListBucketMultipartUploads"]})
    s3.put_bucket_policy(Bucket=bucket, Policy=document)
    assert s3.get_bucket_policy(Bucket=bucket)["Policy"] == document
    assert s3.get_bucket_policy_status(Bucket=bucket)["PolicyStatus"]["IsPublic"]
    assert endpoint.fs.buckets.show(bucket).is_public
    for key, data in (("a", b"small"), ("deep/er/b", bytes(100_000)), ("folder/", b"")):
        anyone.put_object(Bucket=bucket, Key=key, Body=data)
        assert s3.get_object(Bucket=bucket, Key=key)["Body"].read() == data
    assert endpoint.fs.history.list(f"/{bucket}/a").versions[0].author.id == "system:anonymous"

    upload = {"Bucket": bucket, "Key": "parts"}
    upload["UploadId"] = anyone.create_multipart_upload(**upload)["UploadId"]
    etag = anyone.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]
    assert (
        len(anyone.list_parts(**upload)["Parts"]) == len(anyone.list_multipart_uploads(Bucket=bucket)["Uploads"]) == 1
    )
    anyone.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})

    target = {"Bucket": bucket, "Key": "a"}
    denied = [
        outcome(anyone.get_object, **target),
        outcome(anyone.list_objects_v2, Bucket=bucket),
        outcome(anyone.copy_object, **target, CopySource=f"{bucket}/parts"),
        outcome(anyone.put_object, **target, Body=b"x", ACL="public-read"),
        outcome(anyone.create_multipart_upload, **target, ACL="public-read"),
        outcome(anyone.put_object_acl, **target, ACL="public-read"),
        outcome(anyone.put_object_tagging, **target, Tagging={"TagSet": []}),
        outcome(anyone.delete_object, **target, VersionId="null"),
        outcome(anyone.delete_bucket_policy, Bucket=bucket),
        outcome(anyone.put_bucket_versioning, Bucket=bucket, VersioningConfiguration={"Status": "Enabled"}),
        outcome(anyone.delete_bucket, Bucket=bucket),
    ]
    assert denied == ["AccessDenied"] * len(denied)
    assert outcome(anyone.put_object, **target, Body=b"x", IfNoneMatch="*") == "PreconditionFailed"
    assert outcome(anyone.put_object, **target, Body=b"x", ACL="private") == "ok"
    anyone.delete_object(Bucket=bucket, Key="deep/er/b")
    anyone.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "a"}, {"Key": "folder/"}]})
    assert [entry.name for entry in endpoint.fs.list(f"/{bucket}")] == ["parts"]


def test_only_the_named_actions_and_prefixes_are_allowed(s3: Any, anyone: Any, bucket: str) -> None:
    patterns = {"in*": ["PutObject"], "all/*": ["GetObject", *UPLOAD], "trash/*": ["DeleteObject"]}
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(bucket, patterns))
    keys = ["inbox.txt", "in/a", "all/a", "all", "allowed", "i", "trash/a"]
    written = [key for key in keys if outcome(anyone.put_object, Bucket=bucket, Key=key, Body=b"x") == "ok"]
    assert written == ["inbox.txt", "in/a", "all/a"]
    assert outcome(anyone.copy_object, Bucket=bucket, Key="in/b", CopySource=f"{bucket}/all/a") == "ok"
    assert outcome(anyone.copy_object, Bucket=bucket, Key="all/b", CopySource=f"{bucket}/in/a") == "AccessDenied"

    version = s3.head_object(Bucket=bucket, Key="all/a")["VersionId"]
    items = [{"Key": "in/a"}, {"Key": "all/a", "VersionId": version}, {"Key": "all/a"}]
    result = anyone.delete_objects(Bucket=bucket, Delete={"Objects": items})
    assert [error["Code"] for error in result["Errors"]] == ["AccessDenied"] * 2
    assert [deleted["DeleteMarker"] for deleted in result["Deleted"]] == [True]
    old = f"{bucket}/all/a?versionId={version}"
    assert outcome(anyone.copy_object, Bucket=bucket, Key="all/b", CopySource=old) == "AccessDenied"

    upload = {"Bucket": bucket, "Key": "in/theirs"}
    upload["UploadId"] = s3.create_multipart_upload(**upload, ACL="public-read")["UploadId"]
    parts = {"Parts": [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}]}
    assert outcome(anyone.list_multipart_uploads, Bucket=bucket) == "AccessDenied"
    assert outcome(anyone.list_parts, **upload) == "AccessDenied"
    assert outcome(anyone.abort_multipart_upload, **upload) == "AccessDenied"
    assert outcome(anyone.complete_multipart_upload, **upload, MultipartUpload=parts) == "AccessDenied"


def test_writes_stop_at_once(endpoint: Endpoint, s3: Any, anyone: Any, bucket: str) -> None:
    def put() -> str:
        return outcome(anyone.put_object, Bucket=bucket, Key="a", Body=b"x")

    document = policy(bucket, {"*": UPLOAD})
    s3.put_bucket_policy(Bucket=bucket, Policy=document)
    assert put() == "ok"
    endpoint.fs.admin.cluster.set_settings({"allow_anonymous_writes": 0})
    assert (put(), endpoint.fs.buckets.show(bucket).is_public) == ("AccessDenied", False)
    endpoint.fs.admin.cluster.set_settings({"allow_anonymous_writes": 1})
    assert put() == "ok"
    block = {"RestrictPublicBuckets": True, "BlockPublicPolicy": True}
    s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration=block)
    assert (put(), outcome(s3.put_bucket_policy, Bucket=bucket, Policy=document)) == ("AccessDenied", "AccessDenied")
    s3.delete_public_access_block(Bucket=bucket)
    assert put() == "ok"
    s3.delete_bucket_policy(Bucket=bucket)
    assert put() == "AccessDenied"


def test_the_nodes_enforce_the_policy(endpoint: Endpoint, anyone: Any, bucket: str) -> None:
    fs = endpoint.fs
    fs.buckets.set_policy(bucket, policy(bucket, {"in*": ["PutObject"], "dir/*": ["PutObject"]}))

    def put(key: str, authorization: str | None) -> int:
        headers = {} if authorization is None else {"Authorization": authorization}
        return urllib3.request("PUT", f"{url}/v1/files/{bucket}/{key}", body=b"x", headers=headers).status

    url = fs.options.endpoints[0]
    as_gateway = f"Raftfs-Anonymous {bucket} {fs.options.token}"
    assert [put(key, as_gateway) for key in ("inbox", "other", "dir")] == [201, 403, 403]
    reader = fs.admin.tokens.create(f"{bucket}-reader", ["reader:/"])
    for authorization in (None, f"Raftfs-Anonymous {bucket}", f"Raftfs-Anonymous {bucket} {reader}"):
        assert put("inbox", authorization) == 401


def test_nobody_publishes_writes_that_they_cannot_make(endpoint: Endpoint, anyone: Any, bucket: str) -> None:
    token = endpoint.fs.admin.tokens.create(f"{bucket}-publisher", [f"reader,publish,put:/{bucket}"])
    with Client(endpoint.fs.options.endpoints, token=token) as publisher:
        with pytest.raises(errors.Forbidden, match="delete"):
            publisher.buckets.set_policy(bucket, policy(bucket, {"*": ["PutObject", "DeleteObject"]}))
        with pytest.raises(errors.InvalidRequest, match="statement 1: writes to the single key"):
            publisher.buckets.set_policy(bucket, policy(bucket, {"one": ["PutObject"]}))
        publisher.buckets.set_policy(bucket, policy(bucket, {"*": ["PutObject"]}))
