"""Ordinary clients of a standby cannot write to the replicated paths, and never see a partial change."""

import asyncio
from contextlib import aclosing
from functools import partial

import pytest

from raftfs import errors, limits
from raftfs.client import AsyncClient, Transaction
from raftfs.client.http.retry import UNAVAILABLE_REASON
from raftfs.copying.replication import ScheduledRateLimit, follow, promote, read_status
from tests.copying.replication.standby_checker import catch_up, read_tree, wait_for_status
from tests.support.three_services import until

WRITES = (
    lambda fs: fs.write("/team/in/f", b"x"),
    lambda fs: fs.write("/team/in/f", bytes(2 * 1024**2)),
    lambda fs: fs.append("/team/in/f", b"x"),
    lambda fs: fs.compose("/team/in/g", ["/team/in/f"]),
    lambda fs: fs.mkdir("/team/in/d"),
    lambda fs: fs.set_metadata("/team/in", {"a": "b"}),
    lambda fs: fs.remove("/team/in/f"),
    lambda fs: fs.remove("/team", recursive=True),
    lambda fs: fs.rename("/team", "/other"),
    lambda fs: fs.rename("/own", "/team/in/own"),
    lambda fs: fs.copy("/own", "/team/in/own"),
    lambda fs: fs.trash.restore("/team/in/gone"),
)


async def test_only_replicators_can_write_to_the_replicated_paths_until_promotion(sites):
    source, target = sites
    await catch_up(sites, ["/team/in"])
    for path, data in (("f", b"old"), ("f", b"new"), ("gone", b"")):
        await source.write(f"/team/in/{path}", data, parents=True)
    await source.remove("/team/in/gone")
    await catch_up(sites, ["/team/in"])
    await target.write("/own", b"")
    await target.copy("/team/in/f", "/team/beside")
    new, old = (await target.history.list("/team/in/f")).versions

    async def forget(revision: int, fs: AsyncClient) -> None:
        await fs.history.delete("/team/in/f", revision)

    for write in (*WRITES, *(partial(forget, one.revision) for one in (new, old))):
        with pytest.raises(errors.Forbidden, match="/team/in is read-only, because this cluster is a standby of a"):
            await write(target)
    txn = Transaction()
    txn.write("/own", b"x")
    txn.remove("/team/in/f")
    with pytest.raises(errors.Forbidden):
        await target._commit(txn)
    assert await read_tree(target, ["/team/in"]) == await read_tree(source, ["/team/in"])
    assert (await target.history.delete("/team/in/f", old.revision, as_replicator=True)).versions == [old.revision]
    await promote(target)
    await target.write("/team/in/f", b"mine")


async def stall_in_large_change(sites, tasks: asyncio.TaskGroup) -> asyncio.Task:
    """Return the task of a replicator that has applied part of a change and is blocked by its rate limit."""
    source, target = sites
    await source.write("/team/a", b"kept", parents=True)
    await source.write("/team/b", bytes(100_000))
    async with source.transaction() as txn:  # undoing their removal takes more bytes than fit in one log entry
        for number in range(40):
            txn.write(f"/team/c/{number}", bytes(limits.INLINE_BYTES_MAX), parents=True)
    await catch_up(sites, ["/team"])
    for first in (0, 700):
        async with source.transaction() as txn:
            for number in range(first, first + 700):
                txn.write(f"/new/f{number}", b"", parents=True)
    await source.write("/new/z", bytes(2 * limits.CHUNK_BYTES))
    await source.rename("/new", "/team", replace=True)
    running = tasks.create_task(follow(*sites, ["/team"], rates=[ScheduledRateLimit(10)]))
    await wait_for_status(target, lambda status: status.is_hidden)
    return running


async def test_multi_transaction_step_becomes_visible_atomically(sites):
    source, target = sites
    async with asyncio.timeout(120), asyncio.TaskGroup() as tasks:
        (await stall_in_large_change(sites, tasks)).cancel()
    status = await read_status(target)
    before = await read_tree(source, ["/team"], status.marker.revision)
    assert "/team/f0" in await read_tree(target, ["/team"], status.newest)
    assert await read_tree(target, ["/team"]) == before
    assert [entry.name async for entry in target.list("/team")] == ["a", "b", "c"]
    assert (await target.read("/team/a"), await target.exists("/team/f0")) == (b"kept", False)
    assert await target.revision() == (await target.snapshots.create("shown")).revision == status.shown
    reasons = []
    UNAVAILABLE_REASON.set(reasons)
    writing = asyncio.create_task(target.write("/own", b"delayed", timeout=120))
    await until(lambda: bool(reasons) or writing.done())
    assert "large replicated change" in reasons[0]
    async with aclosing(target._watch_with_revisions("/", status.shown - 1)) as stream:
        async for revision, events in stream:
            if events:
                assert revision == status.shown
                break
    await catch_up(sites, ["/team"])
    assert await read_tree(target, ["/team"]) == await read_tree(source, ["/team"])
    await writing
    assert await target.read("/own") == b"delayed"


async def test_promotion_undoes_a_partial_step_and_preserves_it_in_a_snapshot(sites):
    source, target = sites
    async with asyncio.timeout(120), asyncio.TaskGroup() as tasks:
        running = await stall_in_large_change(sites, tasks)
        marker = await promote(target)
        running.cancel()
    assert await read_tree(target, ["/team"]) == await read_tree(source, ["/team"], marker.revision)
    (snapshot,) = (one for one in await target.snapshots.list() if one.name.startswith("unfinished"))
    assert await target.read("/team/f0", revision=snapshot.revision) == b""
    await target.write("/team/a", b"mine")
