"""Signature Version 2 in the Authorization header."""

import hashlib
import hmac
from base64 import b64encode
from datetime import UTC, datetime
from email.utils import formatdate
from typing import Any

import pytest
import urllib3

from raftfs.interfaces.s3.auth import signature_v2
from tests.interfaces.s3.auth.example_requests import KEY, get_secret, release_bodies, request
from tests.interfaces.s3.conftest import Endpoint
from tests.support.s3_errors import error_code

__all__ = ["release_bodies"]


async def test_example_of_the_aws_reference_is_accepted() -> None:
    headers = {
        "Host": "johnsmith.s3.amazonaws.com",
        "Date": "Tue, 27 Mar 2007 19:36:42 +0000",
        "Authorization": f"AWS {KEY}:bWq2s1WEIj+Ydj0vQ697zp+IXMU=",
    }
    now = datetime(2007, 3, 27, 19, 40, tzinfo=UTC)
    signer, _ = await signature_v2.authenticate(request("GET", "/photos/puppy.jpg", headers), get_secret, now)
    assert signer.access_key == KEY


def test_client_works_with_the_permissions_of_its_key(endpoint: Endpoint, bucket: str) -> None:
    secret = endpoint.fs.admin.tokens.create("version-2", [f"writer:/{bucket}"], s3=True)
    s3 = endpoint.client("version-2", secret, signature_version="s3")
    which = {"Bucket": bucket, "Key": "ä b+c"}
    s3.put_object(**which, Body=b"x", ContentType="a/b", Metadata={"a": "b"})
    found = s3.get_object(**which)
    assert (found["Body"].read(), found["ContentType"], found["Metadata"]) == (b"x", "a/b", {"a": "b"})
    upload = which | {"UploadId": s3.create_multipart_upload(**which)["UploadId"]}
    etag = s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    assert [one["Size"] for one in s3.list_objects_v2(Bucket=bucket)["Contents"]] == [4]
    assert "Errors" not in s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": which["Key"]}]})
    assert error_code(s3.create_bucket, Bucket=f"{bucket}-other") == "AccessDenied"
    wrong = endpoint.client("version-2", "wrong", signature_version="s3")
    assert error_code(wrong.list_objects, Bucket=bucket) == "SignatureDoesNotMatch"
    endpoint.fs.admin.tokens.revoke("version-2")
    assert error_code(s3.list_objects, Bucket=bucket) == "InvalidAccessKeyId"


@pytest.mark.parametrize(
    ("headers", "code"),
    [
        ({"Authorization": "AWS no-signature"}, "InvalidArgument"),
        ({"Date": "yesterday"}, "AccessDenied"),
        ({"x-amz-date": ""}, "AccessDenied"),
        ({"x-amz-date": "Tue, 07 Jul 1950 21:53:04 GMT"}, "AccessDenied"),
        ({"x-amz-date": "Wed, 07 Jul 2010 21:53:04 GMT"}, "RequestTimeTooSkewed"),
        ({"Date": "Wed, 07 Jul 9999 21:53:04 GMT"}, "RequestTimeTooSkewed"),
        ({}, "SignatureDoesNotMatch"),
    ],
)
def test_invalid_requests_are_rejected(endpoint: Endpoint, headers: dict[str, Any], code: str) -> None:
    sent = {"Authorization": f"AWS {endpoint.key}:AAAA", "Date": formatdate(usegmt=True)} | headers
    assert f"<Code>{code}</Code>".encode() in urllib3.request("GET", endpoint.url, headers=sent).data


def send(endpoint: Endpoint, method: str, target: str, signed_as: str, body: bytes = b"", *, md5: bool = False) -> int:
    headers = {"Date": formatdate(usegmt=True), "Content-Type": "text/xml"}
    if md5:
        headers["Content-MD5"] = b64encode(hashlib.md5(body).digest()).decode()
    text = "\n".join([method, headers.get("Content-MD5", ""), "text/xml", headers["Date"], signed_as])
    signature = b64encode(hmac.digest(endpoint.secret.encode(), text.encode(), "sha1")).decode()
    headers["Authorization"] = f"AWS {endpoint.key}:{signature}"
    return urllib3.request(method, endpoint.url + target, body=body, headers=headers).status


def test_empty_subresource_is_signed_with_or_without_its_equals_sign(endpoint: Endpoint, bucket: str) -> None:
    path = f"/{bucket}/"
    for signed, status in (("?location", 200), ("?location=", 200), ("", 403), ("?acl", 403)):
        assert send(endpoint, "GET", f"{path}?location=", path + signed) == status


def test_replayed_request_cannot_configure_object_lock(endpoint: Endpoint, s3: Any) -> None:
    """minio-go does not sign this subresource, so its signature is that of CreateBucket, except for the Content-MD5."""
    s3.create_bucket(Bucket="v2-lock", ObjectLockEnabledForBucket=True)
    body = b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>"
    assert send(endpoint, "PUT", "/v2-lock/?object-lock=", "/v2-lock/", body) == 403
    assert send(endpoint, "PUT", "/v2-lock/?object-lock=", "/v2-lock/", body, md5=True) == 200
