"""Versions that were imported beneath and between others behave like any others for S3 clients."""

import asyncio
from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from raftfs import AsyncClient
from raftfs.copying.portable.version_writer import Content, VersionWriter
from raftfs.copying.portable.versions import VersionRecord
from tests.interfaces.s3.conftest import Endpoint

IDS = ["null", "7", "marker-1", "10003", "0b7a3a52-8f0e-4c7e-9d55-3f3c3c0e8a11", "marker-2", "marker-3", "newest"]


def records_of(path: str) -> list[VersionRecord]:
    records = []
    for number, version_id in enumerate(IDS, 1):
        record = VersionRecord(path=path, modified_ms=1000 * number, version_id=version_id)
        if version_id.startswith("marker"):
            records.append(replace(record, is_marker=True))
        else:
            records.append(replace(record, size=len(version_id), etag=f"{number:032x}-2"))
    return [*records[:-1], replace(records[-1], is_current=True)]


def write(endpoint: Endpoint, records: Sequence[VersionRecord]) -> None:
    async def read(record: VersionRecord) -> Content:
        return Content(str(record.version_id).encode())

    async def run() -> None:
        options = endpoint.fs.options
        async with AsyncClient(options.endpoints[0], token=options.token) as client, VersionWriter(client) as writer:
            await writer.add(records[0].path, records, read)

    asyncio.run(run())


def list_versions(s3: Any, bucket: str, page_size: int) -> list[tuple[str, str, int, bool]]:
    """Return the key, ID, time and IsLatest of each version and marker."""
    found = []
    for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket, MaxKeys=page_size):
        entries = [*page.get("Versions", []), *page.get("DeleteMarkers", [])]
        rows = [
            (one["Key"], one["VersionId"], int(one["LastModified"].timestamp()), one["IsLatest"]) for one in entries
        ]
        found += sorted(rows, key=lambda row: (row[0], -row[2]))
    return found


def test_imported_versions_are_listed_read_tagged_and_deleted_by_id(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    records = records_of(f"/{bucket}/a")
    write(endpoint, [replace(records[3], is_current=True)])
    write(endpoint, records[-1:])
    write(endpoint, records)
    write(endpoint, records_of(f"/{bucket}/gone/b")[:-1])

    expected = [
        (key, version_id, number, number == len(ids))
        for key, ids in (("a", IDS), ("gone/b", IDS[:-1]))
        for number, version_id in reversed(list(enumerate(ids, 1)))
    ]
    for page_size in (1, 3, 1000):
        assert list_versions(s3, bucket, page_size) == expected
    assert [one["Key"] for one in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["a"]

    for key, version_id, number, _ in expected:
        if not version_id.startswith("marker"):
            target = {"Bucket": bucket, "Key": key, "VersionId": version_id}
            s3.put_object_tagging(**target, Tagging={"TagSet": [{"Key": "k", "Value": version_id}]})
            assert s3.get_object_tagging(**target)["TagSet"] == [{"Key": "k", "Value": version_id}]
            response = s3.get_object(**target)
            assert (response["Body"].read(), response["ETag"]) == (version_id.encode(), f'"{number:032x}-2"')
    assert list_versions(s3, bucket, 1000) == expected

    s3.copy_object(Bucket=bucket, Key="copy", CopySource={"Bucket": bucket, "Key": "a", "VersionId": "7"})
    assert s3.get_object(Bucket=bucket, Key="copy")["Body"].read() == b"7"
    for version_id in ("marker-3", "marker-2"):
        assert s3.delete_object(Bucket=bucket, Key="gone/b", VersionId=version_id)["DeleteMarker"]
    assert s3.get_object(Bucket=bucket, Key="gone/b")["VersionId"] == IDS[4]

    for key, version_id, _, _ in list_versions(s3, bucket, 1000):
        s3.delete_object(Bucket=bucket, Key=key, VersionId=version_id)
    s3.delete_bucket(Bucket=bucket)
