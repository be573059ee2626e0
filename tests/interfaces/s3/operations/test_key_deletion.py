"""Deletes leave no key that nobody has written."""

import asyncio
import logging
from pathlib import Path
from typing import Any

import pytest

from raftfs.client.options import Options
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.server import S3Config, S3Server
from raftfs.server.service.files.key_deletion import DELETED_VERSIONED_KEYS_MAX
from tests.copying.replication.clusters import ClusterFactory
from tests.copying.replication.site_contents import read_histories
from tests.copying.replication.standby_checker import catch_up, changes_since, read_tree
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.operations.versioned_buckets import set_versioning
from tests.support.s3_errors import error_code


def listed(s3: Any, bucket: str) -> list[str]:
    return [one["Key"] for one in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


def delete_all(s3: Any, bucket: str, *keys: str) -> Any:
    return s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in keys]})


def test_confined_key_leaves_no_directory_and_creates_no_bucket(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    confined = endpoint.client(bucket, endpoint.fs.admin.tokens.create(bucket, [f"writer:/{bucket}/a/b"], s3=True))
    confined.put_object(Bucket=bucket, Key="a/b/k")
    confined.delete_object(Bucket=bucket, Key="a/b/k")
    s3.delete_bucket(Bucket=bucket)
    for key, body in (("a/b/k", b""), ("a/b/k", bytes(100_000)), ("a/b/k", bytes(5_000_000)), ("a/b/d/", b"")):
        assert error_code(confined.put_object, Bucket=bucket, Key=key, Body=body) == "NoSuchBucket"
    assert not endpoint.fs.exists(f"/{bucket}")


def test_each_key_of_a_split_request_has_its_result_and_its_audit_record(
    endpoint: Endpoint, s3: Any, bucket: str, caplog: pytest.LogCaptureFixture
) -> None:
    confined = endpoint.client(bucket, endpoint.fs.admin.tokens.create(bucket, [f"delete:/{bucket}/mine"], s3=True))
    deep = "d/" * 450  # exceeds both the size of one request and the work of one command
    keys = [f"{owner}/{deep}{number}" for number in range(150) for owner in ("mine", "theirs")] + ["mine/k", "theirs/k"]
    for key in keys[-2:]:
        s3.put_object(Bucket=bucket, Key=key)
    caplog.set_level(logging.INFO, logger="raftfs.audit")
    caplog.clear()
    response = delete_all(confined, bucket, *keys)
    assert [one["Key"] for one in response["Deleted"]] == keys[::2]
    assert [(one["Key"], one["Code"]) for one in response["Errors"]] == [(key, "AccessDenied") for key in keys[1::2]]
    assert listed(s3, bucket) == ["theirs/k"]
    records = [one.audit for one in caplog.records if one.name == "raftfs.audit" and one.audit.get("caller") == bucket]
    expected = [([f"/{bucket}/{key}"], 200 if key.startswith("mine") else 403) for key in keys]
    assert [(one["paths"], one["status"]) for one in records] == expected


def test_keys_and_versions_leave_an_empty_bucket(s3: Any) -> None:
    bucket = "keys"
    assert error_code(s3.put_object, Bucket=bucket, Key="a/k") == "NoSuchBucket"
    assert error_code(s3.delete_object, Bucket=bucket, Key="a/k") == "NoSuchBucket"
    assert error_code(lambda: delete_all(s3, bucket, "a", "b")) == "NoSuchBucket"
    s3.create_bucket(Bucket=bucket)
    etags = {key: s3.put_object(Bucket=bucket, Key=key)["ETag"] for key in ("a/b/k", "c/", "c/k", "e/k")}
    assert error_code(s3.put_object, Bucket=bucket, Key="c/", IfNoneMatch="*") == "PreconditionFailed"
    assert error_code(s3.put_object, Bucket=bucket, Key="c/", IfMatch="other") == "PreconditionFailed"
    assert error_code(s3.delete_object, Bucket=bucket, Key="e/k", IfMatch="other") == "PreconditionFailed"
    s3.delete_object(Bucket=bucket, Key="e/k", IfMatch=etags["e/k"])
    assert error_code(s3.delete_object, Bucket=bucket, Key="e/k", IfMatch=etags["e/k"]) == "NoSuchKey"
    assert len(delete_all(s3, bucket, "a/b/k", "c/k", "missing", "in//valid")["Deleted"]) == 4
    assert listed(s3, bucket) == ["c/"]
    s3.delete_object(Bucket=bucket, Key="c/")

    set_versioning(s3, bucket, "Enabled")
    marker = s3.delete_object(Bucket=bucket, Key="m/k")["VersionId"]
    version = s3.put_object(Bucket=bucket, Key="v/k")["VersionId"]
    assert s3.delete_object(Bucket=bucket, Key="v/k", VersionId=version)["VersionId"] == version
    assert listed(s3, bucket) == []
    assert error_code(s3.delete_bucket, Bucket=bucket) == "BucketNotEmpty"
    assert s3.delete_object(Bucket=bucket, Key="m/k", VersionId=marker)["DeleteMarker"]
    s3.delete_bucket(Bucket=bucket)


@pytest.mark.parametrize("settings", [{}, {"versioning": "Enabled"}], ids=["unversioned", "versioned"])
async def test_watches_standbys_backups_and_undo_see_a_bulk_delete(tmp_path: Path, settings: dict[str, Any]) -> None:
    async with ClusterFactory(tmp_path) as clusters:
        site = await clusters.new("site", auth=True)
        standby = await clusters.new("standby", auth=True)
        await site.buckets.create("bucket", **settings)
        secret = await site.admin.tokens.create("app", ["writer:/"], s3=True)
        keys = AccessKeyCache(Options(site.options.endpoints, token=site.options.token))
        async with S3Server(S3Config("127.0.0.1:0"), keys) as server:
            s3 = Endpoint(server.url, site, "app", secret).client()
            for key, size in (("a/b/large", 100_000), ("c/small", 1), ("c/kept", 1)):
                await asyncio.to_thread(s3.put_object, Bucket="bucket", Key=key, Body=bytes(size))
            await catch_up((site, standby))
            before = await read_tree(site)
            since = await site.revision()
            await asyncio.to_thread(delete_all, s3, "bucket", "a/b/large", "c/small")

        after = await read_tree(site)
        removed = {"/bucket/a", "/bucket/a/b", "/bucket/a/b/large", "/bucket/c/small"}
        assert before.keys() - after.keys() == removed
        assert set(await changes_since(site, since)) == {("removed", path) for path in removed}
        await catch_up((site, standby))
        for other in (standby, await clusters.restored(site, "restored")):
            assert (await read_tree(other)).keys() == after.keys()
            if settings:
                assert await read_histories(other) == await read_histories(site)

        await site.history.undo("app", since=since)
        assert await read_tree(site) == before


def test_many_keys_of_a_versioned_bucket_get_one_marker_each(s3: Any, bucket: str) -> None:
    set_versioning(s3, bucket, "Enabled")
    keys = [f"{number:04}" for number in range(DELETED_VERSIONED_KEYS_MAX + 1)]
    deleted = delete_all(s3, bucket, *keys)["Deleted"]
    markers = s3.list_object_versions(Bucket=bucket)["DeleteMarkers"]
    assert [one["Key"] for one in markers] == keys
    assert [one["VersionId"] for one in markers] == [one["DeleteMarkerVersionId"] for one in deleted]
