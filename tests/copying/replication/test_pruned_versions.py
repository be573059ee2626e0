"""A lagging standby misses only the versions that the source has pruned, and never shows a tree that lacks them."""

import asyncio
import random
from contextlib import suppress

import pytest
from msgspec.structs import replace

from raftfs import errors, limits
from raftfs.client import AsyncClient
from raftfs.copying import backup
from raftfs.copying.replication import ScheduledRateLimit, follow, promote
from raftfs.server.state.commands import NominatedVersion, Prune, PruneExpendable
from raftfs.server.state.rules import RULES
from tests.copying.replication.site_contents import read_histories
from tests.copying.replication.standby_checker import (
    EXPECTED_ERRORS,
    StandbyChecker,
    add_random_operation,
    catch_up,
    left_out,
    read_tree,
    wait_for_status,
)
from tests.fault_injection.in_memory.cluster import InProcessCluster


@pytest.fixture
async def cluster(tmp_path):
    """The source, which has no read window."""
    formats = {number: replace(rules, history_read_s=0) for number, rules in RULES.items()}
    async with InProcessCluster(tmp_path / "source", nodes=1, cluster_id="a", formats=formats) as cluster:
        yield cluster


@pytest.fixture
async def sites(cluster, clusters, caplog):
    async with AsyncClient(cluster.urls[0]) as source:
        target = await clusters.new("b")
        await source.buckets.create("metrics")
        yield source, target
    assert not [one for one in caplog.get_records("call") if "comparing the trees" in one.getMessage()]


async def prune(cluster, source, **settings) -> None:
    await source.admin.cluster.set_settings(settings)
    while (await cluster.nodes["n1"].service.proposer.propose(Prune())).pruned:
        pass
    await source.admin.cluster.set_settings(dict.fromkeys(settings))


async def replace_and_expend(cluster, source, entry) -> None:
    replaced = await source.write(entry.path, b"replaced")
    nominated = NominatedVersion(entry.inode, entry.revision, replaced.revision, [entry.path])
    assert (
        await cluster.nodes["n1"].service.proposer.propose(PruneExpendable([nominated], chunk_grace_ms=0))
    ).pruned == 1


async def read_versions(site: AsyncClient, path: str) -> list[bytes]:
    versions = (await site.history.list(path)).versions
    return [await site.read(path, at=one.at) for one in reversed(versions)]


async def read_all_contents(site: AsyncClient, roots) -> set[bytes]:
    """Return the data of each file that is readable at any revision."""
    found = {}
    for revision in range(await site.revision() + 1):
        for root in roots:
            with suppress(errors.Pruned, errors.NotFound):
                async for page in site._export_pages(root, revision=revision, skip_pruned=True):
                    for entry in page.entries:
                        if entry.size and tuple(entry.chunks) not in found:
                            found[tuple(entry.chunks)] = await site.read(entry.path, at=revision)
    return set(found.values())


async def test_expendable_history_costs_other_buckets_no_version(cluster, sites, tmp_path):
    source, target = sites
    await source.buckets.create("versioned", versioning="Enabled")
    await source.write("/documents/old/large", random.randbytes(2 * limits.CHUNK_BYTES), parents=True)
    await catch_up(sites)
    await backup.create(source, tmp_path / "backup")
    block = await source.write("/metrics/block", b"expended")
    await source.copy("/metrics/block", "/documents/copy")
    await source.rename("/documents/old", "/documents/new")
    for path in ("/documents/report", "/versioned/report"):
        for data in (b"first", b"second", b"second", b"third"):
            await source.write(path, data)
        await source.remove(path)
    await replace_and_expend(cluster, source, block)

    await catch_up(sites, rates=[ScheduledRateLimit(1000)])  # too slow to send the renamed file again

    assert await read_tree(target) == await read_tree(source)
    assert await read_versions(target, "/documents/report") == [b"first", b"second", b"second", b"third"]
    assert await read_versions(target, "/metrics/block") == [b"replaced"]
    assert await read_histories(target) == await read_histories(source)
    assert await left_out(target) == {}
    incremental = await backup.create(source, tmp_path / "backup")
    assert (incremental.full_reason, incremental.unreadable) == ("", 0)


async def test_version_that_is_older_than_the_oldest_readable_revision_is_replicated(cluster, sites):
    source, target = sites
    await catch_up(sites)
    await source.write("/report", b"first")
    await source.write("/other", b"expired")
    await source.write("/other", b"current")
    await prune(cluster, source, history_age_s=0)
    await source.write("/report", b"second")
    await catch_up(sites)
    assert await read_versions(target, "/report") == [b"first", b"second"]


@pytest.mark.parametrize("is_promoted", [False, True], ids=["resumed", "promoted"])
async def test_replicator_is_interrupted_while_a_version_is_missing(cluster, sites, is_promoted):
    source, target = sites
    await catch_up(sites)
    before = await read_tree(source)
    block = await source.write("/metrics/block", b"expended")
    versions = [b"", random.randbytes(2 * limits.CHUNK_BYTES), b"third", b"fourth"]
    for data in versions:
        await source.write("/report", data)
    await replace_and_expend(cluster, source, block)

    stuck = asyncio.create_task(follow(*sites, rates=[ScheduledRateLimit(10)]))  # it never gets the second chunk
    await wait_for_status(target, lambda status: (status.marker.goal or 0) > block.revision)
    stuck.cancel()
    await asyncio.wait([stuck])
    assert await read_tree(target) == before

    if is_promoted:
        await promote(target)
        assert await read_tree(target) == before
    else:
        await catch_up(sites)
        assert await read_tree(target) == await read_tree(source)
        assert await read_versions(target, "/report") == versions


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.deep) for seed in range(2, 18))])
async def test_standby_gets_all_that_is_left_of_random_changes(cluster, sites, seed):
    source, target = sites
    rng = random.Random(seed)
    roots = ("/a/a", "/b") if seed % 3 == 2 else ("/",)
    await target.admin.cluster.set_settings({"history_versions": 1000})
    await catch_up(sites, roots, without=["settings"])
    trees = {}
    for number in range(120):
        trees[await source.revision()] = await read_tree(source, roots)
        with suppress(*EXPECTED_ERRORS):
            async with source.transaction() as txn:
                for _ in range(rng.choice([1, 1, 1, 2, 4])):
                    add_random_operation(txn, rng)
        if number == 30 and seed % 2:
            await prune(cluster, source, history_age_s=0)
    trees[await source.revision()] = await read_tree(source, roots)
    await prune(cluster, source, history_versions=seed // 2 % 2)

    checker = StandbyChecker(source, target, roots)
    replicator = asyncio.create_task(catch_up(sites, roots))
    while not replicator.done():
        await checker.sample()
    await replicator

    assert await read_tree(target, roots) == await read_tree(source, roots)
    for theirs, own in checker.seen:
        assert await read_tree(target, roots, own) == trees[theirs]
    assert await read_all_contents(target, roots) >= await read_all_contents(source, roots)
