"""Copies, completions and ETag conditions are single commands, which every reader of the history understands."""

import asyncio
import logging
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from raftfs import AsyncClient, limits
from raftfs.client.options import Options
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.server import S3Config, S3Server
from tests.copying.replication.clusters import ClusterFactory
from tests.copying.replication.standby_checker import catch_up, changes_since, read_tree
from tests.interfaces.s3.conftest import Endpoint
from tests.support.s3_errors import error_code

BUCKET = "bucket"
DATA = bytes(range(250)) * 400
SECOND = timedelta(seconds=1)


def copy_versions(s3: Any) -> None:
    old = s3.put_object(Bucket=BUCKET, Key="source", Body=DATA, Metadata={"a": "1"}, Tagging="t=1")
    marker = s3.delete_object(Bucket=BUCKET, Key="source")["VersionId"]
    modified = s3.head_object(Bucket=BUCKET, Key="source", VersionId=old["VersionId"])["LastModified"]
    versions = f"{BUCKET}/source?versionId="
    copy = partial(s3.copy_object, Bucket=BUCKET, Key="new/copy", CopySource=versions + old["VersionId"])
    for code, arguments in (
        ("NoSuchKey", {"CopySource": f"{BUCKET}/source"}),
        ("NoSuchKey", {"IfMatch": old["ETag"]}),
        ("NoSuchBucket", {"CopySource": "missing/source"}),
        ("NoSuchBucket", {"Bucket": "missing"}),
        ("NoSuchVersion", {"CopySource": versions + "0" * 32}),
        ("InvalidArgument", {"CopySource": versions + "0" * 99}),
        ("MethodNotAllowed", {"CopySource": versions + marker}),
        ("PreconditionFailed", {"CopySourceIfMatch": "other"}),
        ("PreconditionFailed", {"CopySourceIfNoneMatch": old["ETag"]}),
        ("PreconditionFailed", {"CopySourceIfModifiedSince": modified}),
        ("PreconditionFailed", {"CopySourceIfUnmodifiedSince": modified - SECOND}),
        ("PreconditionFailed", {"Key": "existing", "IfNoneMatch": "*", "ACL": "private"}),
        ("PreconditionFailed", {"Key": "existing", "IfMatch": "other"}),
    ):
        assert error_code(copy, **arguments) == code, arguments

    done = copy(CopySourceIfModifiedSince=modified - SECOND, CopySourceIfUnmodifiedSince=modified, ACL="private")
    assert done["ResponseMetadata"]["HTTPHeaders"]["etag"] == done["CopyObjectResult"]["ETag"] == old["ETag"]
    assert done["CopySourceVersionId"] == old["VersionId"]
    assert done["VersionId"] == s3.head_object(Bucket=BUCKET, Key="new/copy")["VersionId"]
    copy(Key="existing", CopySourceIfMatch=old["ETag"], CopySourceIfUnmodifiedSince=modified - SECOND, IfMatch="*")
    copy(CopySource=f"{BUCKET}/new/copy", MetadataDirective="REPLACE", Metadata={"b": "2"}, ChecksumAlgorithm="SHA1")
    copy(Key="empty", CopySource=f"{BUCKET}/folder/")


def complete_upload(s3: Any) -> None:
    key = {"Bucket": BUCKET, "Key": "existing"}
    upload = key | {"UploadId": s3.create_multipart_upload(**key)["UploadId"]}
    parts = [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=DATA[::-1])["ETag"]}]
    complete = partial(s3.complete_multipart_upload, **upload, MultipartUpload={"Parts": parts})
    assert error_code(complete, IfMatch="other") == "PreconditionFailed"
    done = complete(IfMatch=s3.head_object(**key)["ETag"])
    assert done["ResponseMetadata"]["HTTPHeaders"]["etag"] == done["ETag"]
    assert error_code(s3.list_parts, **upload) == "NoSuchUpload"


async def run_application(site: AsyncClient) -> None:
    secret = await site.admin.tokens.create("app", ["writer:/"], s3=True)
    keys = AccessKeyCache(Options(site.options.endpoints, token=site.options.token))
    async with S3Server(S3Config("127.0.0.1:0"), keys) as server:
        s3 = Endpoint(server.url, site, "app", secret).client()
        await asyncio.to_thread(copy_versions, s3)
        await asyncio.to_thread(complete_upload, s3)


async def test_watches_audit_standbys_backups_and_undo_see_the_writes(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, logger="raftfs.audit")
    async with ClusterFactory(tmp_path) as clusters:
        site = await clusters.new("site", "/bucket/existing", auth=True)
        standby = await clusters.new("standby", auth=True)
        await site.buckets.set(BUCKET, versioning="Enabled")
        await site.mkdir("/bucket/folder")
        await catch_up((site, standby))
        before = await read_tree(site)
        since = await site.revision()

        await run_application(site)
        assert await changes_since(site, since) == [
            ("created", "/bucket/source"),
            ("removed", "/bucket/source"),
            ("created", "/bucket/new/copy"),
            ("modified", "/bucket/existing"),
            ("modified", "/bucket/new/copy"),
            ("created", "/bucket/empty"),
            ("modified", "/bucket/existing"),
        ]
        copy = await site.stat("/bucket/new/copy")
        assert copy.metadata.keys() == {"b", "s3:tags", "s3:sums"}
        assert " sha1 " in copy.metadata["s3:sums"]
        assert await site.read(copy.path) == DATA
        assert await site.read("/bucket/existing") == DATA[::-1]

        records = [record.audit for record in caplog.records if record.name == "raftfs.audit"]
        commits = [one for one in records if one["route"] in ("transactions", "copy-version", "compose")]
        audited = [set(one["paths"]) - {"/bucket"} for one in commits if one["caller"] == "app" and one["status"] < 300]
        assert audited[0] == {"/bucket/source", copy.path}
        assert audited[-1] == {"/bucket/existing"}

        await catch_up((site, standby))
        written = ["/bucket/new", "/bucket/existing", "/bucket/empty"]
        for other in (standby, await clusters.restored(site, "restored")):
            assert await read_tree(other, written) == await read_tree(site, written)
            assert (await other.stat(copy.path)).version_id == copy.version_id

        await site.history.undo("app", since=since)
        assert await read_tree(site) == before


@pytest.mark.parametrize("size", [1, len(DATA), limits.CHUNK_BYTES + 1])
def test_put_of_any_size_requires_its_etag(s3: Any, bucket: str, size: int) -> None:
    put = partial(s3.put_object, Bucket=bucket, Key="k", Body=bytes(size))
    assert error_code(put, IfMatch="*") == "NoSuchKey"
    etag = put(Body=b"old")["ETag"]
    for other in ("other", '"*"', ""):
        assert error_code(put, IfMatch=other) == "PreconditionFailed"
    put(IfMatch=f'"other", W/{etag}')
    assert error_code(put, IfMatch=etag) == "PreconditionFailed"
