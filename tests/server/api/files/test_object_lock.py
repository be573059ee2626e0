"""Object lock over HTTP and through the client library."""

import random
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftfs import AsyncClient, ObjectLock, ObjectLockRequest, Slice, errors, limits
from raftfs.client.gateway_client import GatewayClient
from raftfs.client.http.credentials import Credentials
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.api.calls import ApiDriver

UNTIL_MS = 2**42
ASKED = ObjectLockRequest(mode="compliance", retain_until_ms=UNTIL_MS, legal_hold=True)
LOCK = ObjectLock(mode="compliance", retain_until_ms=UNTIL_MS, legal_hold=True)
LARGE = random.Random(1).randbytes(limits.CHUNK_BYTES + 1)


@pytest.fixture
async def client(url: str) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(url) as client:
        async with client.transaction() as tx:
            tx.mkdir("/worm")
            tx.set_object_lock_config("/worm")
        yield client


async def test_every_kind_of_write_locks_its_version_or_is_rejected(client: AsyncClient, tmp_path: Path) -> None:
    (local := tmp_path / "local").write_bytes(b"local")
    await client.write("/large", LARGE)

    async def transact(path: str) -> None:
        async with client.transaction() as tx:
            tx.write(f"{path}-written", b"x", object_lock=ASKED)
            tx.put(local, f"{path}-put", object_lock=ASKED)
            tx.copy("/large", f"{path}-copied", object_lock=ASKED)
            tx.compose(path, ["/large", b"x"], object_lock=ASKED)

    writes = {
        "inline": lambda path: client.write(path, b"x", object_lock=ASKED),
        "one-chunk": lambda path: client.write(path, LARGE[:100_000], object_lock=ASKED),
        "chunks": lambda path: client.write(path, LARGE, object_lock=ASKED),
        "stream": lambda path: client.write(path, iter([LARGE[:100_000]]), object_lock=ASKED),
        "put": lambda path: client.put(local, path, object_lock=ASKED),
        "copy": lambda path: client.copy("/large", path, object_lock=ASKED),
        "composed": lambda path: client.compose(path, ["/large", "/large"], object_lock=ASKED),
        "patched": lambda path: client.compose(path, [b"x", Slice("/large", 1)], object_lock=ASKED),
        "transaction": transact,
    }
    for name, write in writes.items():
        await write(f"/worm/{name}")
        with pytest.raises(errors.ObjectLockNotEnabled):
            await write(f"/{name}")
    assert [entry.path async for entry in client.list("/")] == ["/large", "/worm"]
    locks = [(await client.stat(entry.path)).object_lock async for entry in client.list("/worm")]
    assert locks == [LOCK] * (len(writes) + 3)


async def test_lock_survives_forwarding_to_the_leader(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=3) as cluster, AsyncClient(cluster.urls[1], direct=False) as client:
        assert not cluster.nodes["n2"].service.cluster.is_leader
        await client.mkdir("/worm")
        await client.admin.retention.enable("/worm")
        for data in (b"x", iter([LARGE])):
            await client.write("/worm/f", data, object_lock=ASKED)
        assert [one.object_lock for one in (await client.history.list("/worm/f")).versions] == [LOCK, LOCK]


async def test_governance_data_can_be_deleted_on_a_full_disk(client: AsyncClient, cluster: InProcessCluster) -> None:
    await client.admin.retention.enable("/worm", "governance", days=1)
    file = await client.write("/worm/f", b"x", object_lock=ObjectLockRequest(legal_hold=True))
    node = cluster.nodes["n1"]
    node.volume.free_bytes = 0
    node.service.context.space.measure()
    with pytest.raises(errors.StorageFull):
        await client.write("/worm/g", b"x")
    await client.admin.retention.enable("/worm")
    await client.admin.retention.hold("/worm/f", False)
    assert (await client.history.delete("/worm/f", file.revision, bypass_governance=True)).versions == [file.revision]


async def test_resumable_upload_gets_the_lock_that_it_was_started_with(client: AsyncClient, api: ApiDriver) -> None:
    query = f"upload={'u' * 22}&retention_mode=compliance&retain_until_ms={UNTIL_MS}&legal_hold"
    status, problem = await api("POST", f"uploads?path=/f&{query}", Upload_Length="1")
    assert (status, problem["code"]) == (400, "object_lock_not_enabled")
    assert (await api("POST", f"uploads?path=/worm/f&{query}", Upload_Length="1"))[0] == 201
    tus = {"Upload_Offset": "0", "Content_Type": "application/offset+octet-stream"}
    assert (await api("PATCH", f"uploads/{'u' * 22}", b"x", **tus))[0] == 204
    assert (await client.stat("/worm/f")).object_lock == LOCK


@pytest.mark.parametrize(
    "query",
    [
        "retention_mode=compliance",
        f"retain_until_ms={UNTIL_MS}",
        f"retention_mode=strict&retain_until_ms={UNTIL_MS}",
        f"retention_mode=compliance&retain_until_ms={UNTIL_MS // 1000}",
        f"retention_mode=compliance&retain_until_ms={UNTIL_MS * 1000}",
    ],
)
async def test_write_with_an_invalid_retention_stores_nothing(client: AsyncClient, api: ApiDriver, query: str) -> None:
    assert (await api("PUT", f"files/worm/f?{query}", b"x"))[0] == 400
    assert not await client.exists("/worm/f")


async def test_reads_report_the_lock_of_their_version_except_to_the_public(client: AsyncClient, url: str) -> None:
    old = await client.write("/worm/f", b"old", object_lock=ASKED)
    await client.write("/worm/f", b"new")
    assert [one.object_lock for one in (await client.history.list("/worm/f")).versions] == [None, LOCK]
    assert (await client.stat("/worm/f", revision=old.revision)).object_lock == LOCK
    await client.admin.retention.hold("/worm/f", True)
    assert "object_lock" in (await client.stat("/worm/f")).model_dump()
    assert "object_lock" not in (await client.list_page("/worm")).entries[0].model_dump()
    await client.shares.create("/worm", public=True)
    for is_public, expected in ((False, ObjectLock(legal_hold=True)), (True, None)):
        async with GatewayClient(url) as gateway:
            reader = gateway.acting_as(Credentials(is_public=is_public))
            for _ in range(20):  # the client then switches to a multiplexed connection
                entry, download = await reader.open_file_download("/worm/f")
                assert await download.read_all() == b"new"
                assert entry.object_lock == (await reader.stat("/worm/f")).object_lock == expected


async def test_locked_versions_are_listed_page_by_page(client: AsyncClient) -> None:
    written = [await client.write(path, b"x", object_lock=ASKED) for path in ("/worm/a", "/worm/a", "/worm/ä &?")]
    await client.remove("/worm/a")
    first = await client.admin.retention.list("/worm", limit=2)
    second = await client.admin.retention.list("/worm", limit=2, cursor=first.next)
    found = [(one.path, one.revision, one.object_lock) for one in first.versions + second.versions]
    assert (found, second.next) == ([(one.path, one.revision, LOCK) for one in written], None)


async def test_retention_days_max_limits_every_retention(client: AsyncClient) -> None:
    assert (await client.admin.cluster.set_settings({"retention_days_max": 30})).retention_days_max == 30
    await client.admin.retention.enable("/worm", "compliance", days=30)
    await client.write("/worm/f", b"x")
    for call in (
        client.admin.retention.enable("/worm", "compliance", years=1),
        client.admin.retention.set("/worm/f", "compliance", UNTIL_MS),
        client.write("/worm/f", b"x", object_lock=ASKED),
    ):
        with pytest.raises(errors.InvalidRequest, match="retention_days_max"):
            await call
