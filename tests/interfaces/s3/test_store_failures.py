"""A failed request to the store fails the S3 request, instead of becoming a success or a missing key."""

from typing import Any

import pytest
from botocore.exceptions import ClientError

from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.store_failures import failing_gateway


def test_failed_abort_of_a_multipart_upload_is_reported(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    upload = {"Bucket": bucket, "Key": "k", "UploadId": s3.create_multipart_upload(Bucket=bucket, Key="k")["UploadId"]}
    s3.upload_part(**upload, PartNumber=1, Body=b"part")
    with failing_gateway(endpoint, "DELETE /v1/uploads/.*") as other, pytest.raises(ClientError, match="storage_full"):
        other.abort_multipart_upload(**upload)
    assert [part["Size"] for part in s3.list_parts(**upload)["Parts"]] == [4]
    s3.abort_multipart_upload(**upload)


def test_bucket_that_cannot_be_looked_up_does_not_count_as_existing(endpoint: Endpoint) -> None:
    with failing_gateway(endpoint, "HEAD /v1/files/missing-bucket") as other, pytest.raises(ClientError) as caught:
        other.list_objects_v2(Bucket="missing-bucket", MaxKeys=0)
    assert caught.value.response["ResponseMetadata"]["HTTPStatusCode"] >= 500


def test_failure_after_a_write_says_what_was_applied(endpoint: Endpoint, bucket: str) -> None:
    expected = "InternalError.*The policy was deleted"
    with failing_gateway(endpoint, f"GET /v1/public/{bucket}") as other, pytest.raises(ClientError, match=expected):
        other.delete_bucket_policy(Bucket=bucket)
