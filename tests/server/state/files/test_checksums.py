"""S3's ETags and checksums stay with their content, and never pass to other content."""

import hashlib
import os
from contextlib import closing
from pathlib import Path

import pytest

from raftfs.client import AsyncClient
from raftfs.client.checksums import CHECKSUMS_KEY
from raftfs.compatibility.formats import Since
from raftfs.copying import backup
from raftfs.copying.replication import follow
from tests.copying.replication.clusters import ClusterFactory

SMALL = 7
LARGE = 200_000


def metadata_of(data: bytes, suffix: str = "") -> dict[str, str]:
    """Return the metadata of an S3 object. With a ``suffix``, its ETag is that of a multipart upload."""
    return {CHECKSUMS_KEY: f"{len(data)} {hashlib.md5(data).hexdigest()}{suffix}", "owner": "billing"}


@pytest.fixture
async def clusters(tmp_path: Path):
    async with ClusterFactory(tmp_path) as factory:
        yield factory


@pytest.fixture
async def fs(clusters: ClusterFactory) -> AsyncClient:
    return await clusters.new("a")


@pytest.mark.parametrize("suffix", ["", "-1"])
@pytest.mark.parametrize("size", [SMALL, LARGE])
async def test_metadata_that_is_written_back_loses_its_checksums(fs: AsyncClient, size: int, suffix: str) -> None:
    data = os.urandom(size)
    metadata = metadata_of(data, suffix)
    assert (await fs.write("/f", data, metadata=metadata)).metadata == metadata
    assert (await fs.write("/f", os.urandom(size), metadata=metadata)).metadata == {"owner": "billing"}
    assert (await fs.set_metadata("/f", metadata | {"owner": "sales"})).metadata == {"owner": "sales"}


@pytest.mark.parametrize("size", [SMALL, LARGE])
async def test_the_same_content_keeps_its_checksums(fs: AsyncClient, size: int) -> None:
    data = os.urandom(size)
    for _ in range(2):
        assert (await fs.write("/f", data, metadata=metadata_of(data))).metadata == metadata_of(data)


async def test_a_small_file_does_not_get_the_checksums_of_another(fs: AsyncClient) -> None:
    for path in ("/first", "/second"):  # the second one takes the fast path
        assert (await fs.write(path, b"count=2", metadata=metadata_of(b"count=1"))).metadata == {"owner": "billing"}


async def test_the_previous_format_stores_checksums_as_given(clusters: ClusterFactory) -> None:
    fs = await clusters.new("a", version=Since.CHECKSUMS_OF_CONTENT - 1)
    metadata = metadata_of(b"count=1")
    assert (await fs.write("/f", b"count=2", metadata=metadata)).metadata == metadata


@pytest.mark.parametrize("count", [1, 2], ids=["alone", "in a batch"])
async def test_copies_keep_an_etag_that_is_no_md5(
    clusters: ClusterFactory, fs: AsyncClient, tmp_path: Path, count: int
) -> None:
    """An object that was imported from a store with encryption has such an ETag."""
    metadata = metadata_of(b"secret!")
    names = [f"f{number}" for number in range(count)]
    async with fs.transaction() as txn:
        for name in names:
            txn.write(f"/data/part/{name}", b"content", parents=True)
            txn.set_metadata(f"/data/part/{name}", metadata)
    standby = await clusters.new("b")
    await follow(fs, standby, once=True)
    await backup.create(fs, tmp_path / "backup")
    with closing(backup.open_source(tmp_path / "backup")) as source:
        if count == 1:
            await backup.restore_paths(fs, source, ["/data/part/f0"], to="/restored/f0")
        else:
            await backup.restore_paths(fs, source, ["/data/part"], to="/restored")
    await fs.copy("/data/part", "/copied")
    await fs.sync.copy("/data/part", "/synced")
    for client, directory in ((standby, "/data/part"), (fs, "/restored"), (fs, "/copied"), (fs, "/synced")):
        for name in names:
            stored = (await client.stat(f"{directory}/{name}")).metadata
            assert stored[CHECKSUMS_KEY] == metadata[CHECKSUMS_KEY], directory
