"""Random changes of objects and of whole buckets. Restores and a standby must then respond to S3 as the source does."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, closing, suppress
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlencode
from xml.etree import ElementTree

import pytest

from raftfs import AsyncClient, errors
from raftfs.client.options import Options
from raftfs.copying import backup
from raftfs.copying.replication import follow
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.server import S3Config, S3Server
from tests.copying.portable.conftest import ROOT_TOKEN, Clusters
from tests.support.s3_requests import Key, Request
from tests.support.seeds import choose_seed
from tests.support.stages import quick_first

BUCKETS = ("one", "two")
KEYS = ("x", "y", "d/x", "d/y", "e/x")
ROUNDS = 3
CHANGES_PER_ROUND = 25
# With the default seed: omitted versions, a null version lost between pages, another ID, a hidden null version.
REGRESSIONS = (0, 25, 27, 11)
WITHOUT = {"secrets": False, "former_versions": False}  # S3 shows neither
REJECTIONS = (errors.AlreadyExists, errors.Conflict, errors.InvalidRequest, errors.NotFound, errors.Pruned)


class VersionName(NamedTuple):
    bucket: str
    key: str
    id: str


class Listed(NamedTuple):
    name: VersionName
    is_marker: bool
    is_latest: bool
    etag: str | None
    modified: str


class Site(NamedTuple):
    """A cluster and its S3 gateway."""

    fs: AsyncClient
    key: Key

    async def send(self, method: str, target: str, body: str = "", headers: dict[str, str] | None = None) -> Any:
        response = await asyncio.to_thread(self.key.send, Request(method, target, body, headers or {}))
        assert response.status < 500, (method, target, response.data)
        return response

    async def list_versions(self, bucket: str, page_size: int = 1000) -> list[Listed] | None:
        """Return None if there is no such bucket."""
        listed = []
        query = {"max-keys": page_size}
        while True:
            response = await self.send("GET", f"/{bucket}?versions&{urlencode(query)}")
            if response.status == 404:
                return None
            page = ElementTree.fromstring(response.data)
            listed += [_parse_entry(bucket, one) for one in page if one.find("{*}VersionId") is not None]
            if page.findtext("{*}IsTruncated") == "false":
                return listed
            query["key-marker"] = page.findtext("{*}NextKeyMarker")
            query["version-id-marker"] = page.findtext("{*}NextVersionIdMarker")

    async def read(self, name: VersionName) -> bytes | int:
        """Return the data, or the status: 405 for a delete marker."""
        response = await self.send("GET", f"/{name.bucket}/{name.key}?versionId={name.id}")
        return response.data if response.status == 200 else response.status


def _parse_entry(bucket: str, element: ElementTree.Element) -> Listed:
    return Listed(
        VersionName(bucket, element.findtext("{*}Key"), element.findtext("{*}VersionId")),
        is_marker=element.tag.endswith("DeleteMarker"),
        is_latest=element.findtext("{*}IsLatest") == "true",
        etag=element.findtext("{*}ETag"),
        modified=element.findtext("{*}LastModified"),
    )


class Sites(NamedTuple):
    clusters: Clusters
    stack: AsyncExitStack

    async def start(self, name: str) -> Site:
        fs = await self.clusters.start(name)
        secret = await fs.admin.tokens.create(name, ["admin:/"], s3=True)
        keys = AccessKeyCache(Options(fs.options.endpoints, token=ROOT_TOKEN))
        gateway = await self.stack.enter_async_context(S3Server(S3Config("127.0.0.1:0"), keys))
        return Site(fs, Key(gateway.url, name, secret))


@pytest.fixture
async def sites(tmp_path: Path) -> AsyncIterator[Sites]:
    async with AsyncExitStack() as stack:
        yield Sites(Clusters(tmp_path, stack), stack)


class Workload:
    """``written`` has the data of every version for which S3 has returned an ID."""

    def __init__(self, site: Site, rng: random.Random, *, suspends: bool) -> None:
        self._site = site
        self._rng = rng
        self._statuses = ["Enabled", "Suspended"] if suspends else ["Enabled"]
        self._revisions = [0]
        self.written: dict[VersionName, bytes] = {}

    async def change(self) -> None:
        bucket = self._rng.choice(BUCKETS)
        if (await self._site.send("HEAD", f"/{bucket}")).status == 404:
            weights = {self.create_bucket: 3, self.restore_bucket: 3, self.rewind_bucket: 1, self.take_over: 1}
        else:
            weights = {
                self.put: 12,
                self.delete: 3,
                self.delete_version: 2,
                self.tag_version: 1,
                self.set_versioning: 1,
                self.restore_part: 2,
                self.delete_bucket: 3,
                self.rewind_bucket: 1,
                self.take_over: 1,
            }
        (action,) = self._rng.choices(list(weights), list(weights.values()))
        key = self._rng.choice(KEYS)
        revision = await self._site.fs.revision()
        self._revisions.append(revision)
        print(revision, action.__name__, bucket, key)
        with suppress(*REJECTIONS):
            await action(bucket, key)

    async def put(self, bucket: str, key: str) -> None:
        data = self._rng.randbytes(self._rng.choice([4] * 7 + [20_000])).hex()
        response = await self._site.send("PUT", f"/{bucket}/{key}", data)
        if version_id := response.headers.get("x-amz-version-id"):
            self.written[VersionName(bucket, key, version_id)] = data.encode()

    async def delete(self, bucket: str, key: str) -> None:
        await self._site.send("DELETE", f"/{bucket}/{key}")

    async def delete_version(self, bucket: str, _key: str) -> None:
        if target := await self._pick_version(bucket):
            await self._site.send("DELETE", target)

    async def tag_version(self, bucket: str, _key: str) -> None:
        tags = f"<Tagging><TagSet><Tag><Key>k</Key><Value>{self._rng.random()}</Value></Tag></TagSet></Tagging>"
        if target := await self._pick_version(bucket):
            await self._site.send("PUT", f"{target}&tagging", tags)

    async def _pick_version(self, bucket: str) -> str | None:
        listed = await self._site.list_versions(bucket)
        if not listed:
            return None
        name = self._rng.choice(listed).name
        print("   ", name)
        return f"/{bucket}/{name.key}?versionId={name.id}"

    async def set_versioning(self, bucket: str, _key: str) -> None:
        status = self._rng.choice(self._statuses)
        print("   ", status)
        document = f"<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>"
        await self._site.send("PUT", f"/{bucket}?versioning", document)

    async def create_bucket(self, bucket: str, key: str) -> None:
        await self._site.send("PUT", f"/{bucket}")
        if self._rng.random() < 0.8:
            await self.set_versioning(bucket, key)

    async def delete_bucket(self, bucket: str, _key: str) -> None:
        await self._site.send("DELETE", f"/{bucket}", headers={"x-minio-force-delete": "true"})

    async def restore_bucket(self, bucket: str, _key: str) -> None:
        await self._site.fs.trash.restore(f"/{bucket}")

    async def restore_part(self, bucket: str, key: str) -> None:
        await self._site.fs.trash.restore(f"/{bucket}/{key.partition('/')[0]}")

    async def rewind_bucket(self, bucket: str, _key: str) -> None:
        revision = self._rng.choice(self._revisions)
        print("   ", revision)
        await self._site.fs.trash.restore(f"/{bucket}", revision=revision, replace=True)

    async def take_over(self, bucket: str, _key: str) -> None:
        """Rename the other bucket to this name."""
        (other,) = set(BUCKETS) - {bucket}
        await self._site.fs.rename(f"/{other}", f"/{bucket}", replace=True)


Listings = dict[str, list[Listed] | None]
Reads = dict[VersionName, bytes | int]


async def list_buckets(site: Site, page_size: int = 1000) -> Listings:
    return {bucket: await site.list_versions(bucket, page_size) for bucket in BUCKETS}


async def read_source(source: Site, listings: Listings, written: dict[VersionName, bytes]) -> Reads:
    """Return the response for each version that is listed or was ever written. It must be readable if and only if it is
    listed, and have the data that was written."""
    listed = {one.name: one for listing in listings.values() for one in listing or ()}
    reads = {name: await source.read(name) for name in {*listed, *written}}
    for name, response in reads.items():
        if name not in listed:
            assert response == 404, name
        elif listed[name].is_marker:
            assert response == 405, name
        elif name in written:
            assert response == written[name], name
        else:
            assert isinstance(response, bytes), name
    return reads


async def assert_same(site: Site, listings: Listings, reads: Reads) -> None:
    for bucket, expected in listings.items():
        found = await site.list_versions(bucket)
        for one in {*(expected or ())} ^ {*(found or ())}:
            print("surplus" if one in (found or ()) else "missing", *one.name, *one[1:])
        assert found == expected, site.key.id
    assert {name: await site.read(name) for name in reads} == reads, site.key.id


async def restore(sites: Sites, directory: Path, name: str) -> Site:
    site = await sites.start(name)
    with closing(backup.open_source(directory)) as saved:
        await backup.restore(site.fs, saved)
    return site


async def check_restores_of_bucket(
    site: Site, directory: Path, bucket: str, listing: list[Listed], reads: Reads
) -> None:
    """Delete a bucket, and restore it from a backup: under another name, and over the history of its own."""
    await site.send("DELETE", f"/{bucket}", headers={"x-minio-force-delete": "true"})
    for target in (f"copy-of-{bucket}", bucket):
        with closing(backup.open_source(directory)) as saved:
            await backup.restore_paths(site.fs, saved, [f"/{bucket}"], to=f"/{target}")
        moved_listing = [one._replace(name=one.name._replace(bucket=target)) for one in listing]
        moved_reads = {name._replace(bucket=target): reads[name] for name in reads if name.bucket == bucket}
        await assert_same(site, {target: moved_listing}, moved_reads)
        assert await site.list_versions(target, page_size=1) == moved_listing


@pytest.mark.sample(1)
@pytest.mark.parametrize("number", quick_first(len(REGRESSIONS), dict.fromkeys([*REGRESSIONS, *range(40)])))
async def test_restores_and_standby_have_the_versions_of_the_source(sites: Sites, tmp_path: Path, number: int) -> None:
    rng = random.Random(f"{choose_seed()} {number}")
    source = await sites.start("source")
    standby = await sites.start("standby")
    workload = Workload(source, rng, suspends=number % 3 == 2)
    for _ in range(ROUNDS):
        for _ in range(CHANGES_PER_ROUND):
            await workload.change()
        assert (await backup.create(source.fs, tmp_path / "nightly", **WITHOUT)).full_reason == ""
        await follow(source.fs, standby.fs, ["/"], once=True)
        listings = await list_buckets(source)
        await assert_same(standby, listings, {})

    assert await list_buckets(source, page_size=3) == listings
    reads = await read_source(source, listings, workload.written)
    await assert_same(standby, listings, reads)
    await assert_same(await restore(sites, tmp_path / "nightly", "incremental"), listings, reads)
    await backup.create(source.fs, tmp_path / "single", **WITHOUT)
    await assert_same(await restore(sites, tmp_path / "single", "full"), listings, reads)
    for bucket, listing in listings.items():
        if listing is not None:
            await check_restores_of_bucket(source, tmp_path / "nightly", bucket, listing, reads)
