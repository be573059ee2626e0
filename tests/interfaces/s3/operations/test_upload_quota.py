"""A bucket's quota bounds its unfinished multipart uploads."""

import io
import os
from typing import Any

import pytest
from boto3.s3.transfer import TransferConfig
from botocore.exceptions import ClientError

from tests.interfaces.s3.conftest import Endpoint

MIB = 2**20


@pytest.fixture
def upload(s3: Any, bucket: str, endpoint: Endpoint) -> dict[str, str]:
    """Start a multipart upload that replaces the only object of a full bucket."""
    endpoint.fs.admin.quotas.set(f"/{bucket}", bytes_max=6 * MIB)
    key = {"Bucket": bucket, "Key": "dump"}
    s3.put_object(**key, Body=bytes(6 * MIB))
    return {**key, "UploadId": s3.create_multipart_upload(**key)["UploadId"]}


def test_parts_beyond_the_quota_are_rejected_until_an_abort(s3: Any, bucket: str, upload: dict[str, str]) -> None:
    s3.upload_part(**upload, PartNumber=1, Body=bytes(5 * MIB))
    s3.upload_part_copy(**upload, PartNumber=2, CopySource=f"{bucket}/dump")
    rejection = r"QuotaExceeded.*unfinished uploads.*AbortMultipartUpload"
    with pytest.raises(ClientError, match=rejection):
        s3.upload_part(**upload, PartNumber=3, Body=bytes(5 * MIB))
    with pytest.raises(ClientError, match=rejection):
        s3.upload_part_copy(**upload, PartNumber=3, CopySource=f"{bucket}/dump")
    assert [part["PartNumber"] for part in s3.list_parts(**upload)["Parts"]] == [1, 2]
    s3.abort_multipart_upload(**upload)
    s3.put_object(Bucket=bucket, Key="dump", Body=bytes(6 * MIB))


def test_a_part_that_is_sent_again_replaces_its_predecessor(
    s3: Any, bucket: str, endpoint: Endpoint, upload: dict[str, str]
) -> None:
    for _ in range(4):
        contents = [os.urandom(5 * MIB), os.urandom(MIB)]
        parts = [
            {"PartNumber": number, "ETag": s3.upload_part(**upload, PartNumber=number, Body=data)["ETag"]}
            for number, data in enumerate(contents, 1)
        ]
    assert sum(one.bytes for one in endpoint.fs.admin.uploads.list(f"/{bucket}")) <= 12 * MIB
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    assert s3.get_object(Bucket=bucket, Key="dump")["Body"].read() == b"".join(contents)


def test_interrupted_uploads_are_shown_and_do_not_block_their_retry(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    quotas = endpoint.fs.admin.quotas
    quotas.set(f"/{bucket}", bytes_max=6 * MIB)
    key = {"Bucket": bucket, "Key": "dump"}
    interrupted = []
    for _ in range(3):
        upload = {**key, "UploadId": s3.create_multipart_upload(**key)["UploadId"]}
        s3.upload_part(**upload, PartNumber=1, Body=os.urandom(5 * MIB))
        interrupted.append(upload)
    assert quotas.show(f"/{bucket}").unfinished_bytes == 15 * MIB
    assert {one.path: one.unfinished_bytes for one in quotas.list()}[f"/{bucket}"] == 15 * MIB

    data = os.urandom(6 * MIB)
    in_parts = TransferConfig(multipart_threshold=MIB, multipart_chunksize=5 * MIB)
    s3.upload_fileobj(io.BytesIO(data), bucket, "dump", Config=in_parts)
    assert s3.get_object(**key)["Body"].read() == data
    assert [len(s3.list_parts(**upload)["Parts"]) for upload in interrupted] == [1, 1, 1]
