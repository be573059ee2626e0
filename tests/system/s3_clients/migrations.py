"""A bucket on MinIO and on raftfs, for the tests of imports."""

import asyncio
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple

import boto3
import pytest

from raftfs import AsyncClient, LocalCluster
from raftfs.copying.migration import Difference, ImportReport, S3Source, import_buckets
from tests.system.s3_clients import servers

ODD_KEYS = [
    "plain", "näme/日本語 😀.txt", "cafe\u0301", "caf\u00e9", " leading and trailing ", "a+b", "a b", "a%2Bb", "100%",
    "q?x=1&y#z", "<&>\"'", "tab\tand\nnewline", "\x01control", "x" * 255, "dir-1", "dir.1", "dir/file", "dir0",
    "folder/", "full/", "full/file", "ä/" * 100 + "deep",
]  # fmt: skip


class Minio(NamedTuple):
    url: str
    s3: Any
    drive: Path


class Migration:
    """One bucket on both servers. ``old`` and ``new`` are their S3 clients, and ``differences`` has the reason for each
    name that the last run has reported."""

    def __init__(self, minio: Minio, cluster: LocalCluster, new: Any, bucket: str) -> None:
        self._cluster = cluster
        self.url = minio.url
        self.old = minio.s3
        self.new = new
        self.bucket = bucket
        self.key = (servers.KEY, servers.SECRET)
        self.skipped: list[str] = []
        self.differences: dict[str, str] = {}

    def create(self, *, versioning: bool = False, object_lock: bool = False) -> None:
        self.old.create_bucket(Bucket=self.bucket, ObjectLockEnabledForBucket=object_lock)
        if versioning:
            self.old.put_bucket_versioning(Bucket=self.bucket, VersioningConfiguration={"Status": "Enabled"})

    def put(self, key: str, data: bytes = b"data", **options: Any) -> dict[str, str]:
        """Write to MinIO, and return the arguments that address this version."""
        written = self.old.put_object(Bucket=self.bucket, Key=key, Body=data, **options)
        version = {"VersionId": written["VersionId"]} if "VersionId" in written else {}
        return {"Bucket": self.bucket, "Key": key, **version}

    def delete(self, key: str) -> dict[str, Any]:
        return self.old.delete_object(Bucket=self.bucket, Key=key)

    def run(self, **options: Any) -> ImportReport:
        self.differences = {}
        return asyncio.run(self._run({"skip": self.skipped, **options}))

    async def _run(self, options: dict[str, Any]) -> ImportReport:
        source = S3Source(self.url, access_key=self.key[0], secret=self.key[1], attempts=2)
        async with source, AsyncClient(self._cluster.url, token=f"@{self._cluster.token}") as client:
            return await import_buckets(client, source, [self.bucket], on_difference=self._record, **options)

    def _record(self, difference: Difference) -> None:
        name = difference.name.removeprefix(self.bucket)[1:]
        self.differences[name] = " | ".join(filter(None, [self.differences.get(name), difference.reason]))

    def listing(self, s3: Any) -> list[tuple[Any, ...]]:
        fields = ("Key", "VersionId", "IsLatest", "LastModified", "ETag", "Size")
        pages = list(s3.get_paginator("list_object_versions").paginate(Bucket=self.bucket))
        entries = [one for kind in ("Versions", "DeleteMarkers") for page in pages for one in page.get(kind, ())]
        return [tuple(entry.get(field) for field in fields) for entry in entries]

    def keys_in_raftfs(self) -> list[str]:
        return [entry["Key"] for entry in self.new.list_objects_v2(Bucket=self.bucket).get("Contents", ())]

    def read(self, key: str) -> bytes:
        return self.new.get_object(Bucket=self.bucket, Key=key)["Body"].read()

    def assert_same_reads(self, versions: list[dict[str, str]]) -> None:
        fields = ("ETag", "LastModified", "CacheControl", "Metadata", "TagCount", "ObjectLockRetainUntilDate")
        for version in versions:
            old = self.old.get_object(**version)
            new = self.new.get_object(**version)
            assert new["Body"].read() == old["Body"].read(), version
            assert {name: new.get(name) for name in fields} == {name: old.get(name) for name in fields}, version

    def assert_settled(self) -> None:
        """Check that the last run, a verification and another run find no difference."""
        assert self.differences == {}
        self.run(verify=True)
        assert self.differences == {}
        assert changes(self.run(delete=True)) == (0, 0, 0)
        assert self.differences == {}

    def assert_complete(self) -> None:
        """Check that the last run has left nothing different, and that another one would have nothing to do."""
        assert self.differences == {}
        assert self.listing(self.new) == self.listing(self.old)
        self.run(verify=True)
        assert self.differences == {}
        repeated = self.run()
        assert (changes(repeated), repeated.read_bytes, self.differences) == ((0, 0, 0), 0, {})


@pytest.fixture(scope="module")
def gateway(cluster: LocalCluster) -> Iterator[Any]:
    variables = cluster.s3_environment
    options = {name.lower(): variables[name] for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")}
    with closing(boto3.client("s3", endpoint_url=cluster.url_of("s3"), region_name="us-east-1", **options)) as s3:
        yield s3


def changes(report: ImportReport) -> tuple[int, int, int]:
    return report.copied, report.updated, report.deleted


def in_days(days: int) -> datetime:
    return datetime.now(UTC).replace(microsecond=0) + timedelta(days=days)
