"""The request workloads. Consecutive requests name different objects, and every response is verified."""

import argparse
import itertools
import math
import os
import random
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from typing import Final, NamedTuple

import msgspec

from bench import load
from bench.objects import ObjectFactory, Payload, StoredObject
from bench.results import Sample
from bench.run import Run, verify
from bench.stores import PAGE_KEYS, Store

KIB, MIB = 1024, 1024 * 1024
SMALL_BYTES, _MEDIUM_BYTES, _RANGE_BYTES = 4 * KIB, 256 * KIB, 64 * KIB
LARGE_PUTS: Final = 2  # per round
_LIST_CLIENTS: Final = 4
_SPOT_CHECKS: Final = 10  # objects that are read back after a write workload


class Session:
    """Runs workloads against one store, and remembers the objects that it holds. A round of ``put_medium`` ends
    early after ``medium_puts_max`` objects."""

    def __init__(self, store: Store, options: argparse.Namespace, medium_puts_max: int | None = None) -> None:
        self._store, self._options = store, options
        self._medium_puts_max = medium_puts_max
        self._factory = ObjectFactory(options.large_mib * MIB)
        self._small: list[StoredObject] = []
        self._medium: list[StoredObject] = []
        self._large: list[StoredObject] = []
        self._deletable: list[StoredObject] = []
        self._small_reads: Iterator[StoredObject] = iter(())

    async def prepare(self) -> None:
        """Write the small objects that the read workloads use, and warm up the servers and connections."""
        for directory in ("small", "new", "medium", "large"):
            await self._store.create_directory(directory)
        self._small = [self._factory.new("small", SMALL_BYTES) for _ in range(self._options.objects)]
        await self._measure(self._put, self._small, seconds=math.inf)
        self._small_reads = _shuffled_cycle(self._small)
        await self.get_small()

    async def put_small(self) -> Sample:
        return await self._put_new("new", SMALL_BYTES, self._deletable)

    async def put_small_sequentially(self) -> Sample:
        return await self._put_new("new", SMALL_BYTES, self._deletable, clients=1)

    async def get_small(self) -> Sample:
        return await self._measure(self._get, self._small_reads)

    async def get_small_once(self, count: int) -> Sample:
        return await self._measure(self._get, random.sample(self._small, count), seconds=math.inf)

    async def head(self) -> Sample:
        async def head(stored: StoredObject) -> None:
            verify(await self._store.size(stored.key) == stored.size, f"wrong size for {stored.key}")

        return await self._measure(head, self._small_reads)

    async def list_page(self) -> Sample:
        expected = [stored.key for stored in self._small[:PAGE_KEYS]]

        async def list_page(directory: str) -> None:
            verify(await self._store.list(directory) == expected, "wrong listing")

        return await self._measure(list_page, itertools.repeat("small"), clients=_LIST_CLIENTS)

    async def delete(self) -> Sample:
        deleted = []

        async def delete(stored: StoredObject) -> None:
            await self._store.delete(stored.key)
            deleted.append(stored)

        sample = await self._measure(delete, (self._deletable.pop() for _ in range(len(self._deletable))))
        for stored in deleted[-_SPOT_CHECKS:]:
            verify(await self._store.size(stored.key) is None, f"{stored.key} was not deleted")
        return sample

    async def put_medium(self) -> Sample:
        return await self._put_new("medium", _MEDIUM_BYTES, self._medium, count_max=self._medium_puts_max)

    async def get_medium(self) -> Sample:
        return await self._measure(self._get, _shuffled_cycle(self._medium))

    async def put_large(self) -> Sample:
        new = [self._factory.new("large", self._options.large_mib * MIB) for _ in range(LARGE_PUTS)]
        uploads = [(stored.key, self._factory.payload(stored)) for stored in new]
        for _, payload in uploads:
            _ = payload.sha256  # computed before the clock starts
        self._large += new

        async def put(upload: tuple[str, Payload]) -> None:
            await self._store.put(*upload)

        return self._in_mb_per_s(await self._measure(put, uploads, clients=1, seconds=math.inf))

    async def get_large(self) -> Sample:
        return self._in_mb_per_s(await self._measure(self._get, itertools.cycle(reversed(self._large)), clients=1))

    async def get_large_once(self) -> Sample:
        """Read the objects of the last ``put_large``."""
        return self._in_mb_per_s(await self._measure(self._get, self._large[-LARGE_PUTS:], clients=1, seconds=math.inf))

    async def get_range(self) -> Sample:
        async def get_range(stored: StoredObject) -> None:
            start = random.randrange(stored.size - _RANGE_BYTES)
            span = range(start, start + _RANGE_BYTES)
            self._factory.verify(stored, await self._store.get(stored.key, span), span)

        return await self._measure(get_range, _shuffled_cycle(self._large))

    async def put_and_get(self, size: int) -> None:
        """Let all clients write an object at once, and then read it."""
        new = [self._factory.new("medium", size) for _ in range(self._options.clients)]
        for request in (self._put, self._get):
            await self._measure(request, new, seconds=math.inf)

    async def _put(self, stored: StoredObject) -> None:
        await self._store.put(stored.key, self._factory.payload(stored))

    async def _get(self, stored: StoredObject) -> None:
        self._factory.verify(stored, await self._store.get(stored.key))

    async def _put_new(
        self, directory: str, size: int, written: list[StoredObject], clients: int = 0, count_max: int | None = None
    ) -> Sample:
        async def put(size: int) -> None:
            stored = self._factory.new(directory, size)
            await self._put(stored)
            written.append(stored)

        sample = await self._measure(put, itertools.islice(itertools.repeat(size), count_max), clients=clients)
        for stored in written[-_SPOT_CHECKS:]:
            await self._get(stored)
        return sample

    async def _measure[T](
        self, request: Callable[[T], Awaitable[object]], items: Iterable[T], clients: int = 0, seconds: float = 0
    ) -> Sample:
        """``clients`` and ``seconds`` default to the command-line options."""
        clients, seconds = clients or self._options.clients, seconds or self._options.seconds
        self._store.disconnect()
        return await load.measure(request, items, self._store.pids, clients, seconds, self._store.node_pids)

    def _in_mb_per_s(self, sample: Sample) -> Sample:
        return msgspec.structs.replace(sample, value=sample.value * self._options.large_mib * MIB / 1e6)


def _shuffled_cycle(objects: list[StoredObject]) -> Iterator[StoredObject]:
    """Repeat the objects in random order, so that none is read twice before all were read."""
    return itertools.cycle(random.sample(objects, len(objects)))


class Workload(NamedTuple):
    name: str
    unit: str
    run: Callable[[Session], Awaitable[Sample]]


PUT_SMALL: Final = Workload("Put 4 KiB", "/s", Session.put_small)
GET_SMALL: Final = Workload("Get 4 KiB", "/s", Session.get_small)


def all_workloads(options: argparse.Namespace) -> list[Workload]:
    """Return the workloads in an order in which each finds the objects that it needs."""
    large = f"{options.large_mib} MiB"
    return [
        PUT_SMALL,
        Workload("Put 4 KiB, one client", "/s", Session.put_small_sequentially),
        GET_SMALL,
        Workload("Head", "/s", Session.head),
        Workload(f"List {min(PAGE_KEYS, options.objects):,} keys", "/s", Session.list_page),
        Workload("Delete", "/s", Session.delete),
        Workload("Put 256 KiB", "/s", Session.put_medium),
        Workload("Get 256 KiB", "/s", Session.get_medium),
        Workload(f"Put {large}", "MB/s", Session.put_large),
        Workload(f"Get {large}", "MB/s", Session.get_large),
        Workload(f"Get 64 KiB range of {large}", "/s", Session.get_range),
    ]


async def compare(run: Run, stores: Mapping[str, Store], workloads: list[Workload]) -> None:
    """Run each workload against one store after another, so that a slow phase of the machine affects them all."""
    sessions = {name: Session(store, run.options) for name, store in stores.items()}
    try:
        for session in sessions.values():
            await session.prepare()
        for store in stores.values():
            store.retries = 0  # SeaweedFS fails some of its first writes
        for _ in run.rounds():
            for workload, (name, session) in itertools.product(workloads, sessions.items()):
                os.sync()  # no system pays for writing back another one's data
                run.record(workload.name, workload.unit, name, await workload.run(session))
        run.result.retries = {name: store.retries for name, store in stores.items() if store.retries}
    finally:
        for store in stores.values():
            store.disconnect()
