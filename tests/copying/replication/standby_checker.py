"""Generates random changes on a source, and checks that the standby matches it at every marker."""

import asyncio
import random
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from raftfs import errors
from raftfs.client import AsyncClient, Transaction
from raftfs.copying.replication import follow, list_left_out, read_status
from raftfs.copying.replication.files.etags import without_copied_etag

EXPECTED_ERRORS = (
    *(errors.NotFound, errors.Conflict, errors.InvalidRequest, errors.AlreadyExists),
    *(errors.NotADirectory, errors.IsADirectory, errors.DirectoryNotEmpty),
)


def add_random_operation(txn: Transaction, rng: random.Random) -> None:
    path, other = ("/" + "/".join(rng.choices("ab", k=rng.randint(1, 3))) for _ in range(2))
    metadata = {rng.choice("xy"): str(rng.randrange(9))}
    data = rng.randbytes(rng.choice([0, 9, 9, 70_000]))
    rng.choice(
        [
            *[lambda: txn.write(path, data, metadata=metadata, parents=True)] * 3,
            lambda: txn.append(path, b"more", parents=True),
            lambda: txn.mkdir(path, parents=True),
            lambda: txn.set_metadata(path, {rng.choice("xy"): rng.choice([None, "set"])}),
            lambda: txn.remove(path, recursive=True),
            *[lambda: txn.rename(path, other, replace=True, parents=True)] * 2,
            lambda: txn.copy(path, other, replace=True, parents=True),
        ]
    )()


async def read_tree(client: AsyncClient, roots=("/",), revision=None, known=None) -> dict:
    """Return path → (type, content type, metadata, bytes). ``known`` caches file contents by their chunk lists."""
    found, known = {}, {} if known is None else known
    for root in roots:
        with suppress(errors.NotFound):
            async for page in client._export_pages(root, revision=revision, data_since=0):
                for entry in page.entries:
                    data, chunks = entry.data, tuple(entry.chunks)
                    if data is None and entry.size:
                        data = known.get(chunks) or await client.read(entry.path, at=page.revision)
                        known[chunks] = data
                    found[entry.path] = (
                        entry.type,
                        entry.content_type,
                        without_copied_etag(entry.metadata),
                        data or b"",
                    )
    return found


class StandbyChecker:
    """Samples the standby's markers, each with the revision that was visible to readers at the time."""

    def __init__(self, source: AsyncClient, target: AsyncClient, roots=("/",)) -> None:
        self._source, self._target, self._roots = source, target, roots
        self.seen: set[tuple[int, int]] = set()  # (source revision, standby revision)
        self.times_hidden = 0

    async def sample(self) -> None:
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
            expected = await read_tree(self._source, self._roots, theirs, there)
            found = await read_tree(self._target, self._roots, own, here)
            wrong = sorted(path for path in expected.keys() | found.keys() if expected.get(path) != found.get(path))
            assert not wrong, f"the target differs from revision {theirs} of the source at {wrong[:5]}"


@asynccontextmanager
async def replicating(sites, roots=("/",), **options) -> AsyncIterator[StandbyChecker]:
    """Run a replicator and a checker. On exit, the standby has every change made inside the block."""
    checker = StandbyChecker(*sites, roots)

    async def sample_forever() -> None:
        while True:
            await checker.sample()

    async with asyncio.timeout(120), asyncio.TaskGroup() as tasks:
        running = [tasks.create_task(follow(*sites, roots, **options)), tasks.create_task(sample_forever())]
        yield checker
        last = (await sites[0].write(f"{roots[0].rstrip('/')}/last", b"", parents=True)).revision
        await wait_for_status(sites[1], lambda _: any(theirs >= last for theirs, _ in checker.seen))
        for task in running:
            task.cancel()
    for lease in await sites[1].leases.list():  # cancellation may have cut off the response that granted it
        await sites[1].leases.release(lease.name)
    await checker.check()


async def wait_for_status(site: AsyncClient, predicate) -> None:
    async with asyncio.timeout(120):
        while True:
            if predicate(await read_status(site)):
                return
            await asyncio.sleep(0.01)


async def catch_up(sites, roots=("/",), **options) -> None:
    async with asyncio.timeout(120):
        await follow(*sites, roots, once=True, **options)


async def left_out(site: AsyncClient) -> dict[str, int]:
    """Return the number of things of each kind that a standby reports as not replicated."""
    counts = Counter[str]()
    for omission in list_left_out(await read_status(site)):
        counts[omission.what] += omission.count
    return dict(counts)


async def changes_since(client: AsyncClient, since: int) -> list[tuple[str, str]]:
    found, newest = [], await client.revision()
    async for event in client.watch(since=since):
        found += [(change.change, change.path) for change in event.changes]
        if event.revision >= newest:
            return found
    raise AssertionError("a watch has no end")
