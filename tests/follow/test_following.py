"""A target that follows: each version of its marker names a revision of the source that it then equals."""

from __future__ import annotations

import asyncio
import datetime
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import msgspec
import pytest

from raftfs import errors, limits
from raftfs.client import AsyncClient, Slice, Transaction
from raftfs.follow import Marker, Rate, follow, measure_lag, promote, read_marker
from raftfs.follow import marker as markers
from raftfs.testing.inprocess import InProcessCluster

CHUNK = limits.CHUNK_BYTES
REFUSALS = (
    *(errors.NotFound, errors.Conflict, errors.InvalidRequest, errors.AlreadyExists),
    *(errors.NotADirectory, errors.IsADirectory, errors.DirectoryNotEmpty),
)


@pytest.fixture
async def sites(tmp_path) -> AsyncIterator[tuple[AsyncClient, AsyncClient]]:
    async with (
        InProcessCluster(tmp_path / "a", nodes=1, cluster_id="a") as one,
        InProcessCluster(tmp_path / "b", nodes=1, cluster_id="b") as other,
        AsyncClient(one.urls[0]) as source,
        AsyncClient(other.urls[0]) as target,
    ):
        yield source, target


@asynccontextmanager
async def following(sites, tops=("/",)) -> AsyncIterator[None]:
    """At the end, the target has all that was changed inside the block."""
    task = asyncio.create_task(follow(*sites, tops))
    try:
        yield
        last = (await sites[0].write(f"{tops[0].rstrip('/')}/last", b"", parents=True)).revision
        async with asyncio.timeout(120):
            while (stored := await markers.load(sites[1])) is None or (stored.marker.revision or 0) < last:
                if (await asyncio.wait([task], timeout=0.02))[0]:
                    task.result()
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def tree(client: AsyncClient, tops=("/",), revision=None) -> dict:
    found = {}
    for top in tops:
        with suppress(errors.NotFound):
            async for page in client.export_pages(top, revision=revision, data_since=0):
                for entry in page.entries:
                    data = entry.data
                    if data is None and entry.size:
                        data = await client.read(entry.path, revision=page.revision)
                    found[entry.path] = (entry.type, entry.content_type, entry.metadata, data or b"")
    return {path: entry for path, entry in found.items() if not path.startswith(markers.FOLDER)}


async def all_markers(target: AsyncClient) -> list[tuple[int, Marker]]:
    versions = (await target.history(markers.PATH)).versions[::-1]
    return [
        (one.revision, msgspec.json.decode(await target.read(markers.PATH, revision=one.revision), type=Marker))
        for one in versions
    ]


async def check(sites, tops=("/",)) -> None:
    source, target = sites
    whole = [(version, marker) for version, marker in await all_markers(target) if marker.is_whole]
    assert whole
    for version, marker in whole:
        assert await tree(target, tops, version) == await tree(source, tops, marker.revision), marker


async def changes(client: AsyncClient, since: int) -> list[tuple[str, str]]:
    found = []
    async for event in client.watch(since=since):
        found += [(change.change, change.path) for change in event.changes if change.path != markers.PATH]
        if found and found[-1][1] == "/last":
            break
    return found[:-1]


def add_any(asked: Transaction, draw: random.Random) -> None:
    path, other = ("/" + "/".join(draw.choices("ab", k=draw.randint(1, 3))) for _ in range(2))
    metadata = {draw.choice("xy"): str(draw.randrange(9))}
    data = draw.randbytes(draw.choice([0, 9, 9, 40_000]))
    draw.choice([
        *[lambda: asked.write(path, data, metadata=metadata, parents=True)] * 3,
        lambda: asked.append(path, b"more", parents=True),
        lambda: asked.mkdir(path, parents=True),
        lambda: asked.set_metadata(path, {draw.choice("xy"): draw.choice([None, "set"])}),
        lambda: asked.remove(path, recursive=True),
        *[lambda: asked.rename(path, other, replace=True, parents=True)] * 2,
        lambda: asked.copy(path, other, replace=True, parents=True),
    ])()  # fmt: skip


@pytest.mark.parametrize("tops", [("/",), ("/a/a", "/b")])
@pytest.mark.parametrize("seed", range(4))
async def test_random_changes(sites, tops, seed, caplog):
    source, draw = sites[0], random.Random(seed)

    async def change(times: int, pause_s: float) -> None:
        for _ in range(times):
            asked = Transaction()
            for _ in range(draw.choice([1, 1, 1, 2, 4])):
                add_any(asked, draw)
            with suppress(*REFUSALS):
                await (source.commit(asked) if draw.random() < 0.93 else source.undelete(draw.choice(["/a", "/b/a"])))
            await asyncio.sleep(pause_s * draw.random())

    for pause_s in (0.02, 0.0):
        await change(60, 0)  # while no replicator runs
        async with following(sites, tops):
            await change(50, pause_s)
            for top in ("/a", "/a/a"):  # ``following`` needs directories there
                with suppress(errors.NotFound, errors.IsADirectory, errors.NotADirectory):
                    await source.remove(top)
    await check(sites, tops)
    assert "comparing the trees" not in caplog.text, "which would hide a change that was made wrongly"


async def test_renames_and_copies_stay_what_they_are_and_removals_can_be_undone(sites):
    source, target = sites
    async with following(sites):
        await source.write("/d/f", b"text", parents=True)
    since = (await target.list_page("/")).revision
    await source.rename("/d", "/e")
    await source.copy("/e", "/f")
    await source.remove("/e", recursive=True)
    await source.write("/brief", b"came and went")
    await source.remove("/brief")
    async with following(sites):
        pass
    assert (await changes(target, since))[:3] == [("renamed", "/e"), ("copied", "/f"), ("removed", "/e")]
    for path in ("/e", "/brief"):
        await target.undelete(path)
    assert [await target.read(path) for path in ("/e/f", "/brief")] == [b"text", b"came and went"]


async def test_only_missing_chunks_travel(sites):
    source, target = sites
    data = random.Random(1).randbytes(5 * CHUNK + 5)
    async with following(sites):
        await source.write("/big", data)
    await source.compose("/big", [Slice("/big", 0, CHUNK), b"new", Slice("/big", CHUNK + 3)])
    # One chunk goes at once, and a second one would have to wait for days.
    task = asyncio.create_task(follow(source, target, rates=[Rate(10)]))
    async with asyncio.timeout(120):
        while await target.read("/big", start=CHUNK, stop=CHUNK + 3) != b"new":
            assert not (await asyncio.wait([task], timeout=0.02))[0]
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    assert await target.read("/big") == data[:CHUNK] + b"new" + data[CHUNK + 3 :]


async def test_more_changes_than_one_transaction_holds_are_marked(sites):
    source, target = sites
    async with following(sites):
        pass
    async with following(sites), source.transaction() as asked:
        for number in range(limits.TRANSACTION_OPERATIONS_MAX):
            asked.write(f"/{number}", b"x")
    found = await all_markers(target)
    (between,) = (marker for _, marker in found if marker.revision is not None and not marker.is_whole)
    assert await tree(target, revision=between.whole_at) == await tree(source, revision=between.revision)
    await check(sites)


async def test_the_trees_are_compared_when_versions_are_gone_or_the_target_was_changed(sites, caplog):
    source, target = sites
    async with following(sites):
        await source.write("/d/f", b"text", parents=True)
    await target.rename("/d", "/wrong")
    async with following(sites):
        await source.rename("/d", "/e")
    assert await tree(target) == await tree(source)
    assert "another client has changed the target" in caplog.text
    gone = await source.write("/e/f", b"secret" * 10_000)
    await source.rename("/e", "/d")
    await source.write("/d/f", b"other")
    await source.forget("/d/f", gone.revision)
    async with following(sites):
        pass
    assert await tree(target) == await tree(source)


async def test_a_promoted_target_is_changed_no_more(sites):
    source, target = sites
    async with following(sites):
        await source.write("/f", b"before")
    running = asyncio.create_task(follow(source, target))
    while not await target.lease_list():
        assert not (await asyncio.wait([running], timeout=0.01))[0]
    promoted = await promote(target)
    await source.write("/f", b"after")
    assert await running == promoted == await read_marker(target)
    assert await tree(target) == await tree(source, revision=promoted.revision)


async def test_the_lag_counts_what_the_target_lacks_at_its_paths(sites):
    source, target = sites
    async with following(sites, ["/team"]):
        pass
    marker = await read_marker(target)
    assert await measure_lag(source, marker) == (0, 0, 0)
    await source.write("/other", b"not followed")
    assert await measure_lag(source, marker) == (0, 0, 0)
    await source.write("/team/a", b"12345")
    await source.rename("/team/a", "/team/b")
    await asyncio.sleep(0.1)
    seconds, *counts = await measure_lag(source, marker)
    assert (seconds >= 0.05, counts) == (True, [2, 5])
    with pytest.raises(errors.Conflict, match="follows the cluster a, not b"):
        await measure_lag(target, marker)
    with pytest.raises(errors.Conflict, match="must have lost changes"):
        await measure_lag(source, msgspec.structs.replace(marker, revision=10**6))


async def test_a_target_is_not_overwritten_by_mistake(sites):
    source, target = sites
    with pytest.raises(errors.NotFound, match="follows no other store"):
        await promote(target)
    with pytest.raises(errors.Conflict, match="two stores"):
        await follow(source, source)
    await target.write("/own", b"only copy")
    with pytest.raises(errors.Conflict, match="/own, which would be lost"):
        await follow(source, target)
    async with following(sites, ["/team"]):
        pass
    with pytest.raises(errors.Conflict, match="follows /team"):
        await follow(source, target)
    assert await target.read("/own") == b"only copy"


def test_a_rate_holds_at_its_times():
    day, night, always = (
        Rate(1, datetime.time(8), datetime.time(18)),
        Rate(1, datetime.time(22), datetime.time(6)),
        Rate(1),
    )
    hours = [[hour for hour in range(24) if rate.holds_at(datetime.time(hour))] for rate in (day, night, always)]
    assert hours == [[*range(8, 18)], [*range(6), 22, 23], [*range(24)]]
