"""A program for release 0.3.0, for type checkers."""

import asyncio
from collections.abc import Callable, Iterator
from concurrent.futures import Executor
from contextlib import contextmanager
from pathlib import PurePosixPath
from typing import Any, Protocol, Self, assert_type

import raftfs
from raftfs import AsyncClient, Bucket, Client, Entry, ShareEntry, SnapshotEntry, SyncSummary, Transaction, VersionList
from raftfs.client import HeldLease, Options


class HasSnapshots(Protocol):
    def snapshot_list(self) -> list[SnapshotEntry]: ...
    def buckets(self) -> list[Bucket]: ...


class Audited(Client):
    def snapshot_create(self, name: str, **options: Any) -> SnapshotEntry:
        return super().snapshot_create(name, **options)

    def buckets(self, *, timeout: float | None = None) -> list[Bucket]:
        return Client.buckets(self, timeout=timeout)


class Scoped(Client):
    @classmethod
    def from_options(cls, options: Options) -> Self:
        return super().from_options(options)

    @contextmanager
    def lease(
        self, name: str, *, ttl_s: float = 10, holder: str | None = None, timeout: float | None = None
    ) -> Iterator[HeldLease]:
        with super().lease(f"app-{name}", ttl_s=ttl_s, holder=holder, timeout=timeout) as lease:
            yield lease

    @contextmanager
    def transaction(self, *, lease: HeldLease | None = None, timeout: float | None = None) -> Iterator[Transaction]:
        with super().transaction(lease=lease, timeout=timeout) as tx:
            yield tx

    def open(
        self,
        path: str | PurePosixPath,
        mode: Any = "r",
        *,
        encoding: str = "utf-8",
        errors: str = "strict",
        newline: str | None = None,
        parents: bool = False,
        lease: HeldLease | None = None,
        seekable: bool | None = None,
    ) -> Any:
        return super().open(path, mode, parents=True)

    def list(self, path: str | PurePosixPath = "/", **options: Any) -> Iterator[Entry]:
        return super().list(path, **options)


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
    fs.remove("/a", recursiv=True)  # rejected
    fs.watch("/a", sinse=1)  # rejected
    fs.open("/a", "rb").wriet(b"")  # rejected
    return fs


async def asynchronous(fs: AsyncClient) -> None:
    assert_type(await fs.snapshot_create("daily"), SnapshotEntry)
    assert_type(await asyncio.create_task(fs.buckets()), list[Bucket])
    assert_type(await AsyncClient.history(fs, "/a"), VersionList)
    assert_type(await fs.export_page("/"), raftfs.ExportPage)
    await fs.snapshot_create(5)  # rejected
    await fs.snapshots_create("daily")  # rejected
