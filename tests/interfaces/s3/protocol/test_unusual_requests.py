"""Unusual requests that the API reference allows and that SDKs send."""

import base64
import hashlib
import zlib
from typing import Any
from urllib.parse import urlencode

import google_crc32c
import pytest
import urllib3
from botocore.auth import S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from minio import Minio
from minio.error import MinioException
from minio.versioningconfig import VersioningConfig

from tests.interfaces.s3.conftest import Endpoint
from tests.support.s3_errors import error_code

PARTS = [b"a" * (5 << 20), b"bc"]
CHECKSUM_FUNCTIONS = {
    "CRC32": lambda data: zlib.crc32(data).to_bytes(4, "big"),
    "CRC32C": lambda data: google_crc32c.value(data).to_bytes(4, "big"),
    "SHA1": lambda data: hashlib.sha1(data, usedforsecurity=False).digest(),
    "SHA256": lambda data: hashlib.sha256(data).digest(),
}


KINDS = [*((name, "COMPOSITE") for name in CHECKSUM_FUNCTIONS), ("CRC32", "FULL_OBJECT"), ("CRC32C", "FULL_OBJECT")]


@pytest.mark.sample(3)
@pytest.mark.parametrize(("algorithm", "kind"), KINDS)
@pytest.mark.parametrize("is_announced", [True, False])
def test_checksum_sent_at_multipart_completion_is_verified(
    s3: Any, bucket: str, algorithm: str, kind: str, is_announced: bool
) -> None:
    """Correct checksums are accepted with or without the part count suffix, and wrong ones are rejected."""
    which, total = {"Bucket": bucket, "Key": "k"}, CHECKSUM_FUNCTIONS[algorithm]
    digest = total(b"".join(map(total, PARTS)) if kind == "COMPOSITE" else b"".join(PARTS))
    right = base64.b64encode(digest).decode()
    expected = right + ("-2" if kind == "COMPOSITE" else "")
    announced = {"ChecksumAlgorithm": algorithm, "ChecksumType": kind} if is_announced else {}
    which["UploadId"] = s3.create_multipart_upload(**which, **announced)["UploadId"]
    parts = list[dict[str, Any]]()
    for number, data in enumerate(PARTS, 1):
        checksum = {f"Checksum{algorithm}": base64.b64encode(total(data)).decode()}
        sent = s3.upload_part(**which, PartNumber=number, Body=data, **checksum)
        parts.append({"PartNumber": number, "ETag": sent["ETag"]})

    def complete(value: str) -> Any:
        return s3.complete_multipart_upload(
            **which,
            MultipartUpload={"Parts": parts},
            ChecksumType=kind,
            MpuObjectSize=sum(map(len, PARTS)),
            **{f"Checksum{algorithm}": value},
        )

    with pytest.raises(ClientError, match="BadDigest"):
        complete(base64.b64encode(bytes(len(digest))).decode())
    assert complete(right if kind == "FULL_OBJECT" else expected)[f"Checksum{algorithm}"] == expected
    assert s3.head_object(Bucket=bucket, Key="k", ChecksumMode="ENABLED")[f"Checksum{algorithm}"] == expected


def test_settings_can_be_written_back_as_they_were_read(s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k")
    s3.put_object(Bucket=bucket, Key="d/")
    for read, write, which in (
        (s3.get_bucket_acl, s3.put_bucket_acl, {}),
        (s3.get_object_acl, s3.put_object_acl, {"Key": "k"}),
        (s3.get_object_acl, s3.put_object_acl, {"Key": "d/"}),
    ):
        found = read(Bucket=bucket, **which)
        policy = {"Owner": found["Owner"], "Grants": found["Grants"]}
        write(Bucket=bucket, **which, AccessControlPolicy=policy)
        write(Bucket=bucket, **which, GrantFullControl=f"id={found['Owner']['ID']}")
        everyone = {"Type": "Group", "URI": "http://acs.amazonaws.com/groups/global/AllUsers"}
        policy["Grants"] = [*policy["Grants"], {"Grantee": everyone, "Permission": "WRITE"}]
        assert error_code(write, Bucket=bucket, **which, AccessControlPolicy=policy) == "AccessControlListNotSupported"
    rules = s3.get_bucket_ownership_controls(Bucket=bucket)["OwnershipControls"]
    s3.put_bucket_ownership_controls(Bucket=bucket, OwnershipControls=rules)
    for name, setting in (
        ("request_payment", "RequestPaymentConfiguration"),
        ("logging", "BucketLoggingStatus"),
        ("notification_configuration", "NotificationConfiguration"),
        ("accelerate_configuration", "AccelerateConfiguration"),
    ):
        found = getattr(s3, f"get_bucket_{name}")(Bucket=bucket)
        del found["ResponseMetadata"]
        getattr(s3, f"put_bucket_{name}")(Bucket=bucket, **{setting: found})
    for call, other in (
        (s3.put_bucket_request_payment, {"RequestPaymentConfiguration": {"Payer": "Requester"}}),
        (s3.put_bucket_accelerate_configuration, {"AccelerateConfiguration": {"Status": "Enabled"}}),
    ):
        assert error_code(call, Bucket=bucket, **other) == "NotImplemented"


def test_owned_bucket_can_be_created_again(s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k")
    s3.create_bucket(Bucket=bucket)
    s3.create_bucket(Bucket=f"{bucket}-tags", CreateBucketConfiguration={"Tags": [{"Key": "a ", "Value": "b"}]})
    assert s3.get_bucket_tagging(Bucket=f"{bucket}-tags")["TagSet"] == [{"Key": "a ", "Value": "b"}]
    assert s3.list_objects(Bucket=bucket)["Contents"][0]["Key"] == "k"


def test_copy_accepts_directory_keys_and_self_copies_that_change_something(s3: Any, bucket: str) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=bucket, Key="d/", Metadata={"a": "b"}, Tagging="c=d")
    s3.put_object_tagging(Bucket=bucket, Key="d/", Tagging={"TagSet": [{"Key": "e", "Value": "f"}]})
    first = s3.put_object(Bucket=bucket, Key="k +", Body=b"x", Metadata={"a": "b"}, WebsiteRedirectLocation="/w")
    for source, target in (("d/", "e/"), ("d/", "empty"), ("empty", "f/")):
        s3.copy_object(Bucket=bucket, Key=target, CopySource=f"{bucket}/{source}")
        assert s3.head_object(Bucket=bucket, Key=target)["Metadata"] == {"a": "b"}
        assert s3.get_object_tagging(Bucket=bucket, Key=target)["TagSet"] == [{"Key": "e", "Value": "f"}]
    assert error_code(s3.copy_object, Bucket=bucket, Key="g/", CopySource=f"{bucket}/k +") == "InvalidRequest"

    onto = {"Bucket": bucket, "Key": "k +", "CopySource": f"{bucket}/k +"}
    assert error_code(s3.copy_object, **onto) == "InvalidRequest"
    for change in (
        {"StorageClass": "STANDARD"},
        {"MetadataDirective": "REPLACE", "Metadata": {"a": "b"}},
        {"TaggingDirective": "REPLACE"},
        {"ChecksumAlgorithm": "SHA256"},
        {"WebsiteRedirectLocation": "/v"},
    ):
        copied = s3.copy_object(**onto, **change)
        found = s3.head_object(Bucket=bucket, Key="k +", ChecksumMode="ENABLED")
        assert (found["VersionId"], found["Metadata"]) == (copied["VersionId"], {"a": "b"})
        assert copied["CopySourceVersionId"] == first["VersionId"]
        first = copied
    assert found["ChecksumSHA256"] == base64.b64encode(hashlib.sha256(b"x").digest()).decode()
    assert found["WebsiteRedirectLocation"] == "/v"


def test_plus_in_a_copy_source_is_a_space(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    """As in a URL query, a literal plus is written as %2B."""
    for key in ("a b", "a+b"):
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
    for source, key in (("a+b", "a b"), ("a%20b", "a b"), ("a%2Bb", "a+b"), ("a b", "a b")):
        request = AWSRequest("PUT", f"{endpoint.url}/{bucket}/c", headers={"x-amz-copy-source": f"/{bucket}/{source}"})
        S3SigV4QueryAuth(Credentials(endpoint.key, endpoint.secret), "s3", "us-east-1").add_auth(request)
        headers = {**request.headers, "User-Agent": "MinIO (unsigned)"}
        assert urllib3.request("PUT", request.url, headers=headers).status == 200
        assert s3.get_object(Bucket=bucket, Key="c")["Body"].read().decode() == key


@pytest.mark.parametrize("algorithm", ["CRC32", "SHA256", "CRC64NVME"])
def test_empty_body_checksum_in_a_presigned_url_is_ignored(endpoint: Endpoint, bucket: str, algorithm: str) -> None:
    """SDKs add that checksum when they sign before the body is known. Any other checksum is verified."""
    nothing = {"CRC32": bytes(4), "CRC64NVME": bytes(8), "SHA256": hashlib.sha256().digest()}[algorithm]
    for digest, status in ((nothing, 200), (b"\1" * len(nothing), 400)):
        query = {f"x-amz-checksum-{algorithm.lower()}": base64.b64encode(digest).decode(), "x-id": "PutObject"}
        query["x-amz-sdk-checksum-algorithm"] = algorithm
        request = AWSRequest("PUT", f"{endpoint.url}/{bucket}/k?{urlencode(query)}")
        S3SigV4QueryAuth(Credentials(endpoint.key, endpoint.secret), "s3", "us-east-1").add_auth(request)
        assert urllib3.request("PUT", request.url, body=b"hello").status == status


def test_conditional_delete_checks_size_time_and_etag(s3: Any, bucket: str) -> None:
    """A missing object satisfies any size or time condition."""
    which = {"Bucket": bucket, "Key": "k"}
    s3.put_object(**which, Body=b"12345")
    modified = s3.head_object(**which)["LastModified"]
    for wrong in ({"Size": 4}, {"LastModifiedTime": modified.replace(year=2001)}, {"ETag": '"0"'}):
        response = s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "k", **wrong}]})
        assert [one["Code"] for one in response["Errors"]] == ["PreconditionFailed"]
        header = {f"IfMatch{name.replace('ETag', '')}": value for name, value in wrong.items()}
        assert error_code(s3.delete_object, **which, **header) == "PreconditionFailed"
    right = {"Size": 5, "LastModifiedTime": modified}
    assert "Errors" not in s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "k", **right}]})
    assert error_code(s3.head_object, **which) == "404"
    s3.delete_object(**which, IfMatchSize=1)
    assert error_code(s3.delete_object, **which, IfMatch="*") == "NoSuchKey"


def test_wrong_expected_bucket_owner_is_rejected_on_reads_and_writes(s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k", ExpectedBucketOwner="raftfs")
    for call, arguments in (
        (s3.get_object, {"Key": "k"}),
        (s3.head_object, {"Key": "k"}),
        (s3.list_objects_v2, {}),
        (s3.head_bucket, {}),
        (s3.list_object_versions, {}),
        (s3.get_object_tagging, {"Key": "k"}),
        (s3.get_bucket_location, {}),
        (s3.delete_object, {"Key": "k"}),
        (s3.get_object_attributes, {"Key": "k", "ObjectAttributes": ["ETag"]}),
    ):
        assert error_code(call, Bucket=bucket, ExpectedBucketOwner="123456789012", **arguments) in (
            "AccessDenied",
            "403",
        )
    source = {"CopySource": f"{bucket}/k", "ExpectedSourceBucketOwner": "123456789012"}
    assert error_code(s3.copy_object, Bucket=bucket, Key="l", **source) == "AccessDenied"


def test_impossible_prefixes_list_nothing(s3: Any, bucket: str) -> None:
    for prefix in ("a//b", "/", "//x/", "../", "x" * 300 + "/"):
        for call in (s3.list_objects, s3.list_objects_v2, s3.list_object_versions, s3.list_multipart_uploads):
            assert not {"Contents", "Versions", "Uploads"} & call(Bucket=bucket, Prefix=prefix).keys()


def test_empty_version_id_in_a_bulk_delete_names_no_version(s3: Any, bucket: str) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    version = s3.put_object(Bucket=bucket, Key="k", Body=b"x")["VersionId"]
    (deleted,) = s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "k", "VersionId": ""}]})["Deleted"]
    assert deleted["DeleteMarker"]
    assert s3.get_object(Bucket=bucket, Key="k", VersionId=version)["Body"].read() == b"x"


def test_unsupported_extensions_of_minio_are_rejected(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    client = Minio(endpoint.url.removeprefix("http://"), endpoint.key, endpoint.secret, secure=False)
    for options in ({"exclude_folders": True}, {"excluded_prefixes": ["tmp/", "cache/"]}):
        with pytest.raises(MinioException, match=r"NotImplemented.*MinIO's Exclude"):
            client.set_bucket_versioning(bucket, VersioningConfig("Enabled", **options))
    assert "Status" not in s3.get_bucket_versioning(Bucket=bucket)
    client.set_bucket_versioning(bucket, VersioningConfig("Enabled", exclude_folders=False, excluded_prefixes=[]))

    extract = {"x-minio-extract": "true"}
    with pytest.raises(MinioException, match=r"NotImplemented.*x-minio-extract"):
        client.get_object(bucket, "a.zip/b", request_headers=extract)
    with pytest.raises(MinioException, match=r"NotImplemented.*x-minio-extract"):
        list(client.list_objects(bucket, "a.zip/", extra_headers=extract))
