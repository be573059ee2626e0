"""Role changes between two clusters: promotion, failback and switchover."""

import asyncio
import itertools
import random
from contextlib import suppress

import pytest

from raftfs import errors, limits
from raftfs.client import AsyncClient
from raftfs.copying.replication import ScheduledRateLimit, fail_back, follow, promote, read_status, switch_over
from tests.copying.replication.site_contents import read_files
from tests.copying.replication.standby_checker import catch_up, changes_since, read_tree
from tests.fault_injection.in_memory.cluster import InProcessCluster


async def test_replication_stops_when_the_standby_is_promoted(sites):
    source, target = sites
    await source.write("/f", b"before")
    await catch_up(sites)
    running = asyncio.create_task(follow(source, target))
    while not await target.leases.list():
        assert not (await asyncio.wait([running], timeout=0.01))[0]
    promoted = await promote(target)
    await source.write("/f", b"after")
    assert await running == promoted == (await read_status(target)).marker
    assert await read_tree(target) == await read_tree(source, revision=promoted.revision)
    assert promoted.time_ms == (await source.history.list("/f")).versions[1].modified_ms


async def test_failback_preserves_the_writes_on_both_clusters(sites):
    a, b = sites
    large = random.Random(1).randbytes(limits.CHUNK_BYTES + 9)
    for name in (
        "by a",
        "by b",
        "by both.txt",
        "alike",
        "a removes",
        "b removes",
        "a removes, b changes",
        "d/1",
        "d/2",
    ):
        await a.write(f"/{name}", b"common", parents=True)
    await a.write("/moved/large", large, parents=True)
    await a.write("/log", large)
    await catch_up(sites)
    await a.append("/log", b"end")
    await catch_up(sites)
    await promote(b)
    for name in ("by a", "by both.txt", "b removes", "new at a/f", "file at b/f", "directory at b"):
        await a.write(f"/{name}", b"a", parents=True)
    await a.write("/large at a", large[::-1])
    for name in ("/a removes", "/a removes, b changes", "/d"):
        await a.remove(name, recursive=True)
    for name in ("by b", "by both.txt", "a removes, b changes", "d/2", "file at b", "directory at b/f", "log"):
        await b.write(f"/{name}", b"b", parents=True)
    for site in sites:
        await site.write("/alike", b"same")
    await b.remove("/b removes")
    await b.rename("/moved", "/there")
    had, since = await read_tree(a), await a.revision()

    with pytest.raises(errors.Conflict, match="fail back, which merges"):
        await follow(b, a)
    await catch_up((b, a), await fail_back(b, a))
    assert await read_tree(a) == await read_tree(b)
    assert await read_files(b) == {
        "/by a": b"a",
        "/by b": b"b",
        "/by both.txt": b"b",
        "/by both (a).txt": b"a",
        "/alike": b"same",
        "/b removes (a)": b"a",
        "/a removes, b changes": b"b",
        "/d/2": b"b",
        "/new at a/f": b"a",
        "/file at b": b"b",
        "/file at b (a)/f": b"a",
        "/directory at b/f": b"b",
        "/directory at b (a)": b"a",
        "/large at a": large[::-1],
        "/there/large": large,
        "/log": b"b",
    }
    assert ("renamed", "/there") in await changes_since(a, since), "it goes on from the last revision that both had"
    (snapshot,) = await a.snapshots.list()
    assert await read_tree(a, revision=snapshot.revision) == had
    assert await b.snapshots.list() == []
    with pytest.raises(errors.Forbidden):
        await a.write("/f", b"")


@pytest.mark.deep
async def test_failback_after_an_incomplete_initial_copy_removes_nothing(sites):
    a, b = sites
    await a.write("/large", large := bytes(2 * limits.CHUNK_BYTES))
    await a.write("/f", b"a")
    running = asyncio.create_task(follow(a, b, rates=[ScheduledRateLimit(10)]))
    while (await read_status(b)).marker is None:
        assert not (await asyncio.wait([running], timeout=0.01))[0]
    assert (await promote(b)).revision is None
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    await b.write("/f", b"b")
    await catch_up((b, a), await fail_back(b, a))
    assert await read_files(a) == await read_files(b) == {"/large": large, "/f": b"b", "/f (a)": b"a"}


async def test_switchovers_in_both_directions_lose_no_writes(sites):
    a, b = sites
    await catch_up(sites)
    written, numbers = {}, itertools.count()

    async def write_until_rejected(site) -> None:
        with suppress(errors.Forbidden):
            for number in numbers:
                await site.write(f"/{number}", b"")
                written[f"/{number}"] = b""

    for source, target in ((a, b), (b, a), (a, b)):
        async with asyncio.timeout(120), asyncio.TaskGroup() as tasks:
            running = tasks.create_task(follow(source, target))
            writing = tasks.create_task(write_until_rejected(source))
            await switch_over(source, target)
            await writing
            running.cancel()
            assert await read_files(target) == written
        await catch_up((target, source))
    with pytest.raises(errors.Conflict, match="is not promoted"):
        await fail_back(a, b)


async def test_most_recently_promoted_cluster_cannot_be_demoted_by_a_failback(sites):
    a, b = sites
    with pytest.raises(errors.Conflict, match="b was not a standby of a"):
        await fail_back(b, a)
    await catch_up(sites)
    await promote(b)
    await fail_back(b, a)
    await promote(a)  # no replicator has run yet, so it can still fail back
    with pytest.raises(errors.Conflict, match="b was promoted after a"):
        await fail_back(a, b)
    await catch_up((b, a), await fail_back(b, a))
    await promote(a)
    with pytest.raises(errors.Conflict, match="a was promoted after b"):
        await fail_back(b, a)
    await catch_up((a, b), await fail_back(a, b))


@pytest.mark.parametrize("goes_back", [True, False])
async def test_rebuilt_source_causes_no_deletions_and_can_become_the_source_again(sites, tmp_path, goes_back):
    old, b = sites
    await old.write("/f", b"only at b")
    await catch_up(sites)
    await promote(b)
    async with InProcessCluster(tmp_path / "new", nodes=1, cluster_id="a") as new, AsyncClient(new.urls[0]) as a:
        if goes_back:
            await a.write("/g", b"at the same revision")
            await fail_back(b, a, force=True)
        await catch_up((b, a))
        await switch_over(b, a)
        assert (
            await read_files(a)
            == await read_files(b)
            == {"/f": b"only at b", **({"/g": b"at the same revision"} if goes_back else {})}
        )
