"""Byte ranges, part numbers and their conditions."""

from functools import partial
from typing import Any

import pytest

from raftfs.interfaces.s3.operations.multipart import PART_BYTES_MIN
from tests.interfaces.s3.conftest import Endpoint
from tests.support import range_checks
from tests.support.range_checks import DIGITS, Get, alternating, fetch
from tests.support.s3_errors import error_code


@pytest.fixture
def get(endpoint: Endpoint, s3: Any, bucket: str) -> Get:
    s3.put_object(Bucket=bucket, Key="k", Body=DIGITS)
    signer = endpoint.client(signature_version="s3v4")
    return partial(fetch, signer.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "k"}))


def test_every_spelling_of_a_range_selects_its_bytes(get: Get, s3: Any, bucket: str) -> None:
    range_checks.check_spellings_of_ranges(get)
    assert s3.head_object(Bucket=bucket, Key="k", Range=f"bytes=5-{2**63 - 2}")["ContentLength"] == 5


def test_malformed_range_is_ignored_as_on_aws(get: Get) -> None:
    for text in ("bytes=5-4", "bytes=-", "5-"):
        found = get(Range=text)
        assert (found.status, found.body) == (200, DIGITS)


def test_conditions_take_precedence_over_the_range(get: Get) -> None:
    range_checks.check_conditions_of_ranges(get)


def test_resumed_download_has_the_bytes_of_one_version(get: Get, endpoint: Endpoint, bucket: str) -> None:
    range_checks.check_resuming_beside_a_writer(get, endpoint.fs, f"/{bucket}/k")
    range_checks.check_resuming_after_a_rename(get, endpoint.fs, f"/{bucket}/k")


def test_part_number_selects_a_part_of_the_version_that_is_sent(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    for key, first, last in (("a", PART_BYTES_MIN, b"end of a"), ("b", PART_BYTES_MIN + 3, b"the end of b")):
        upload = {"Bucket": bucket, "Key": key}
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
        parts = [
            {"PartNumber": number, "ETag": s3.upload_part(**upload, PartNumber=number, Body=body)["ETag"]}
            for number, body in enumerate((bytes(first), last), 1)
        ]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    copies = [partial(endpoint.fs.copy, f"/{bucket}/{key}", f"/{bucket}/k", replace=True) for key in "ab"]
    copies[0]()
    with alternating(*copies):
        found = {s3.get_object(Bucket=bucket, Key="k", PartNumber=2)["Body"].read() for _ in range(40)}
    assert found <= {b"end of a", b"the end of b"}


def test_copy_source_is_parsed_strictly(s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k", Body=DIGITS)
    upload = {"Bucket": bucket, "Key": "copy"}
    no_version = {"Bucket": bucket, "Key": "k", "VersionId": ""}
    assert error_code(s3.copy_object, **upload, CopySource=no_version) == "InvalidArgument"
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    copy = partial(s3.upload_part_copy, **upload, PartNumber=1, CopySource=f"{bucket}/k")
    for text in ("bytes=5-", "bytes=-5", "bytes=5-10", "bytes=0-1,3-4", f"bytes=5-{2**64}"):
        assert error_code(copy, CopySourceRange=text) == "InvalidArgument"
    part = {"PartNumber": 1, "ETag": copy(CopySourceRange=f"bytes={5:020}-7")["CopyPartResult"]["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    assert s3.get_object(Bucket=bucket, Key="copy")["Body"].read() == b"567"


def test_copy_reports_the_etag_of_its_own_object(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    etag = s3.put_object(Bucket=bucket, Key="source", Body=DIGITS)["ETag"]
    with alternating(partial(endpoint.fs.write, f"/{bucket}/k", b"other")):
        for _ in range(20):
            assert (
                s3.copy_object(Bucket=bucket, Key="k", CopySource=f"{bucket}/source")["CopyObjectResult"]["ETag"]
                == etag
            )


@pytest.mark.parametrize("interface", ["api", "share link"])
def test_node_does_not_resume_a_file_that_was_renamed_over_the_first(
    endpoint: Endpoint, bucket: str, interface: str
) -> None:
    fs = endpoint.fs
    if interface == "api":
        url = f"{fs.options.endpoints[0]}/v1/files/{bucket}/k"
        get = partial(fetch, url, Authorization=f"Bearer {fs.options.token}")
    else:
        get = partial(fetch, f"{fs.shares.create(f'/{bucket}').rstrip('/')}/k")
    range_checks.check_resuming_after_a_rename(get, fs, f"/{bucket}/k")
