"""An acknowledged part keeps its data until its multipart upload ends, and nothing of the upload remains afterwards."""

import json
import os
import time
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import urllib3
from botocore.exceptions import ClientError

from raftfs import Slice, limits
from tests.interfaces.s3.conftest import Endpoint, run_endpoint
from tests.interfaces.s3.store_failures import failing_gateway
from tests.support.clusters import wait_until
from tests.support.pruning import is_pruned

LARGE = 2 * limits.CHUNK_BYTES + 1000


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Endpoint]:
    for endpoint in run_endpoint(tmp_path_factory, collect_period_s=0.05):
        endpoint.fs.admin.cluster.set_settings({"history_age_s": 0})
        yield endpoint


def upload_names(endpoint: Endpoint, bucket: str) -> list[str]:
    options = endpoint.fs.options
    url = f"{options.endpoints[0]}/v1/uploads?path=/{bucket}"
    with urllib.request.urlopen(
        urllib.request.Request(url, headers={"Authorization": f"Bearer {options.token}"})
    ) as got:
        return [one["name"] for one in json.load(got)["uploads"]]


def start_upload(s3: Any, bucket: str, **options: str) -> dict[str, str]:
    upload_id = s3.create_multipart_upload(Bucket=bucket, Key="target", **options)["UploadId"]
    return {"Bucket": bucket, "Key": "target", "UploadId": upload_id}


def complete(s3: Any, upload: dict[str, str], etag: str, **options: str) -> Any:
    return s3.complete_multipart_upload(
        **upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]}, **options
    )


@pytest.mark.parametrize(
    ("size", "is_patched", "copied", "options"),
    [
        (0, False, None, {}),
        (100, False, slice(3, 50), {}),
        (200_000, False, None, {"ChecksumAlgorithm": "CRC32"}),
        (LARGE, False, slice(1, LARGE - 1), {}),
        (LARGE, True, None, {}),
    ],
)
def test_copied_part_outlives_its_source_and_that_bucket(
    s3: Any, bucket: str, endpoint: Endpoint, size: int, is_patched: bool, copied: slice | None, options: dict[str, str]
) -> None:
    data, path = os.urandom(size), f"/{bucket}-source/source"
    s3.create_bucket(Bucket=f"{bucket}-source")
    endpoint.fs.write(path, data)
    if is_patched:
        endpoint.fs.compose(path, [Slice(path, 0, 10), b"patch", Slice(path, 15)])
        data = data[:10] + b"patch" + data[15:]
    upload = start_upload(s3, bucket, **options)
    byte_range = {} if copied is None else {"CopySourceRange": f"bytes={copied.start}-{copied.stop - 1}"}
    etag = s3.upload_part_copy(**upload, PartNumber=1, CopySource=path, **byte_range)["CopyPartResult"]["ETag"]
    revision = endpoint.fs.revision()
    endpoint.fs.remove(path)
    s3.delete_bucket(Bucket=f"{bucket}-source")
    wait_until("pruning", lambda: is_pruned(endpoint.fs, revision))
    complete(s3, upload, etag)
    assert s3.get_object(Bucket=bucket, Key="target")["Body"].read() == data[copied or slice(None)]
    wait_until("the deletion of the parts", lambda: not upload_names(endpoint, bucket))


@pytest.mark.parametrize("options", [{}, {"IfNoneMatch": "*"}])
def test_overlapping_completions_all_report_the_object(s3: Any, bucket: str, options: dict[str, str]) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    for _ in range(5):
        s3.delete_object(Bucket=bucket, Key="target")
        upload = start_upload(s3, bucket)
        etag = s3.upload_part(**upload, PartNumber=1, Body=os.urandom(100_000))["ETag"]
        with ThreadPoolExecutor(6) as pool:
            responses = [pool.submit(complete, s3, upload, etag, **options) for _ in range(6)]
        assert len({(one.result()["ETag"], one.result()["VersionId"]) for one in responses}) == 1
    assert len(s3.list_object_versions(Bucket=bucket)["Versions"]) == 5


def test_either_the_completion_or_the_abort_succeeds(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    for delay_ms in range(0, 24, 3):
        s3.delete_object(Bucket=bucket, Key="target")
        upload = start_upload(s3, bucket)
        etag = s3.upload_part(**upload, PartNumber=1, Body=os.urandom(100_000))["ETag"]
        with ThreadPoolExecutor(2) as pool:
            completion = pool.submit(complete, s3, upload, etag)
            time.sleep(delay_ms / 1000)
            abort = pool.submit(s3.abort_multipart_upload, **upload)
        failures = [error for one in (completion, abort) if (error := one.exception())]
        assert [error.response["Error"]["Code"] for error in failures] == ["NoSuchUpload"]
        assert endpoint.fs.exists(f"/{bucket}/target") == (completion.exception() is None)


def test_only_the_request_that_aborted_an_upload_can_be_repeated(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    options = endpoint.fs.options
    url = f"{options.endpoints[0]}/v1/uploads/s3u-{start_upload(s3, bucket)['UploadId']}"
    for key, status in (("first", 204), ("first", 204), ("second", 404)):
        headers = {"Authorization": f"Bearer {options.token}", "Idempotency-Key": key}
        assert urllib3.request("DELETE", url, headers=headers).status == status


def test_put_that_fails_with_a_server_error_leaves_no_upload(bucket: str, endpoint: Endpoint) -> None:
    with failing_gateway(endpoint, "POST /v1/transactions") as other:
        with pytest.raises(ClientError, match="StorageFull"):
            other.put_object(Bucket=bucket, Key="k", Body=bytes(limits.CHUNK_BYTES + 1))
        wait_until("the deletion of the upload", lambda: not upload_names(endpoint, bucket), 30)


def test_part_that_cannot_be_recorded_leaves_no_data(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    upload = start_upload(s3, bucket)
    with failing_gateway(endpoint, "POST /v1/uploads") as other, pytest.raises(ClientError, match="StorageFull"):
        other.upload_part(**upload, PartNumber=1, Body=b"part")
    assert upload_names(endpoint, bucket) == [f"s3u-{upload['UploadId']}"]


def test_parts_are_deleted_even_if_the_gateway_cannot_delete_them(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    upload = start_upload(s3, bucket)
    s3.upload_part(**upload, PartNumber=1, Body=b"part")
    with failing_gateway(endpoint, "DELETE /v1/uploads/s3[pb]-.*") as other:
        other.abort_multipart_upload(**upload)
    wait_until("the deletion of the parts", lambda: not upload_names(endpoint, bucket), 30)
