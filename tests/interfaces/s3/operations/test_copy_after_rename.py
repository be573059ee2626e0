"""Server-side copies use the bytes that a download returns, although a rename keeps the revision of a file."""

from typing import Any

import pytest

from tests.interfaces.s3.conftest import Endpoint

OLD, NEW = b"price=10", b"price=99"


def replace_by_rename(s3: Any, endpoint: Endpoint, bucket: str, renamed: str) -> None:
    """Put NEW at ``live/page`` by a rename."""
    s3.put_object(Bucket=bucket, Key="live/page", Body=OLD)
    s3.put_object(Bucket=bucket, Key="next/page", Body=NEW)
    endpoint.fs.rename(f"/{bucket}/next{renamed}", f"/{bucket}/live{renamed}", replace=True)


@pytest.mark.parametrize("renamed", ["/page", ""], ids=["file", "directory"])
def test_copy_object(s3: Any, endpoint: Endpoint, bucket: str, renamed: str) -> None:
    replace_by_rename(s3, endpoint, bucket, renamed)
    for key in ("copy", "live/page"):
        s3.copy_object(Bucket=bucket, Key=key, CopySource=f"{bucket}/live/page", ChecksumAlgorithm="SHA256")
        assert s3.get_object(Bucket=bucket, Key=key, ChecksumMode="ENABLED")["Body"].read() == NEW


def test_copy_of_a_file_with_a_new_name(s3: Any, endpoint: Endpoint, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="draft", Body=NEW)
    endpoint.fs.rename(f"/{bucket}/draft", f"/{bucket}/final")
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/final")
    assert endpoint.fs.read(f"/{bucket}/copy") == NEW


def test_copied_part_keeps_its_version_until_completion(s3: Any, endpoint: Endpoint, bucket: str) -> None:
    replace_by_rename(s3, endpoint, bucket, "/page")
    upload = {"Bucket": bucket, "Key": "copy"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    etag = s3.upload_part_copy(**upload, PartNumber=1, CopySource=f"{bucket}/live/page")["CopyPartResult"]["ETag"]
    s3.put_object(Bucket=bucket, Key="live/page", Body=b"price=00")
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    assert endpoint.fs.read(f"/{bucket}/copy") == NEW


def test_each_version_id_selects_its_own_bytes(s3: Any, endpoint: Endpoint, bucket: str) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    replace_by_rename(s3, endpoint, bucket, "/page")
    copied = []
    for version in s3.list_object_versions(Bucket=bucket, Prefix="live/page")["Versions"]:
        source = {"Bucket": bucket, "Key": "live/page", "VersionId": version["VersionId"]}
        s3.copy_object(Bucket=bucket, Key="copy", CopySource=source)
        copied.append(endpoint.fs.read(f"/{bucket}/copy"))
    assert copied == [NEW, OLD]
