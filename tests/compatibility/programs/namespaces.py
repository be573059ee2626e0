"""A program that uses the namespaces, for type checkers."""

import asyncio
from typing import assert_type

import raftfs
from raftfs import AsyncClient, Bucket, Client, Entry, SnapshotEntry, SyncSummary, UnfinishedUpload, VersionList


class Mine(Client):
    def protect(self) -> SnapshotEntry:
        return self.snapshots.create("daily")


def blocking() -> None:
    with raftfs.connect() as fs:
        assert_type(fs.admin.tokens.create("ci", ["writer:/builds"], expires_s=60), str)
        assert_type(fs.sync.put("local", "/remote", delete=True), SyncSummary)
        assert_type(fs.history.list("/a"), VersionList)
        assert_type(fs.trash.restore("/a"), Entry)
        assert_type(fs.buckets.create("photos", versioning="Enabled"), Bucket)
        assert_type(fs.admin.uploads.list(), list[UnfinishedUpload])
        assert_type(Mine().buckets.list(), list[Bucket])
        lease = fs.leases.acquire("job")
        fs.write("/a", b"", lease=lease)
        fs.mkdir("/b", lease=fs.leases.renew(lease.name, lease.token))
        lease.check()  # rejected
        fs.mkdir("/b", lease="job")  # rejected
        fs.snapshot.create("daily")  # rejected
        fs.snapshots.craete("daily")  # rejected
        fs.history.lsit("/a")  # rejected
        fs.admin.token.list()  # rejected
        fs.admin.tokens.create("ci", expires=60)  # rejected
        fs.buckets.create("photos", versioning="On")  # rejected


async def asynchronous() -> None:
    async with AsyncClient() as fs:
        assert_type(await fs.snapshots.create("daily"), SnapshotEntry)
        assert_type(await asyncio.create_task(fs.buckets.list()), list[Bucket])
        assert_type(await fs.admin.tokens.revoke("ci"), None)
        await fs.snapshots.create(5)  # rejected
        print(fs.snapshots.create("daily").name)  # rejected
        await Client().snapshots.list()  # rejected
