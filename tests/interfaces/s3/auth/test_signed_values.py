"""The holder of a presigned URL cannot make the gateway use anything other than what was signed."""

import base64
import hashlib
from typing import Any
from urllib.parse import quote, urlencode

import pytest
import urllib3
from botocore.auth import HmacV1QueryAuth, S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from tests.interfaces.s3.conftest import Endpoint

both_versions = pytest.mark.parametrize("version", [2, 4])


def presign(endpoint: Endpoint, version: int, method: str, target: str, headers: dict[str, str] | None = None) -> str:
    request = AWSRequest(method, endpoint.url + target, headers=headers)
    credentials = Credentials(endpoint.key, endpoint.secret)
    if version == 2:
        HmacV1QueryAuth(credentials).add_auth(request)
    else:
        S3SigV4QueryAuth(credentials, "s3", "us-east-1").add_auth(request)
    return str(request.url)


def presign_upload(endpoint: Endpoint, version: int, path: str, headers: dict[str, str]) -> str:
    """Return a URL that has ``headers`` in its query."""
    if version == 2:
        return presign(endpoint, version, "PUT", path, headers)
    return presign(endpoint, version, "PUT", f"{path}?{urlencode(headers, quote_via=quote)}")


def put(url: str, headers: Any = None, body: bytes = b"x") -> int:
    return urllib3.request("PUT", url, body=body, headers=headers).status


@both_versions
def test_signed_acl_can_be_repeated_but_not_overridden(endpoint: Endpoint, bucket: str, version: int) -> None:
    url = presign_upload(endpoint, version, f"/{bucket}/k", {"x-amz-acl": "private"})
    for name in ("x-amz-acl", "X-Amz-Acl"):
        assert put(url.replace("?", f"?{name}=public-read&")) in (400, 403)
        assert put(f"{url}&{name}=public-read") in (400, 403)
        assert put(url, {name: "public-read"}) == 403
        assert put(url.replace("=private", "=public-read"), {name: "private"}) == 403
        assert put(url, {name: "private"}) == 200
    assert urllib3.request("GET", f"{endpoint.url}/{bucket}/k").status == 403


@both_versions
def test_headers_do_not_replace_a_signed_type_or_digest(endpoint: Endpoint, s3: Any, bucket: str, version: int) -> None:
    md5, other_md5 = (base64.b64encode(hashlib.md5(data).digest()).decode() for data in (b"x", b"other"))
    url = presign_upload(endpoint, version, f"/{bucket}/k", {"Content-Type": "image/png", "Content-MD5": md5})
    assert put(url) == 200
    assert put(url, {"Content-MD5": other_md5}, b"other") in (400, 403)
    put(url, {"Content-Type": "text/html"})
    assert s3.head_object(Bucket=bucket, Key="k")["ContentType"] == "image/png"

    url = presign_upload(endpoint, version, f"/{bucket}/k", {"X-Amz-Content-Sha256": hashlib.sha256(b"x").hexdigest()})
    assert put(url) == 200
    assert put(url, body=b"other") == 400
    assert put(url, {"x-amz-content-sha256": "UNSIGNED-PAYLOAD"}, b"other") in (400, 403)


@both_versions
def test_header_cannot_be_cut_short_at_a_comma(endpoint: Endpoint, s3: Any, bucket: str, version: int) -> None:
    for key in ("a", "a,b"):
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
    url = presign(endpoint, version, "PUT", f"/{bucket}/copy", {"x-amz-copy-source": f"/{bucket}/a,b"})
    url = "&".join(part for part in url.split("&") if not part.startswith("x-amz-copy-source="))
    lines = urllib3.HTTPHeaderDict([("x-amz-copy-source", f"/{bucket}/a"), ("x-amz-copy-source", "b")])
    assert put(url, lines, b"") == 200
    assert s3.get_object(Bucket=bucket, Key="copy")["Body"].read() == b"a,b"


@both_versions
def test_forced_delete_must_be_signed(endpoint: Endpoint, s3: Any, bucket: str, version: int) -> None:
    s3.put_object(Bucket=bucket, Key="a/b")
    url = presign(endpoint, version, "DELETE", f"/{bucket}/a")
    assert urllib3.request("DELETE", url, headers={"x-minio-force-delete": "true"}).status == 403
    s3.head_object(Bucket=bucket, Key="a/b")


def test_headers_that_proxies_add_need_no_signature(endpoint: Endpoint, bucket: str) -> None:
    url = presign(endpoint, 4, "PUT", f"/{bucket}/k")
    assert put(url, {"X-Amz-Cf-Id": "1", "x-amz-user-agent": "sdk"}) == 200
    assert put(url, {"x-amz-meta-a": "1"}) == 403


def test_version_2_headers_cannot_be_regrouped(endpoint: Endpoint, bucket: str) -> None:
    url = presign(endpoint, 2, "PUT", f"/{bucket}/k", {"x-amz-meta-a": "b:c", "x-amz-tagging": "scan"})
    assert put(url) == 200
    assert put(url.replace("&x-amz-tagging=", "%0Ax-amz-tagging:")) == 400
    assert put(url.replace("x-amz-meta-a=b%3Ac", "x-amz-meta-a:b=c")) == 400


def test_version_2_version_id_cannot_be_hidden_in_another_parameter(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    old = s3.put_object(Bucket=bucket, Key="k", Body=b"old")["VersionId"]
    s3.put_object(Bucket=bucket, Key="k", Body=b"new")
    url = presign(endpoint, 2, "GET", f"/{bucket}/k?response-content-type=a%26b&versionId={old}")
    assert urllib3.request("GET", url).data == b"old"
    assert urllib3.request("GET", url.replace("&versionId=", "%26versionId%3D")).status == 400


def test_version_2_url_cannot_select_another_operation(endpoint: Endpoint, bucket: str) -> None:
    for method, target, added in (("DELETE", f"/{bucket}", "publicAccessBlock"), ("GET", "/", "events=s3:*")):
        assert urllib3.request(method, f"{presign(endpoint, 2, method, target)}&{added}").status == 403
    assert urllib3.request("GET", presign(endpoint, 2, "GET", f"/{bucket}?ownershipControls")).status == 200
