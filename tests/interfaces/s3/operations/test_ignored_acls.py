"""Uploads with ``public-read`` by a key that may not publish."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import pytest
import urllib3

from tests.interfaces.s3.conftest import Endpoint
from tests.support.s3_errors import error_code

SIZES = {"small": 1, "small-again": 1, "new/prefix": 1, "chunk": 200_000, "streamed": 5 << 20, "directory/": 0}


@pytest.fixture
def app(endpoint: Endpoint, bucket: str) -> Any:
    secret = endpoint.fs.admin.tokens.create(f"app-{bucket}", [f"get,put,list:/{bucket}"], s3=True)
    return endpoint.client(f"app-{bucket}", secret)


@contextmanager
def ignoring_acls(endpoint: Endpoint, s3: Any, bucket: str, scope: str) -> Iterator[None]:
    if scope == "bucket":
        s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"IgnorePublicAcls": True})
    else:
        endpoint.fs.admin.cluster.set_settings({"ignore_public_acls": 1})
    try:
        yield
    finally:
        endpoint.fs.admin.cluster.set_settings({"ignore_public_acls": None})
        s3.delete_public_access_block(Bucket=bucket)


def public_writes(app: Any, bucket: str) -> dict[str, Callable[..., Any]]:
    app.put_object(Bucket=bucket, Key="source", Body=b"x")
    writes = {key: partial(app.put_object, Body=bytes(size)) for key, size in SIZES.items()}
    writes["copy"] = partial(app.copy_object, CopySource=f"{bucket}/source")
    writes["multipart"] = partial(app.create_multipart_upload)
    return {key: partial(write, Bucket=bucket, Key=key, ACL="public-read") for key, write in writes.items()}


def post_form(app: Any, bucket: str) -> int:
    acl = {"acl": "public-read"}
    form = app.generate_presigned_post(bucket, "form", Fields=dict(acl), Conditions=[acl])
    return urllib3.request("POST", form["url"], fields={**form["fields"], "file": ("name", b"x")}).status


@pytest.mark.parametrize("scope", ["bucket", "cluster"])
def test_objects_stay_private_when_acls_are_no_longer_ignored(
    endpoint: Endpoint, s3: Any, app: Any, bucket: str, scope: str
) -> None:
    with ignoring_acls(endpoint, s3, bucket, scope):
        results = {key: write() for key, write in public_writes(app, bucket).items()}
        assert post_form(app, bucket) == 204
        s3.put_object(Bucket=bucket, Key="by-publisher", ACL="public-read")
        assert error_code(app.put_object_acl, Bucket=bucket, Key="small", ACL="public-read") == "AccessDenied"
    upload = {"Bucket": bucket, "Key": "multipart", "UploadId": results["multipart"]["UploadId"]}
    part = {"PartNumber": 1, "ETag": app.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})  # by a key that could publish it

    for key in (*results, "form"):
        assert not endpoint.fs.stat(f"/{bucket}/{key}").public, key
        assert urllib3.request("GET", f"{endpoint.url}/{bucket}/{key}").status == 403, key
    assert urllib3.request("GET", f"{endpoint.url}/{bucket}/by-publisher").status == 200


@pytest.mark.parametrize("block", [{}, {"IgnorePublicAcls": True, "BlockPublicAcls": True}])
def test_acl_that_is_effective_or_blocked_is_rejected(s3: Any, app: Any, bucket: str, block: dict[str, bool]) -> None:
    s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration=block)
    for key, write in public_writes(app, bucket).items():
        assert error_code(write) == "AccessDenied", key
    assert post_form(app, bucket) == 403
    assert [one["Key"] for one in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["source"]
