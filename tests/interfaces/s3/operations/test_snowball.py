"""MinIO's snowball uploads, and its listings with metadata."""

import base64
import gzip
import io
import tarfile
from typing import Any

import pytest
from botocore.exceptions import ClientError
from minio.commonconfig import SnowballObject

from raftfs import limits
from tests.interfaces.s3.conftest import Endpoint
from tests.support.minio_sdk import minio_client


def member(name: str, **fields: Any) -> tarfile.TarInfo:
    info = tarfile.TarInfo(name)
    for field, value in fields.items():
        setattr(info, field, value)
    return info


def archive(*members: tarfile.TarInfo, tar_format: int = tarfile.PAX_FORMAT) -> bytes:
    """Return an archive without the empty blocks at its end, as minio-go writes it. Files consist of the letter x."""
    return b"".join(one.tobuf(tar_format) + b"x" * one.size + bytes(-one.size % 512) for one in members)


def upload(s3: Any, bucket: str, body: bytes, metadata: dict[str, str] | None = None, **more: Any) -> None:
    metadata = {"snowball-auto-extract": "true", **(metadata or {})}
    s3.put_object(Bucket=bucket, Key="own/snowball.tar", Body=body, Metadata=metadata, **more)


def listed_keys(s3: Any, bucket: str) -> list[str]:
    return [one["Key"] for one in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


@pytest.mark.parametrize("compression", [False, True])
def test_sdk_uploads_each_member_as_an_object(endpoint: Endpoint, s3: Any, bucket: str, compression: bool) -> None:
    large = b"".join(b"%01024d" % number for number in range(limits.CHUNK_BYTES // 1024 + 1))
    files = {"a.html": b"a", "d/ä " + "long" * 40: b"b" * 512, "empty": b"", "large": large}
    objects = [SnowballObject(key, data=io.BytesIO(data), length=len(data)) for key, data in files.items()]
    client = minio_client(endpoint.url, endpoint.key, endpoint.secret)
    client.upload_snowball_objects(bucket, objects, metadata={"colour": "red"}, compression=compression)
    assert {key: endpoint.fs.read(f"/{bucket}/{key}") for key in listed_keys(s3, bucket)} == files
    head = s3.head_object(Bucket=bucket, Key="a.html")
    assert (head["ETag"], head["Metadata"]) == ('"0cc175b9c0f1b6a831c399e269772661"', {"colour": "red"})
    assert head["ContentType"].startswith("text/html")


def test_options_and_headers_of_members_apply(s3: Any, bucket: str) -> None:
    headers = {"minio.metadata.Content-Type": "a/b", "minio.metadata.X-Amz-Meta-Own": "1"}
    directories = member(".", type=tarfile.DIRTYPE), member("./d", type=tarfile.DIRTYPE)
    body = archive(*directories, member("./k", size=1), member("/k", size=2, pax_headers=headers))
    upload(s3, bucket, body, Tagging="a=b")
    upload(s3, bucket, body, {"minio-snowball-prefix": "p", "minio-snowball-ignore-dirs": "true"})
    upload(s3, bucket, archive(member("z" * 200), tar_format=tarfile.GNU_FORMAT))
    assert listed_keys(s3, bucket) == ["d/", "k", "p/k", "z" * 200]
    head = s3.head_object(Bucket=bucket, Key="p/k")
    assert (head["ContentLength"], head["ContentType"], head["Metadata"]) == (2, "a/b", {"own": "1"})
    assert s3.get_object_tagging(Bucket=bucket, Key="k")["TagSet"] == [{"Key": "a", "Value": "b"}]


def test_padded_gzip_with_binary_attributes_is_extracted(s3: Any, bucket: str) -> None:
    """bsdtar, the tar of macOS, writes both."""
    body = gzip.compress(archive(member("k", size=3, pax_headers={"SCHILY.xattr.a": "\udcff"})))
    upload(s3, bucket, body + bytes(-len(body) % 10_240))
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"xxx"


def test_members_get_the_requested_lock(s3: Any) -> None:
    s3.create_bucket(Bucket="snowball-locked", ObjectLockEnabledForBucket=True)
    body = archive(member("d", type=tarfile.DIRTYPE), member("d/k"))
    upload(s3, "snowball-locked", body, ObjectLockLegalHoldStatus="ON")
    assert s3.head_object(Bucket="snowball-locked", Key="d/k")["ObjectLockLegalHoldStatus"] == "ON"


def test_invalid_archive_stores_nothing(s3: Any, bucket: str) -> None:
    good = archive(member("good", size=600))
    for body, message in [
        (good + archive(member("../other/k")), "cannot have an empty component"),
        (good + archive(member("k", pax_headers={"path": "a/../../k"})), "cannot have an empty component"),
        (good + archive(member("link", type=tarfile.SYMTYPE, linkname="/etc")), "extracting link"),
        (good + archive(member("k", pax_headers={"minio.versionId": "1"})), "minio.versionId"),
        (good + archive(member("k", pax_headers={"minio.metadata.x-amz-acl": "public-read"})), "x-amz-acl"),
        (good + archive(member("k", pax_headers={"minio.metadata.Content-Type": "a/b\r\nc: d"})), "invalid header"),
        (good + archive(member("k", pax_headers={"comment": "x" * 20_000})), "too long"),
        (good + good[:1000], "truncated"),
        (good + b"?" + good[1:], "at offset 1536 is corrupt"),
        (good + bytes(512) + good, "at offset 1536"),
        (gzip.compress(good)[:-4], "truncated"),
        (gzip.compress(good)[:-8] + bytes(8), "incorrect data check"),
        (good + member("k", pax_headers={"a": "b"}).tobuf()[:1024] * 1000 + good, "too long"),
        (good + member("k", pax_headers={"a": "b"}).tobuf()[:1024], "not a valid tar"),
        (good + member("\udcff").tobuf(tarfile.GNU_FORMAT), "can't encode"),
        (b"\xff\x06\x00\x00S2sTwO", "not a valid tar or tar.gz archive"),
    ]:
        with pytest.raises(ClientError, match=message):
            upload(s3, bucket, body)
    with pytest.raises(ClientError, match="BadDigest"):
        upload(s3, bucket, good, ContentMD5=base64.b64encode(bytes(16)).decode())
    with pytest.raises(ClientError, match="empty component"):
        upload(s3, bucket, good, {"minio-snowball-prefix": "../other"})
    with pytest.raises(ClientError, match="conditional"):
        upload(s3, bucket, good, IfNoneMatch="*")
    assert listed_keys(s3, bucket) == []


@pytest.mark.deep
def test_archive_is_limited_after_decompression(endpoint: Endpoint, bucket: str) -> None:
    s3 = endpoint.client(read_timeout=None)  # the gateway writes a GiB before it responds, at the machine's pace
    many = archive(*(member(str(number)) for number in range(limits.S3_ARCHIVE_MEMBERS_MAX + 1)))
    bomb = gzip.compress(bytes(1 << 20)) * ((limits.S3_ARCHIVE_BYTES_MAX >> 20) + 1)
    for body in (gzip.compress(many), bomb):
        with pytest.raises(ClientError, match=r"EntityTooLarge|no temporary disk space"):
            upload(s3, bucket, body)
    assert listed_keys(s3, bucket) == []


def test_members_are_written_with_the_permissions_of_the_key(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    restricted = endpoint.client(bucket, endpoint.fs.admin.tokens.create(bucket, [f"put:/{bucket}/own"], s3=True))
    upload(restricted, bucket, archive(member("own/k")))
    with pytest.raises(ClientError, match="AccessDenied"):
        upload(restricted, bucket, archive(member("other/k")))
    assert listed_keys(s3, bucket) == ["own/k"]


@pytest.mark.parametrize("include_version", [False, True])
@pytest.mark.filterwarnings("ignore:Testing an element's truth value:DeprecationWarning:minio")
def test_listing_has_the_metadata_and_tags_that_the_key_may_read(
    endpoint: Endpoint, s3: Any, bucket: str, include_version: bool
) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    attributes = {"ContentType": "a/b", "CacheControl": "no-cache", "Metadata": {"a-b": "<&>", "not*xml": "1"}}
    for key in ("all/k", "names/k", "untagged/k"):
        s3.put_object(Bucket=bucket, Key=key, Tagging="t=1", **attributes)
    grants = [f"list,list-versions:/{bucket}", f"reader:/{bucket}/all", f"get:/{bucket}/untagged"]
    client = minio_client(endpoint.url, bucket, endpoint.fs.admin.tokens.create(bucket, grants, s3=True))
    listed = client.list_objects(
        bucket, recursive=True, include_version=include_version, extra_query_params={"metadata": "true"}
    )
    metadata = {"content-type": "a/b", "cache-control": "no-cache", "X-Amz-Meta-A-B": "<&>"}
    assert [(one.metadata, one.tags) for one in listed] == [(metadata, {"t": "1"}), ({}, None), (metadata, None)]
