"""Lifecycle rules through the HTTP API and the client library."""

import time
from pathlib import Path

import aiohttp
import pytest

from raftfs import AsyncClient, LifecycleRule, errors, limits
from raftfs.client.doctor import diagnose
from raftfs.server.state import lifecycle_records
from raftfs.server.state.commands import Envelope, SetLifecycle, encode
from raftfs.server.state.lifecycle.scan import LIFECYCLE_PAGE_FILES_MAX
from tests.fault_injection.in_memory.cluster import InProcessCluster


async def test_rules_are_returned_unchanged_and_replaced_conditionally(url: str) -> None:
    rule = LifecycleRule(
        id="ä b",
        enabled=False,
        prefix="ü/",
        larger_than=0,
        smaller_than=9,
        tags={"k": ""},
        expire_s=1,
        expire_at_ms=0,
        noncurrent_s=2,
        noncurrent_keep=3,
        expire_delete_markers=False,
        abort_uploads_s=4,
        s3_form="and",
    )
    many = [LifecycleRule(id=str(number)) for number in range(limits.LIFECYCLE_RULES_MAX)]
    async with AsyncClient(url) as client:
        await client.mkdir("/a b?")
        assert (await client.admin.lifecycle.show("/a b?")).version == 0
        first = await client.admin.lifecycle.set("/a b?", [rule], if_version=0)
        assert (first.rules, first) == ([rule], await client.admin.lifecycle.show("/a b?"))
        with pytest.raises(errors.PreconditionFailed):
            await client.admin.lifecycle.set("/a b?", [], if_version=0)
        with pytest.raises(errors.NotFound):
            await client.admin.lifecycle.show("/typo")
        await client.admin.lifecycle.set("/", many)
        assert [one.rules for one in await client.admin.lifecycle.list()] == [many, [rule]]
        assert (await client.admin.lifecycle.set("/a b?", [], if_version=first.version)).version == 0


async def test_preview_counts_all_pages_and_changes_nothing(url: str) -> None:
    count, rules = LIFECYCLE_PAGE_FILES_MAX + 2, [LifecycleRule(id="all", expire_at_ms=0)]
    async with AsyncClient(url) as client:
        for half in "ab":
            async with client.transaction() as transaction:
                for number in range(count // 2):
                    transaction.write(f"/logs/{half}{number:04}", b"12", parents=True)
        found = await client.admin.lifecycle.preview("/logs", rules)
        assert (found.files, found.file_bytes, found.examples[0], found.next) == (count, 2 * count, "/logs/a0000", None)
        assert found.file_paths == []
        listed = await client.admin.lifecycle.preview("/logs", rules, list_paths=True)
        assert listed.file_paths == [f"/logs/{half}{number:04}" for half in "ab" for number in range(count // 2)]
        assert (await client.admin.lifecycle.preview("/logs", rules, pages_max=1)).next is not None
        assert ((await client.admin.quotas.show("/logs")).files, await client.admin.lifecycle.list()) == (count, [])


async def test_overdue_pass_is_reported_until_it_has_run(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=1) as cluster, AsyncClient(cluster.urls[0]) as client:

        async def reports() -> list[bool]:
            async with aiohttp.request("GET", f"{cluster.urls[0]}/metrics") as response:
                metrics = await response.text()
            return [
                (await client.admin.lifecycle.show("/")).overdue_s > 0,
                float(metrics.partition("\nraftfs_lifecycle_overdue_seconds ")[2].split()[0]) > 0,
                "lifecycle" in {one.about for one in (await diagnose(client)).findings},
            ]

        node = cluster.nodes["n1"]
        command = SetLifecycle("/", [lifecycle_records.LifecycleRule("r", expire_s=1000)])
        await node.consensus.propose(encode(Envelope(command, int(time.time() - 1800) * 1000)), timeout_s=60)
        assert await reports() == [True] * 3
        await node.service.lifecycle.run_round()
        assert await reports() == [False] * 3
