"""Requests for server-side encryption, and the cluster setting ``encrypted_storage``."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import urllib3

from raftfs.server.encrypted_storage import find_encryption_problem
from tests.interfaces.s3.conftest import Endpoint
from tests.support.s3_errors import error_code, error_of

HEADER = "x-amz-server-side-encryption"
AES256 = {"ServerSideEncryption": "AES256"}


def declare(endpoint: Endpoint, value: int | None) -> None:
    endpoint.fs.admin.cluster.set_settings({"encrypted_storage": value})


@pytest.fixture(autouse=True)
def declared(endpoint: Endpoint) -> Iterator[None]:
    declare(endpoint, 1)
    yield
    declare(endpoint, None)


def set_default(s3: Any, bucket: str, **default: str) -> None:
    rule = {"ApplyServerSideEncryptionByDefault": default}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})


def post_form(s3: Any, bucket: str, algorithm: str) -> urllib3.BaseHTTPResponse:
    form = s3.generate_presigned_post(bucket, "form", Fields={HEADER: algorithm}, Conditions=[{HEADER: algorithm}])
    return urllib3.request("POST", form["url"], fields={**form["fields"], "file": ("name", b"x")})


def test_every_write_accepts_and_reports_aes256(s3: Any, bucket: str) -> None:
    target = {"Bucket": bucket, "Key": "k"}
    created = s3.create_multipart_upload(**target, **AES256)
    upload = {**target, "UploadId": created["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}
    responses = [
        created,
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]}),
        s3.put_object(**target, Body=b"x", **AES256),
        s3.put_object(**target, Body=b"x"),
        s3.copy_object(**target, CopySource=target, **AES256),
        s3.head_object(**target),
        s3.get_object(**target),
    ]
    assert [one.get("ServerSideEncryption") for one in responses] == ["AES256"] * len(responses)
    assert responses[-1]["Body"].read() == b"x"
    assert post_form(s3, bucket, "AES256").headers[HEADER] == "AES256"


def test_every_bucket_has_aes256(s3: Any, bucket: str) -> None:
    set_default(s3, bucket, SSEAlgorithm="AES256")
    s3.delete_bucket_encryption(Bucket=bucket)
    (rule,) = s3.get_bucket_encryption(Bucket=bucket)["ServerSideEncryptionConfiguration"]["Rules"]
    assert rule["ApplyServerSideEncryptionByDefault"] == {"SSEAlgorithm": "AES256"}
    assert error_of(set_default, s3, "none-of-these", SSEAlgorithm="AES256")[0] == "NoSuchBucket"


def test_withdrawn_declaration_applies_to_the_next_request(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k", **AES256)
    assert s3.head_object(Bucket=bucket, Key="k")["ServerSideEncryption"] == "AES256"
    declare(endpoint, 0)
    new = {"Bucket": bucket, "Key": "new", **AES256}
    for code, message in (
        error_of(s3.put_object, **new),
        error_of(s3.copy_object, **new, CopySource=f"{bucket}/k"),
        error_of(s3.create_multipart_upload, **new),
        error_of(set_default, s3, bucket, SSEAlgorithm="AES256"),
    ):
        assert code == "NotImplemented"
        assert "encrypted_storage=1" in message
    assert post_form(s3, bucket, "AES256").status == 501
    assert "ServerSideEncryption" not in s3.head_object(Bucket=bucket, Key="k")
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 1


def test_kms_and_customer_keys_are_rejected(s3: Any, bucket: str) -> None:
    for options in (
        {"ServerSideEncryption": "aws:kms"},
        {**AES256, "SSEKMSKeyId": "key"},
        {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32},
    ):
        for write in (s3.put_object, s3.create_multipart_upload):
            assert error_code(write, Bucket=bucket, Key="k", **options) == "NotImplemented"
    for default in ({"SSEAlgorithm": "aws:kms"}, {"SSEAlgorithm": "AES256", "KMSMasterKeyID": "key"}):
        assert error_of(set_default, s3, bucket, **default)[0] == "NotImplemented"
    assert post_form(s3, bucket, "aws:kms").status == 501
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 0


def get_json(endpoint: Endpoint, target: str) -> Any:
    options = endpoint.fs.options
    headers = {"Authorization": f"Bearer {options.token}"}
    return urllib3.request("GET", options.endpoints[0] + target, headers=headers, timeout=60).json()


def test_doctor_only_notes_a_node_that_cannot_confirm_the_declaration(endpoint: Endpoint) -> None:
    def reported() -> list[str]:
        report = get_json(endpoint, "/v1/cluster/doctor")
        assert not [one for one in report["findings"] if "encrypted_storage" in one["what"]]
        return [note.partition(" cannot confirm")[0] for note in report["notes"]]

    data_dir = Path(get_json(endpoint, "/v1/cluster")["node"]["data_dir"])
    is_encrypted = find_encryption_problem(data_dir) is None  # as on many laptops
    assert reported() == ([] if is_encrypted else ["n1"])
    declare(endpoint, 0)
    assert reported() == []


def test_declaration_is_not_exported_to_backups_and_standbys(endpoint: Endpoint) -> None:
    exported = get_json(endpoint, "/v1/configuration?sections=settings")["configuration"]["settings"]
    assert get_json(endpoint, "/v1/cluster/settings").keys() - exported.keys() == {"encrypted_storage"}
