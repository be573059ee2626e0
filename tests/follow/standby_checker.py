"""Generates random changes on a source, and checks that the standby matches it at every marker."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from raftfs import errors
from raftfs.client import AsyncClient, Transaction
from raftfs.follow import follow, read_status

REFUSALS = (
    *(errors.NotFound, errors.Conflict, errors.InvalidRequest, errors.AlreadyExists),
    *(errors.NotADirectory, errors.IsADirectory, errors.DirectoryNotEmpty),
)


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


async def tree(client: AsyncClient, tops=("/",), revision=None, known=None) -> dict:
    """Return path → (type, content type, metadata, bytes). ``known`` caches file contents by their chunk lists."""
    found, known = {}, {} if known is None else known
    for top in tops:
        with suppress(errors.NotFound):
            async for page in client.export_pages(top, revision=revision, data_since=0):
                for entry in page.entries:
                    data, chunks = entry.data, tuple(entry.chunks)
                    if data is None and entry.size:
                        data = known.get(chunks) or await client.read(entry.path, revision=page.revision)
                        known[chunks] = data
                    found[entry.path] = (entry.type, entry.content_type, entry.metadata, data or b"")
    return found


class Witness:
    """Samples the standby's markers, each with the revision that was visible to readers at the time."""

    def __init__(self, source: AsyncClient, target: AsyncClient, tops=("/",)) -> None:
        self._source, self._target, self._tops = source, target, tops
        self.seen: set[tuple[int, int]] = set()  # (source revision, standby revision)
        self.times_hidden = 0

    async def look(self) -> None:
        before = await read_status(self._target)
        shown = await self._target.revision()
        after = await read_status(self._target)
        if before.marker is None or before.marker.revision is None or not after.is_read_only:
            return
        assert before.shown <= shown <= after.shown, "a reader has seen a revision that no marker names"
        self.seen.add((before.marker.revision, before.shown))
        self.times_hidden += before.is_hidden

    async def check(self) -> None:
        """Assert that the standby matched the source at every sampled marker."""
        assert self.seen
        there, here = {}, {}
        for theirs, own in sorted(self.seen):
            wanted = await tree(self._source, self._tops, theirs, there)
            found = await tree(self._target, self._tops, own, here)
            wrong = sorted(path for path in wanted.keys() | found.keys() if wanted.get(path) != found.get(path))
            assert not wrong, f"the target differs from revision {theirs} of the source at {wrong[:5]}"


@asynccontextmanager
async def following(sites, tops=("/",), **options) -> AsyncIterator[Witness]:
    """Run a replicator and a checker. On exit, the standby has every change made inside the block."""
    witness = Witness(*sites, tops)

    async def look() -> None:
        while True:
            await witness.look()

    async with asyncio.timeout(120), asyncio.TaskGroup() as tasks:
        running = [tasks.create_task(follow(*sites, tops, **options)), tasks.create_task(look())]
        yield witness
        last = (await sites[0].write(f"{tops[0].rstrip('/')}/last", b"", parents=True)).revision
        await wait_for_status(sites[1], lambda _: any(theirs >= last for theirs, _ in witness.seen))
        for task in running:
            task.cancel()
    for lease in await sites[1].lease_list():  # cancellation may have cut off the response that granted it
        await sites[1].lease_release(lease.name)
    await witness.check()


async def wait_for_status(site: AsyncClient, holds) -> None:
    async with asyncio.timeout(120):
        while True:
            if holds(await read_status(site)):
                return
            await asyncio.sleep(0.01)


async def catch_up(sites, tops=("/",), **options) -> None:
    async with asyncio.timeout(120):
        await follow(*sites, tops, once=True, **options)


async def changes(client: AsyncClient, since: int) -> list[tuple[str, str]]:
    found, newest = [], await client.revision()
    async for event in client.watch(since=since):
        found += [(change.change, change.path) for change in event.changes]
        if event.revision >= newest:
            return found
    raise AssertionError("a watch has no end")
