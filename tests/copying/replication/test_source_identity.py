"""A standby replicates only from the cluster and the timeline that its marker names."""

import asyncio
import re

import aiohttp
import pytest

from raftfs import errors
from raftfs.client.doctor import diagnose
from raftfs.copying.replication import (
    ScheduledRateLimit,
    detach,
    fail_back,
    follow,
    measure_lag,
    promote,
    read_status,
    switch_over,
)
from tests.copying.replication.clusters import read_files, strip_marker
from tests.copying.replication.standby_checker import catch_up, read_tree, wait_for_status

MARKERS = pytest.mark.parametrize("is_old_marker", [False, True])


@pytest.mark.sample(1)
@MARKERS
async def test_different_cluster_with_the_same_id_is_rejected_as_the_source(clusters, is_old_marker):
    older = await clusters.new("files", "/invoice", "/s1", "/s2")
    source = await clusters.new("files", "/invoice", "/letter")
    target = await clusters.new("standby")
    await catch_up((source, target))
    if is_old_marker:
        await strip_marker(target)
    empty = await clusters.new("files")
    newer = await clusters.new("files", "/invoice", "/s1", "/s2")
    before = await read_status(target)
    for other in (older, empty, newer):
        for options in ({}, {"compare": True}, {"delete_before": True}):
            with pytest.raises(errors.Conflict, match="a different cluster with the same name"):
                await catch_up((other, target), **options)
        with pytest.raises(errors.Conflict, match="a different cluster with the same name"):
            await switch_over(other, target)
        with pytest.raises(errors.Conflict, match="a different cluster with the same name"):
            await measure_lag(other, before.marker, target)
    after = await read_status(target)
    assert (after.version, after.newest) == (before.version, before.newest)
    await promote(target)
    with pytest.raises(errors.Conflict, match="neither that cluster nor a restored copy"):
        await fail_back(target, older)
    with pytest.raises(errors.Conflict, match="neither that cluster nor a restored copy"):
        await switch_over(newer, target)
    await catch_up((target, source), await fail_back(target, source))


async def test_empty_source_is_distinguished_from_another_cluster_with_the_same_id(clusters):
    source, other, target = [await clusters.new(name) for name in ("files", "files", "standby")]
    for site in (source, other):
        # A first log entry, like a real cluster's format switch.
        await site.admin.cluster.set_settings({"history_versions": 5})
    await catch_up((source, target))
    for work in (catch_up((other, target)), detach(target, other)):
        with pytest.raises(errors.Conflict, match="a different cluster with the same name"):
            await work


async def test_old_marker_gets_identity_and_timeline(clusters):
    source, target = await clusters.new("files", "/f"), await clusters.new("standby")
    await catch_up((source, target))
    await strip_marker(target)
    assert (await read_status(target)).marker.source_identity is None
    await catch_up((source, target))
    marker = (await read_status(target)).marker
    assert marker.source_identity == (await source.admin.cluster.status()).identity is not None
    assert marker.bookmark == await source.history.bookmark()


@pytest.mark.sample(1)
@MARKERS
async def test_replication_from_a_source_that_lost_changes_requires_compare(clusters, is_old_marker):
    original = await clusters.new("files", "/kept")
    target, saved = await clusters.new("standby"), clusters.log_length(original)
    await original.write("/lost", b"only at the target")
    await catch_up((original, target))
    if is_old_marker:
        await strip_marker(target)
    source = await clusters.rolled_back(original, saved)
    for path in ("/same revision", "/later revision", "/last"):
        with pytest.raises(errors.Diverged, match="has lost changes that the target already replicated"):
            await catch_up((source, target))
        with pytest.raises(errors.Diverged, match="has lost changes that the target already replicated"):
            await measure_lag(source, (await read_status(target)).marker, target)
        await source.write(path, b"")
    assert await read_tree(target) == await read_tree(original)
    await catch_up((source, target), compare=True)
    assert await read_tree(target) == await read_tree(source)


async def test_divergence_shows_in_reports_metrics_and_doctor_until_it_is_resolved(clusters):
    original, target = await clusters.new("a", "/kept"), await clusters.new("b")
    saved = clusters.log_length(original)
    await original.write("/lost", b"")
    await catch_up((original, target))
    source = await clusters.rolled_back(original, saved)

    async def divergence_indicators(site) -> tuple[bool, bool, bool]:
        async with aiohttp.ClientSession() as session, session.get(f"{site.options.endpoints[0]}/metrics") as response:
            pattern = r'raftfs_follow_diverged\{source="a",target="b(#\w+)?"\} 1\.0'
            has_metric = re.search(pattern, await response.text()) is not None
        has_finding = any(one.about == "replication" for one in (await diagnose(site)).findings)
        return (await read_status(site)).lags[0].lag.is_diverged, has_metric, has_finding

    with pytest.raises(errors.Diverged):
        await follow(source, target)
    assert (
        await asyncio.gather(divergence_indicators(source), divergence_indicators(target)) == [(True, True, True)] * 2
    )
    await catch_up((source, target), compare=True)
    assert (
        await asyncio.gather(divergence_indicators(source), divergence_indicators(target))
        == [(False, False, False)] * 2
    )


async def test_replication_continues_after_a_rollback_of_unreplicated_changes(clusters):
    original, target = await clusters.new("a", "/kept"), await clusters.new("b")
    await catch_up((original, target))
    saved = clusters.log_length(original)
    await original.write("/lost", b"")
    source = await clusters.rolled_back(original, saved)
    await source.write("/new", b"new")
    await catch_up((source, target))
    assert await read_files(target) == {"/kept": b"/kept", "/new": b"new"}


async def test_rollback_is_detected_during_an_incomplete_initial_copy(clusters):
    original, target = await clusters.new("a", "/kept"), await clusters.new("b")
    saved = clusters.log_length(original)
    await original.write("/lost", bytes(9_000_000))
    running = asyncio.create_task(follow(original, target, rates=[ScheduledRateLimit(10)]))
    await wait_for_status(target, lambda status: status.marker and status.marker.goal)
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    source = await clusters.rolled_back(original, saved)
    with pytest.raises(errors.Diverged):
        await catch_up((source, target))
    await catch_up((source, target), compare=True)
    assert await read_tree(target) == await read_tree(source)


async def test_sync_copies_between_two_clusters_of_the_same_name(clusters):
    production, staging = await clusters.new("files", "/d/f"), await clusters.new("files", "/other")
    await production.sync.copy("/d", "/d", to=staging)
    assert await staging.read("/d/f") == b"/d/f"
