"""Policies with statements that grant nothing, as applications set them at startup."""

from typing import Any

import pytest
import urllib3
from botocore.exceptions import ClientError

from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.operations.access_documents import policy, with_denial


def test_only_current_objects_become_readable(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    old = s3.put_object(Bucket=bucket, Key="k", Body=b"old")["VersionId"]
    allowed = {"**": ["GetObject", "GetObjectVersion", "ListMultipartUploadParts"], "": ["ListBucketMultipartUploads"]}
    s3.put_bucket_policy(Bucket=bucket, Policy=with_denial(bucket, allowed, {"*": ["Put*"], "": ["ListBucket"]}))
    s3.put_object(Bucket=bucket, Key="k", Body=b"new")
    upload = s3.create_multipart_upload(Bucket=bucket, Key="k")["UploadId"]
    url = f"{endpoint.url}/{bucket}"
    assert urllib3.request("GET", f"{url}/k").data == b"new"
    for target in (f"/k?versionId={old}", f"/k?uploadId={upload}", "?uploads", ""):
        assert urllib3.request("GET", url + target).status == 403
    assert urllib3.request("PUT", f"{url}/k").status == 403


def test_a_policy_that_grants_nothing_is_not_public(s3: Any, bucket: str) -> None:
    s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"BlockPublicPolicy": True})
    document = with_denial(bucket, {"*": ["GetObjectVersion", "ListMultipartUploadParts"]}, {"*": ["GetObject"]})
    s3.put_bucket_policy(Bucket=bucket, Policy=document)
    assert s3.get_bucket_policy(Bucket=bucket)["Policy"] == document
    assert not s3.get_bucket_policy_status(Bucket=bucket)["PolicyStatus"]["IsPublic"]
    with pytest.raises(ClientError, match=r"AccessDenied.*statement 1: cannot allow s3:GetObject: .*BlockPublicPolicy"):
        s3.put_bucket_policy(Bucket=bucket, Policy=policy(bucket, {"*": ["GetObject"]}))


def test_the_rejection_of_anonymous_writes_names_a_write(s3: Any, bucket: str) -> None:
    document = policy(bucket, {"*": ["GetObject", "ListMultipartUploadParts"], "in/*": ["PutObject"]})
    with pytest.raises(ClientError, match=r"AccessDenied.*statement 2: cannot allow s3:PutObject: .*anonymous writes"):
        s3.put_bucket_policy(Bucket=bucket, Policy=document)
