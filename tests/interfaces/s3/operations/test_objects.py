"""Objects through boto3, and how other interfaces see them."""

import io
import os
from typing import Any

import pytest
from boto3.s3.transfer import TransferConfig

from raftfs import Slice, limits
from tests.interfaces.s3.conftest import Endpoint
from tests.support.s3_errors import error_code

KEY = "a/b c+ü&%20.txt"


def test_object_can_be_put_read_and_deleted_with_its_attributes(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    put = s3.put_object(
        Bucket=bucket,
        Key=KEY,
        Body=b"hello",
        ContentType="text/x",
        CacheControl="no-store",
        Metadata={"who": "me"},
        Tagging="a=b%20c",
    )
    assert put["ETag"] == '"5d41402abc4b2a76b9719d911017c592"'
    got = s3.get_object(Bucket=bucket, Key=KEY)
    assert got["Body"].read() == b"hello"
    assert (got["ContentType"], got["CacheControl"], got["Metadata"]) == ("text/x", "no-store", {"who": "me"})
    assert (got["ETag"], got["ChecksumCRC32"]) == (put["ETag"], put["ChecksumCRC32"])
    assert s3.get_object(Bucket=bucket, Key=KEY, Range="bytes=1-2")["Body"].read() == b"el"
    assert s3.get_object_tagging(Bucket=bucket, Key=KEY)["TagSet"] == [{"Key": "a", "Value": "b c"}]
    assert endpoint.fs.read(f"/{bucket}/{KEY}") == b"hello"
    assert endpoint.fs.stat(f"/{bucket}/{KEY}").metadata["who"] == "me"
    assert error_code(s3.delete_bucket, Bucket=bucket) == "BucketNotEmpty"
    s3.delete_object(Bucket=bucket, Key=KEY)
    assert error_code(s3.get_object, Bucket=bucket, Key=KEY) == "NoSuchKey"
    s3.delete_bucket(Bucket=bucket)
    assert error_code(s3.get_object, Bucket=bucket, Key=KEY) == "NoSuchBucket"


def test_file_written_by_another_interface_has_a_non_md5_etag(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    endpoint.fs.write(f"/{bucket}/d/f", b"not by S3", metadata={"k": "v", "Ü": "no header"}, parents=True)
    found = s3.head_object(Bucket=bucket, Key="d/f")
    assert (found["Metadata"], found["MissingMeta"], "-" in found["ETag"]) == ({"k": "v"}, 1, True)
    s3.put_object(Bucket=bucket, Key="d/f", Body=b"by S3")
    endpoint.fs.append(f"/{bucket}/d/f", b", and more")
    found = s3.get_object(Bucket=bucket, Key="d/f")
    assert found["Body"].read() == b"by S3, and more"
    assert "-" in found["ETag"], "nobody knows the MD5 of what was appended"


def test_conditional_puts_and_gets_check_the_etag(s3: Any, bucket: str) -> None:
    etag = s3.put_object(Bucket=bucket, Key="k", Body=b"1", IfNoneMatch="*")["ETag"]
    assert error_code(s3.put_object, Bucket=bucket, Key="k", IfNoneMatch="*") == "PreconditionFailed"
    assert error_code(s3.get_object, Bucket=bucket, Key="k", IfNoneMatch=etag) == "304"
    assert error_code(s3.get_object, Bucket=bucket, Key="k", IfMatch='"other"') == "PreconditionFailed"
    s3.put_object(Bucket=bucket, Key="k", Body=b"2", IfMatch=etag)
    assert error_code(s3.put_object, Bucket=bucket, Key="k", IfMatch=etag) == "PreconditionFailed"
    assert error_code(s3.put_object, Bucket=bucket, Key="none", IfMatch=etag) == "NoSuchKey"


def test_multipart_upload_and_its_copies_have_the_same_data_and_metadata(
    s3: Any, bucket: str, endpoint: Endpoint
) -> None:
    data, parts = os.urandom(11_000_000), TransferConfig(multipart_threshold=5 << 20, multipart_chunksize=5 << 20)
    s3.upload_fileobj(io.BytesIO(data), bucket, "x/large", ExtraArgs={"Metadata": {"k": "v"}}, Config=parts)
    assert endpoint.fs.read(f"/{bucket}/x/large") == data
    found = s3.head_object(Bucket=bucket, Key="x/large", PartNumber=3)
    assert (found["ETag"][-3:], found["PartsCount"], found["ContentLength"]) == ('-3"', 3, len(data) - 2 * (5 << 20))
    # In a multipart copy, the client sends the metadata. Older versions of boto3 do not take them from the source.
    s3.copy({"Bucket": bucket, "Key": "x/large"}, bucket, "y/copied", {"Metadata": {"k": "v"}}, Config=parts)
    s3.copy_object(Bucket=bucket, Key="z", CopySource=f"{bucket}/x/large")
    for key in ("y/copied", "z"):
        assert s3.get_object(Bucket=bucket, Key=key)["Body"].read() == data
        assert s3.head_object(Bucket=bucket, Key=key)["Metadata"] == {"k": "v"}
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)


def test_multipart_completion_validates_parts_and_is_idempotent(s3: Any, bucket: str) -> None:
    upload = s3.create_multipart_upload(Bucket=bucket, Key="k")["UploadId"]
    which = {"Bucket": bucket, "Key": "k", "UploadId": upload}
    etags = [s3.upload_part(**which, PartNumber=number, Body=b"small")["ETag"] for number in (1, 2)]
    assert [part["Size"] for part in s3.list_parts(**which)["Parts"]] == [5, 5]
    parts = [{"PartNumber": number, "ETag": etag} for number, etag in enumerate(etags, 1)]

    def complete(*chosen: dict[str, Any]) -> str:
        return error_code(s3.complete_multipart_upload, **which, MultipartUpload={"Parts": chosen})

    assert complete(*parts) == "EntityTooSmall"
    assert complete(*reversed(parts)) == "InvalidPartOrder"
    assert complete(parts[0] | {"ETag": '"0"'}) == "InvalidPart"
    assert complete(parts[0] | {"PartNumber": 3}) == "InvalidPart"
    assert error_code(s3.get_object, Bucket=bucket, Key="k") == "NoSuchKey"
    last = {"MultipartUpload": {"Parts": parts[1:]}}
    assert (
        s3.complete_multipart_upload(**which, **last)["ETag"] == s3.complete_multipart_upload(**which, **last)["ETag"]
    )
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"small"
    other = s3.create_multipart_upload(Bucket=bucket, Key="k")["UploadId"]
    s3.abort_multipart_upload(Bucket=bucket, Key="k", UploadId=other)
    assert error_code(s3.list_parts, Bucket=bucket, Key="k", UploadId=other) == "NoSuchUpload"


def test_keys_that_cannot_be_paths_are_rejected(s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="a/b")
    for key, expected in (
        ("a//b", "InvalidArgument"),
        ("a/../b", "InvalidArgument"),
        ("a", "InvalidRequest"),
        ("a/b/c", "InvalidRequest"),
        (256 * "x", "KeyTooLongError"),
    ):
        assert error_code(s3.put_object, Bucket=bucket, Key=key) == expected
    s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "a//b"}, {"Key": "a/b/c"}]})


def test_empty_directories_are_removed_unless_created_as_keys(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    s3.put_object(Bucket=bucket, Key="kept/")
    for key in ("kept/x", "gone/deep/x", "gone/deep/y"):
        s3.put_object(Bucket=bucket, Key=key)
    s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "kept/x"}, {"Key": "gone/deep/x"}]})
    s3.delete_object(Bucket=bucket, Key="gone/deep/y")
    assert [entry.name for entry in endpoint.fs.list(f"/{bucket}")] == ["kept"]
    assert [found["Key"] for found in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["kept/"]
    s3.delete_object(Bucket=bucket, Key="kept/")
    s3.delete_bucket(Bucket=bucket)


def test_old_versions_can_be_listed_read_and_copied(s3: Any, bucket: str) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    first, second = (s3.put_object(Bucket=bucket, Key="k", Body=body)["VersionId"] for body in (b"1", b"22"))
    s3.delete_object(Bucket=bucket, Key="k")
    pages = s3.get_paginator("list_object_versions").paginate(Bucket=bucket, PaginationConfig={"PageSize": 1})
    found = [(one["VersionId"], one["Size"]) for page in pages for one in page.get("Versions", [])]
    assert found == [(second, 2), (first, 1)]
    (marker,) = s3.list_object_versions(Bucket=bucket)["DeleteMarkers"]
    assert marker["IsLatest"]
    assert s3.get_object(Bucket=bucket, Key="k", VersionId=first)["Body"].read() == b"1"
    s3.copy_object(Bucket=bucket, Key="k", CopySource={"Bucket": bucket, "Key": "k", "VersionId": first})
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"1"


def test_null_version_of_an_unversioned_object_can_be_copied(s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"bytes")
    source = {"Bucket": bucket, "Key": "k", "VersionId": "null"}
    s3.copy_object(Bucket=bucket, Key="copied", CopySource=source)
    upload = s3.create_multipart_upload(Bucket=bucket, Key="in parts")["UploadId"]
    named = {"Bucket": bucket, "Key": "in parts", "UploadId": upload}
    part = s3.upload_part_copy(**named, PartNumber=1, CopySource=source)["CopyPartResult"]["ETag"]
    s3.complete_multipart_upload(**named, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part}]})
    assert [s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in ("copied", "in parts")] == [b"bytes"] * 2


def test_access_key_is_limited_to_the_permissions_of_its_token(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    secret = endpoint.fs.admin.tokens.create(f"of-{bucket}", [f"writer:/{bucket}/mine"], s3=True)
    limited = endpoint.client(f"of-{bucket}", secret)
    limited.put_object(Bucket=bucket, Key="mine/x/y", Body=b"1")
    assert [found["Key"] for found in limited.list_objects(Bucket=bucket, Prefix="mine/")["Contents"]] == ["mine/x/y"]
    assert error_code(limited.put_object, Bucket=bucket, Key="theirs") == "AccessDenied"
    s3.put_object(Bucket=bucket, Key="theirs")
    shown = limited.list_objects(Bucket=bucket, Delimiter="/")
    assert ("Contents" in shown, shown["CommonPrefixes"]) == (False, [{"Prefix": "mine/"}]), "the way to it alone"
    assert bucket in [found["Name"] for found in limited.list_buckets()["Buckets"]]
    secret = endpoint.fs.admin.tokens.create(
        f"to-make-{bucket}", [f"writer:/{bucket}-more", f"reader:/{bucket}"], s3=True
    )
    maker = endpoint.client(f"to-make-{bucket}", secret)
    for _ in range(2):
        maker.create_bucket(Bucket=f"{bucket}-more")
        assert error_code(maker.create_bucket, Bucket=bucket) == "AccessDenied"
    assert error_code(endpoint.client(secret="wrong").list_buckets) == "SignatureDoesNotMatch"
    assert error_code(endpoint.client("nobody").list_buckets) == "InvalidAccessKeyId"
    endpoint.fs.admin.tokens.revoke(f"of-{bucket}")
    assert error_code(limited.get_object, Bucket=bucket, Key="mine/x/y") == "InvalidAccessKeyId"


def test_condition_sent_at_upload_creation_is_checked_at_completion(s3: Any, bucket: str) -> None:
    """minio-go sends the condition only with CreateMultipartUpload."""

    def add(request: Any, **_: Any) -> None:
        request.headers["If-None-Match"] = "*"

    s3.meta.events.register("before-sign.s3.CreateMultipartUpload", add)
    which = {"Bucket": bucket, "Key": "k"}
    which["UploadId"] = s3.create_multipart_upload(**which)["UploadId"]
    parts = {"Parts": [{"PartNumber": 1, "ETag": s3.upload_part(**which, PartNumber=1, Body=b"late")["ETag"]}]}
    s3.put_object(Bucket=bucket, Key="k", Body=b"first")
    assert error_code(s3.complete_multipart_upload, **which, MultipartUpload=parts) == "PreconditionFailed"
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"first"


def test_patched_file_has_its_new_contents_and_a_new_etag(s3: Any, bucket: str, endpoint: Endpoint) -> None:
    data, path = os.urandom(100_000), f"/{bucket}/patched"
    before = s3.put_object(Bucket=bucket, Key="patched", Body=data)["ETag"]
    endpoint.fs.compose(path, [Slice(path, 0, 50_000), b"new", Slice(path, 50_003)])
    found = s3.get_object(Bucket=bucket, Key="patched")
    assert (found["ETag"] != before, found["Body"].read()) == (True, data[:50_000] + b"new" + data[50_003:])
    assert s3.get_object(Bucket=bucket, Key="patched", Range="bytes=50001-50002")["Body"].read() == b"ew"


@pytest.mark.parametrize("size", [100_000, limits.CHUNK_BYTES])
def test_object_of_one_chunk_takes_one_log_entry(s3: Any, bucket: str, endpoint: Endpoint, size: int) -> None:
    s3.put_object(Bucket=bucket, Key="new/first", Body=(first := os.urandom(size)))  # also creates the directory
    entries = []
    for _ in range(3):  # background work may add an entry
        before = endpoint.fs.admin.cluster.status().applied_index
        s3.put_object(Bucket=bucket, Key="new/second", Body=(second := os.urandom(size)))
        entries.append(endpoint.fs.admin.cluster.status().applied_index - before)
    assert min(entries) == 1
    assert [endpoint.fs.read(f"/{bucket}/new/{name}") for name in ("first", "second")] == [first, second]


@pytest.mark.parametrize("size", [100, 2_000_000])
def test_response_to_a_request_without_origin_varies_by_origin(s3: Any, bucket: str, size: int) -> None:
    s3.put_object(Bucket=bucket, Key="photo", Body=bytes(size))
    for _ in range(2):  # the second read can take the fast path
        response = s3.get_object(Bucket=bucket, Key="photo")
        response["Body"].read()
        assert response["ResponseMetadata"]["HTTPHeaders"]["vary"] == "Origin"


def test_copy_of_a_multipart_object_gets_the_checksum_of_its_whole_content(s3: Any, bucket: str) -> None:
    source = {"Bucket": bucket, "Key": "source"}
    upload = s3.create_multipart_upload(**source, ChecksumAlgorithm="SHA256")["UploadId"]
    part = s3.upload_part(**source, UploadId=upload, PartNumber=1, Body=b"all of it", ChecksumAlgorithm="SHA256")
    listed = {"PartNumber": 1, "ETag": part["ETag"], "ChecksumSHA256": part["ChecksumSHA256"]}
    s3.complete_multipart_upload(**source, UploadId=upload, MultipartUpload={"Parts": [listed]})
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=source, ChecksumAlgorithm="SHA256")
    copy = s3.head_object(Bucket=bucket, Key="copy", ChecksumMode="ENABLED")
    assert (copy["ChecksumSHA256"], copy["ChecksumType"]) == (part["ChecksumSHA256"], "FULL_OBJECT")
