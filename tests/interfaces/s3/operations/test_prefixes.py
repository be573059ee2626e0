"""Prefixes and markers are compared byte for byte, and keys are not normalized except for one leading slash."""

import itertools
from typing import Any

import pytest
import urllib3

from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.gateway_pair import exchange, signed
from tests.support.s3_errors import error_code

KEYS = ["top", "users-old", "users/1/photo", "users/2/photo", "users/é", "users0"]
PREFIXES = [
    "", "/", "//", "/users", "/users/", "users", "users/", "users//", "users//1", "users/1//", "users/./", "users/.",
    "./", "./users/", "users/../", "users/1/../2/", "users/ ", " users/", "USERS/", "users/e\u0301", "users%2F", "top/",
    "users/*", "users/_", "users/\0", "users\0/",
]  # fmt: skip
MARKERS = ["/", "/users/1/photo", "users//", "users//2", "users/.", "users/1/", "users/1//", "users/1/photo/", "top/"]
LISTINGS = {
    "list_objects": ("Contents", "Marker"),
    "list_objects_v2": ("Contents", "StartAfter"),
    "list_object_versions": ("Versions", "KeyMarker"),
    "list_multipart_uploads": ("Uploads", "KeyMarker"),
}


def keys_in(s3: Any, bucket: str) -> list[str]:
    return [one["Key"] for one in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


def enable_versioning(s3: Any, bucket: str) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})


def expected(prefix: str, delimiter: str, marker: str) -> list[str]:
    """Return the keys and common prefixes that S3 lists."""
    found = set()
    for key in KEYS:
        if key.startswith(prefix) and key > marker:
            begin, end, _ = key[len(prefix) :].partition(delimiter) if delimiter else (key[len(prefix) :], "", "")
            found.add(prefix + begin + end)
    return sorted(found)


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("listing", "versioning"), [*((name, False) for name in LISTINGS), ("list_object_versions", True)]
)
def test_listings_match_the_model(s3: Any, bucket: str, listing: str, versioning: bool) -> None:
    if versioning:
        enable_versioning(s3, bucket)
    for key in KEYS:
        (s3.create_multipart_upload if "uploads" in listing else s3.put_object)(Bucket=bucket, Key=key)
    field, marker_name = LISTINGS[listing]
    cases = [
        *itertools.product(PREFIXES, ("", "/"), [""]),
        *itertools.product(("", "users/"), [""], MARKERS),
        *itertools.product(("", "users//", "/"), ("//", "s/", "o"), [""]),
    ]
    for prefix, delimiter, marker in cases:
        page = getattr(s3, listing)(Bucket=bucket, Prefix=prefix, Delimiter=delimiter, **{marker_name: marker})
        found = [one["Key"] for one in page.get(field, [])] + [one["Prefix"] for one in page.get("CommonPrefixes", [])]
        assert sorted(found) == expected(prefix, delimiter, marker), (prefix, delimiter, marker)


def test_one_leading_slash_is_dropped(s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="/in/put", Body=b"x")
    s3.copy_object(Bucket=bucket, Key="/in/copy", CopySource={"Bucket": bucket, "Key": "/in/put"})
    which = {"Bucket": bucket, "Key": "/in/parts"}
    which["UploadId"] = s3.create_multipart_upload(**which)["UploadId"]
    part = {"PartNumber": 1, "ETag": s3.upload_part(**which, PartNumber=1, Body=b"x")["ETag"]}
    s3.complete_multipart_upload(**which, MultipartUpload={"Parts": [part]})
    form = s3.generate_presigned_post(bucket, "/in/form")
    assert urllib3.request("POST", form["url"], fields={**form["fields"], "file": ("f", b"x")}).status == 204
    keys = keys_in(s3, bucket)
    assert keys == ["in/copy", "in/form", "in/parts", "in/put"]
    for key in keys:
        assert s3.get_object(Bucket=bucket, Key=f"/{key}")["Body"].read() == b"x"
    s3.delete_object(Bucket=bucket, Key="/in/put")
    batch = [{"Key": f"/{key}"} for key in keys]
    assert s3.delete_objects(Bucket=bucket, Delete={"Objects": batch})["Deleted"] == batch
    assert keys_in(s3, bucket) == []


def test_key_of_a_single_slash_does_not_address_the_bucket(s3: Any, bucket: str) -> None:
    s3.delete_object(Bucket=bucket, Key="/")
    s3.head_bucket(Bucket=bucket)
    assert error_code(s3.put_object, Bucket=f"{bucket}-new", Key="/") == "InvalidArgument"


@pytest.mark.sample(4)
@pytest.mark.parametrize("other", ["//a/b", "a//b", "a/b/", "/a/b/", "a/b//", "a/./b", "a/c/../b", "a/b ", "a", "a/"])
def test_similar_keys_do_not_address_the_same_object(s3: Any, bucket: str, other: str) -> None:
    enable_versioning(s3, bucket)
    version = s3.put_object(Bucket=bucket, Key="a/b", Body=b"x")["VersionId"]
    upload = s3.create_multipart_upload(Bucket=bucket, Key="a/b")["UploadId"]
    assert error_code(s3.get_object, Bucket=bucket, Key=other)
    assert error_code(s3.copy_object, Bucket=bucket, Key="copy", CopySource={"Bucket": bucket, "Key": other})
    assert error_code(s3.abort_multipart_upload, Bucket=bucket, Key=other, UploadId=upload)
    for which in ({"Key": other, "VersionId": version}, {"Key": other, "VersionId": "null"}, {"Key": other}):
        s3.delete_object(Bucket=bucket, **which)
        s3.delete_objects(Bucket=bucket, Delete={"Objects": [which]})
    assert s3.get_object(Bucket=bucket, Key="a/b")["VersionId"] == version
    s3.abort_multipart_upload(Bucket=bucket, Key="a/b", UploadId=upload)


def test_failed_write_does_not_change_the_acl_of_a_similar_key(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="a", Body=b"x", ACL="public-read")
    assert error_code(s3.put_object, Bucket=bucket, Key="a/", ACL="private")
    assert urllib3.request("GET", f"{endpoint.url}/{bucket}/a").data == b"x"


def test_listing_preserves_control_characters_in_keys(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="a\x01")
    assert b"<Key>a&#x1;</Key>" in exchange(endpoint.url, signed(endpoint, f"/{bucket}"))
    assert keys_in(s3, bucket) == ["a\x01"]
