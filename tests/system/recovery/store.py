"""One cluster for the tests of restores."""

import asyncio
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

from raftfs import AsyncClient, Client, LocalCluster
from raftfs.copying import backup
from tests.support.http_requests import send
from tests.system.recovery.s3_applications import StoredVersion
from tests.system.recovery.sites import create_key, empty_cluster


class Store:
    """A cluster with an administrator, who uses both S3 and the Python library."""

    def __init__(self, cluster: LocalCluster, root: Client) -> None:
        self.cluster = cluster
        self.root = root
        self.url = cluster.url_of("s3")
        self.key = create_key(root, "owner", "admin:/")
        self.s3 = self.key.client(self.url)

    def put(self, bucket: str, key: str, data: bytes, **options: Any) -> StoredVersion:
        written = self.s3.put_object(Bucket=bucket, Key=key, Body=data, **options)
        return StoredVersion(bucket, key, written.get("VersionId", "null"), written["ETag"], data)

    def versioned_bucket(self, bucket: str, *contents: bytes) -> list[StoredVersion]:
        self.root.buckets.create(bucket, versioning="Enabled")
        return [self.put(bucket, "key", data) for data in contents]

    def back_up(self, directory: Path) -> str:
        return self._run(lambda fs: backup.create(fs, directory, secrets=False)).backup.name

    def restore(self, directory: Path, path: str, token: str | None = None, **options: Any) -> backup.Restored:
        with closing(backup.open_source(directory)) as source:
            return self._run(lambda fs: backup.restore_paths(fs, source, [path], **options), token)

    def _run(self, work: Any, token: str | None = None) -> Any:
        async def connected() -> Any:
            async with AsyncClient(self.cluster.url, token=token or self.cluster.token.read_text().strip()) as fs:
                return await work(fs)

        return asyncio.run(connected())

    def anonymous_status(self, path: str) -> int:
        return send(self.url, "GET", path).status

    def assert_reads(self, versions: list[StoredVersion], bucket: str | None = None) -> None:
        for version in versions:
            found = self.s3.get_object(**version.address | {"Bucket": bucket or version.bucket})
            assert (found["ETag"], found["Body"].read()) == (version.etag, version.data)


def run_store(directory: Path) -> Iterator[Store]:
    with empty_cluster(directory) as cluster, cluster.client() as root:
        yield Store(cluster, root)
