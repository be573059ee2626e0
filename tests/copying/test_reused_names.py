"""The past of a name stays hidden from its new owner in a restored cluster and on a standby."""

from collections.abc import AsyncIterator
from contextlib import closing, suppress
from pathlib import Path

import pytest

from raftfs import AsyncClient, errors
from raftfs.common.revisions import StoreRevision
from raftfs.copying import backup
from raftfs.copying.replication import follow
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.system.security.token_requests import AUTH, ROOT

HOME = "/home/alice"
FILE = f"{HOME}/f"
Sites = tuple[AsyncClient, AsyncClient]


@pytest.fixture
async def sites(tmp_path: Path) -> AsyncIterator[Sites]:
    async with (
        InProcessCluster(tmp_path / "a", nodes=1, cluster_id="a", auth=AUTH) as one,
        InProcessCluster(tmp_path / "b", nodes=1, cluster_id="b", auth=AUTH) as other,
        AsyncClient(one.urls, token=ROOT) as source,
        AsyncClient(other.urls, token=ROOT) as target,
    ):
        yield source, target


async def read_past(root: AsyncClient, prefix: str) -> tuple[set[bytes], set[str]]:
    """Return the contents of FILE and the names in HOME that a new token finds at any revision."""
    token = await root.admin.tokens.create(f"reader{prefix.replace('/', '-')}", [f"reader:{prefix}"])
    newest = await root.revision()
    revisions = {one.at for one in (await root.history.list(FILE)).versions}
    revisions |= {StoreRevision(one) for one in range(max(1, newest - 50), newest)}
    contents = set[bytes]()
    names = set[str]()
    async with AsyncClient(root.options.endpoints, token=token) as fs:
        for revision in revisions:
            with suppress(errors.NotFound):
                contents.add(await fs.read(FILE, at=revision))
            with suppress(errors.NotFound):
                names |= {entry.name async for entry in fs.list(HOME, at=revision)}
        for version in (await fs.history.list(FILE)).versions:
            contents.add(await fs.read(FILE, at=version.at))
    return contents, names


@pytest.mark.parametrize("is_versioned", [True, False])
@pytest.mark.parametrize("copy", ["restore", "initial copy", "replay"])
async def test_copy_hides_the_earlier_owner(sites: Sites, tmp_path: Path, copy: str, is_versioned: bool) -> None:
    source, target = sites
    await source.buckets.create("home", versioning="Enabled" if is_versioned else None)
    await source.write(f"{HOME}/secret", b"", parents=True)
    for data in (b"old 1", b"old 2"):
        await source.write(FILE, data)
    await source.snapshots.create("old")
    if copy == "replay":
        await follow(source, target, once=True)
    await source.remove(HOME, recursive=True)
    await source.write("/home/unrelated", b"")
    await source.write(FILE, b"new 1", parents=True)
    await source.snapshots.create("new")
    await source.write(FILE, b"new 2")

    if copy == "restore":
        await backup.create(source, tmp_path / "backup")
        with closing(backup.open_source(tmp_path / "backup")) as archive:
            await backup.restore(target, archive)
    else:
        await follow(source, target, once=True)
    contents, names = await read_past(target, "/home")
    assert contents >= {b"old 2", b"new 1", b"new 2"}
    assert names == {"f", "secret"}
    assert await read_past(target, HOME) == ({b"new 1", b"new 2"}, {"f"})
