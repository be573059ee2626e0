"""Every response has all fields of botocore's S3 model, except those of unsupported features."""

import base64
import hashlib
import zlib
from collections.abc import Iterator
from typing import Any

import botocore.session
import pytest
from botocore.exceptions import ClientError

MODEL = botocore.session.get_session().get_service_model("s3")
PART_BYTES = 5 << 20
UNSUPPORTED_FIELDS = {
    "RequestCharged", "Expiration", "Restore", "RestoreStatus", "ArchiveStatus", "ReplicationStatus", "AbortDate",
    "AbortRuleId", "BucketArn", "BucketLocationType", "BucketLocationName", "AccessPointAlias", "MFADelete",
    "EmailAddress", "URI", "SSEKMSKeyId", "SSEKMSEncryptionContext", "BucketKeyEnabled", "ServerSideEncryption",
    "SSECustomerAlgorithm", "SSECustomerKeyMD5",
}  # fmt: skip
"""Fields of undocumented features, and of AWS's own regions, archives and billing."""
CHECKSUM_FIELDS = {name for name in MODEL.shape_for("Checksum").members if name != "ChecksumType"}


def iter_missing(shape: Any, found: Any, path: str = "") -> Iterator[str]:
    """Yield the fields that a response lacks. Only the first element of a list is checked."""
    if shape.type_name == "list" and found:
        yield from iter_missing(shape.member, found[0], path)
    if shape.type_name != "structure":
        return
    names = set(shape.members) - UNSUPPORTED_FIELDS
    if names & CHECKSUM_FIELDS:  # one checksum is enough
        names = names - CHECKSUM_FIELDS | ({"Checksum*"} if not CHECKSUM_FIELDS & found.keys() else set())
    for name in sorted(names):
        if name in found:
            yield from iter_missing(shape.members[name], found[name], f"{path}{name}.")
        elif not name.startswith("ObjectLockEvent"):
            yield path + name


def missing(operation: str, found: dict[str, Any], *allowed: str) -> set[str]:
    return set(iter_missing(MODEL.operation_model(operation).output_shape, found)) - set(allowed)


def sha256(data: bytes) -> str:
    return base64.b64encode(hashlib.sha256(data).digest()).decode()


@pytest.fixture(scope="module")
def parts() -> list[bytes]:
    return [b"1" * PART_BYTES, b"22"]


@pytest.fixture
def made(s3: Any, bucket: str, parts: list[bytes]) -> dict[str, Any]:
    """Upload a two-part object with all attributes, and return the response to each step."""
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    which = {"Bucket": bucket, "Key": "d/k"}
    created = s3.create_multipart_upload(
        **which,
        ChecksumAlgorithm="SHA256",
        Metadata={"a": "b"},
        Tagging="a=b",
        CacheControl="c",
        ContentEncoding="e",
        ContentDisposition="d",
        ContentLanguage="l",
        Expires="Thu, 01 Jan 2032 00:00:00 GMT",
        ContentType="t/t",
        WebsiteRedirectLocation="/w",
        ObjectLockMode="GOVERNANCE",
        ObjectLockRetainUntilDate="2140-01-01T00:00:00Z",
        ObjectLockLegalHoldStatus="ON",
    )
    which["UploadId"] = created["UploadId"]
    sent = [
        s3.upload_part(**which, PartNumber=number, Body=data, ChecksumAlgorithm="SHA256")
        for number, data in enumerate(parts, 1)
    ]
    listed = [s3.list_parts(**which, MaxParts=1), s3.list_multipart_uploads(Bucket=bucket, Delimiter="-", Prefix="d")]
    named = [
        {"PartNumber": number, "ETag": one["ETag"], "ChecksumSHA256": one["ChecksumSHA256"]}
        for number, one in enumerate(sent, 1)
    ]
    completed = s3.complete_multipart_upload(**which, MultipartUpload={"Parts": named})
    return {"created": created, "sent": sent, "listed": listed, "completed": completed}


def test_multipart_responses_have_all_fields(s3: Any, bucket: str, made: dict[str, Any], parts: list[bytes]) -> None:
    which = {"Bucket": bucket, "Key": "d/k"}
    assert missing("CreateMultipartUpload", made["created"], "VersionId") == set()
    assert missing("UploadPart", made["sent"][0], "VersionId") == set()
    assert missing("ListParts", made["listed"][0], "VersionId") == set()
    markers = {f"{name}Marker" for name in ("Key", "UploadId", "NextKey", "NextUploadId")}
    assert (
        missing(
            "ListMultipartUploads", made["listed"][1], "CommonPrefixes", "EncodingType", "Uploads.VersionId", *markers
        )
        == set()
    )
    assert missing("CompleteMultipartUpload", made["completed"]) == set()
    digests = [hashlib.sha256(data).digest() for data in parts]
    assert made["completed"]["ChecksumSHA256"] == f"{sha256(b''.join(digests))}-2"
    names = ["ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"]
    found = s3.get_object_attributes(**which, ObjectAttributes=names, MaxParts=1)
    assert missing("GetObjectAttributes", found, "DeleteMarker") == set()
    (rest,) = s3.get_object_attributes(**which, ObjectAttributes=names, PartNumberMarker=1)["ObjectParts"]["Parts"]
    assert rest == {"PartNumber": 2, "Size": 2, "ChecksumSHA256": sha256(parts[1])}
    for read in (s3.head_object, s3.get_object):
        for number, data in enumerate(parts, 1):
            one = read(**which, PartNumber=number, ChecksumMode="ENABLED")
            assert (one["ChecksumSHA256"], one["PartsCount"]) == (sha256(data), 2)


def test_object_responses_have_all_fields(s3: Any, bucket: str, made: dict[str, Any]) -> None:
    which = {"Bucket": bucket, "Key": "d/k"}
    usual = {"DeleteMarker", "MissingMeta", "StorageClass"}
    for name, call in (("GetObject", s3.get_object), ("HeadObject", s3.head_object)):
        found = call(**which, ChecksumMode="ENABLED", Range="bytes=0-")
        assert missing(name, found, "PartsCount", *usual) == set()
        assert missing(name, call(**which, ChecksumMode="ENABLED", PartNumber=1), *usual) == set()
    put = s3.put_object(Bucket=bucket, Key="l", Body=b"x")
    assert missing("PutObject", put, "Size") == set()
    copied = s3.copy_object(Bucket=bucket, Key="m", CopySource=which)
    assert missing("CopyObject", copied) == set()
    upload = s3.create_multipart_upload(Bucket=bucket, Key="n", ChecksumAlgorithm="CRC32")["UploadId"]
    source = {"Bucket": bucket, "Key": "l", "VersionId": put["VersionId"]}
    part = s3.upload_part_copy(Bucket=bucket, Key="n", UploadId=upload, PartNumber=1, CopySource=source)
    assert missing("UploadPartCopy", part, "VersionId") == set()
    assert base64.b64decode(part["CopyPartResult"]["ChecksumCRC32"]) == zlib.crc32(b"x").to_bytes(4, "big")
    assert missing("GetObjectTagging", s3.get_object_tagging(**which)) == set()
    assert missing("GetObjectAcl", s3.get_object_acl(**which)) == set()
    assert missing("DeleteObject", s3.delete_object(**which)) == set()
    gone = s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "l"}, {"Key": "d/k", "VersionId": "0"}]})
    assert missing("DeleteObjects", gone, "Errors", "Deleted.VersionId") == set()


def test_listing_responses_have_all_fields(s3: Any, bucket: str, made: dict[str, Any]) -> None:
    for key in ("d/k", "d/l", "d/l", "d/m", "e/f"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    page = {"Bucket": bucket, "Prefix": "d/", "Delimiter": "l", "MaxKeys": 2, "EncodingType": "url"}
    assert missing("ListObjects", s3.list_objects(**page, Marker="a")) == set()
    first = s3.list_objects_v2(**page, StartAfter="a", FetchOwner=True)
    assert missing("ListObjectsV2", first, "ContinuationToken") == set()
    following = s3.list_objects_v2(**page, ContinuationToken=first["NextContinuationToken"])
    assert following["ContinuationToken"] == first["NextContinuationToken"]
    s3.delete_object(Bucket=bucket, Key="d/k")
    page |= {"MaxKeys": 4}
    found = s3.list_object_versions(**page, KeyMarker="a")
    assert missing("ListObjectVersions", found, "VersionIdMarker") == set()
    assert missing("ListBuckets", s3.list_buckets(Prefix="b", MaxBuckets=1)) == set()


def test_truncated_version_listing_has_markers_for_the_next_page(s3: Any, bucket: str) -> None:
    """This also holds in an unversioned bucket, and after a common prefix."""
    for key in ("a/1", "b", "c"):
        s3.put_object(Bucket=bucket, Key=key)
    for status in (None, "Enabled"):
        if status:
            s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})
        for delimiter in ("", "/"):
            found, markers = list[str](), dict[str, str]()
            while True:
                page = s3.list_object_versions(Bucket=bucket, MaxKeys=1, Delimiter=delimiter, **markers)
                found += [one["Key"] for one in page.get("Versions", [])]
                found += [one["Prefix"] for one in page.get("CommonPrefixes", [])]
                if not page["IsTruncated"]:
                    break
                markers = {"KeyMarker": page["NextKeyMarker"], "VersionIdMarker": page["NextVersionIdMarker"]}
            assert found == [f"a/{'' if delimiter else 1}", "b", "c"]


def test_precondition_failure_names_the_failed_condition(s3: Any, bucket: str) -> None:
    etag = s3.put_object(Bucket=bucket, Key="k", Body=b"x")["ETag"]
    which, source = {"Bucket": bucket, "Key": "k"}, {"Bucket": bucket, "Key": "k"}
    long_ago, later = "Thu, 01 Jan 1980 00:00:00 GMT", "Thu, 01 Jan 2099 00:00:00 GMT"
    for call, arguments, condition in (
        (s3.put_object, {"IfNoneMatch": "*"}, "If-None-Match"),
        (s3.put_object, {"IfMatch": '"0"'}, "If-Match"),
        (s3.get_object, {"IfMatch": '"0"'}, "If-Match"),
        (s3.get_object, {"IfUnmodifiedSince": long_ago}, "If-Unmodified-Since"),
        (s3.delete_object, {"IfMatch": '"0"'}, "If-Match"),
        (s3.delete_object, {"IfMatchSize": 2}, "x-amz-if-match-size"),
        (s3.delete_object, {"IfMatchLastModifiedTime": long_ago}, "x-amz-if-match-last-modified-time"),
        (s3.copy_object, {"CopySource": source, "CopySourceIfMatch": '"0"'}, "x-amz-copy-source-If-Match"),
        (s3.copy_object, {"CopySource": source, "CopySourceIfNoneMatch": etag}, "x-amz-copy-source-If-None-Match"),
        (
            s3.copy_object,
            {"CopySource": source, "CopySourceIfModifiedSince": later},
            "x-amz-copy-source-If-Modified-Since",
        ),
        (s3.copy_object, {"CopySource": source, "StorageClass": "STANDARD", "IfNoneMatch": "*"}, "If-None-Match"),
    ):
        with pytest.raises(ClientError) as caught:
            call(**which, **arguments)
        error = caught.value.response["Error"]
        assert (error["Code"], error["Condition"]) == ("PreconditionFailed", condition)


def test_range_beyond_the_end_gets_status_416_with_the_object_size(s3: Any, bucket: str) -> None:
    for key, body in (("k", b"12345"), ("empty", b"")):
        s3.put_object(Bucket=bucket, Key=key, Body=body)
        for read in (s3.get_object, s3.head_object):
            with pytest.raises(ClientError) as caught:
                read(Bucket=bucket, Key=key, Range="bytes=5-")
            response = caught.value.response["ResponseMetadata"]
            assert (response["HTTPStatusCode"], response["HTTPHeaders"]["content-range"]) == (
                416,
                f"bytes */{len(body)}",
            )
