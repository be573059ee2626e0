"""A program for release 0.3.0, for type checkers."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Executor
from typing import Any, Protocol, assert_type

import raftfs
from raftfs import AsyncClient, Bucket, Client, Entry, ShareEntry, SnapshotEntry, SyncSummary, VersionList


class HasSnapshots(Protocol):
    def snapshot_list(self) -> list[SnapshotEntry]: ...
    def buckets(self) -> list[Bucket]: ...


class Audited(Client):
    def snapshot_create(self, name: str, **options: Any) -> SnapshotEntry:
        return super().snapshot_create(name, **options)

    def buckets(self, *, timeout: float | None = None) -> list[Bucket]:
        return Client.buckets(self, timeout=timeout)


def blocking(fs: Client, pool: Executor) -> HasSnapshots:
    assert_type(fs.token_create("ci", ["writer:/builds"], expires_s=60), str)
    assert_type(fs.sync_put("local", "/remote", delete=True), SyncSummary)
    assert_type(fs.history("/a", limit=1), VersionList)
    assert_type(fs.shares(), list[ShareEntry])
    assert_type(next(fs.iterdir("/")), Entry)
    assert_type(Client.from_options(fs.options), Client)
    assert_type(Client.snapshot_list(fs), list[SnapshotEntry])
    assert_type(Client.history(fs, "/a"), VersionList)
    assert_type(pool.submit(fs.history, "/a").result(), VersionList)
    assert_type(Audited().buckets(), list[Bucket])
    list_buckets: Callable[[], list[Bucket]] = fs.buckets
    list_buckets()
    fs.token_craete("ci")  # rejected
    fs.token_create("ci", expires=60)  # rejected
    fs.history(5)  # rejected
    return fs


async def asynchronous(fs: AsyncClient) -> None:
    assert_type(await fs.snapshot_create("daily"), SnapshotEntry)
    assert_type(await asyncio.create_task(fs.buckets()), list[Bucket])
    assert_type(await AsyncClient.history(fs, "/a"), VersionList)
    assert_type(await fs.export_page("/"), raftfs.ExportPage)
    await fs.snapshot_create(5)  # rejected
    await fs.snapshots_create("daily")  # rejected
