"""One side's load generator. It is a process of its own, so that it can import that side's client library.

It reads calls of the methods of ``Driver`` from its input, and writes their results, as one line of JSON each. Wrong
data ends it with a traceback.
"""

import asyncio
import itertools
import json
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import AsyncExitStack
from http.client import HTTPException
from typing import Any, Final

import uvloop

from bench.releases import workloads
from bench.releases.workloads import Addresses, RequestFailed, Session, Workload
from raftfs.errors import RaftfsError

_REQUEST_S_MAX: Final = 60.0
_HEAD_START_S: Final = 0.5


class Load:
    """Clients that each send their next request when the previous one has ended. Each sends at least one."""

    def __init__(self, workload: Workload) -> None:
        self._workload = workload
        self._is_stopping = False
        self._completed = 0
        self._slowest_s = 0.0
        self._errors = Counter[str]()
        self._started_s = time.perf_counter()
        self._ended_s = self._started_s
        numbers = itertools.islice(itertools.count(), workload.requests_max)
        self.clients = asyncio.gather(*(self._send(numbers) for _ in range(workload.clients)))

    async def finish(self) -> dict[str, Any]:
        """Wait for the requests in flight, and return the fields of a ``Turn``."""
        self._is_stopping = True
        await self.clients
        return {
            "completed": self._completed,
            "elapsed_s": self._ended_s - self._started_s,
            "slowest_s": self._slowest_s,
            "errors": self._errors,
        }

    async def _send(self, numbers: Iterator[int]) -> None:
        for number in numbers:
            sent_s = time.perf_counter()
            try:
                async with asyncio.timeout(_REQUEST_S_MAX):
                    await self._workload.request(number)
                self._completed += 1
            except RequestFailed as error:
                self._errors[error.kind] += 1
            except (RaftfsError, OSError, HTTPException) as error:
                self._errors[type(error).__name__] += 1
            self._ended_s = time.perf_counter()
            self._slowest_s = max(self._slowest_s, self._ended_s - sent_s)
            if self._is_stopping:
                return


class Driver:
    """A turn calls ``prepare``, ``warm_up``, ``start_background``, ``start``, ``finish``, ``stop_background`` and
    ``check``."""

    _session: Session
    _workload: Workload
    _load: Load

    def __init__(self, addresses: Addresses, stack: AsyncExitStack) -> None:
        self._addresses = addresses
        self._stack = stack
        self._background: list[Workload] = []
        self._background_loads: list[Load] = []

    async def connect(self) -> None:
        self._session = await Session.open(self._addresses, self._stack)

    async def fill(self) -> None:
        await self._session.fill_stock()

    async def prepare(self, workload: str, background: list[str]) -> None:
        self._session.disconnect()
        self._workload = workloads.BY_NAME[workload](self._session)
        self._background = [workloads.BY_NAME[name](self._session) for name in background]
        for one in (self._workload, *self._background):
            await one.prepare()

    async def warm_up(self) -> None:
        await self._session.warm_up()

    async def start_background(self) -> None:
        self._background_loads = [Load(workload) for workload in self._background]
        if self._background:
            await asyncio.sleep(_HEAD_START_S)

    async def start(self) -> None:
        self._load = Load(self._workload)

    async def finish(self, seconds: float) -> dict[str, Any]:
        """Let the load continue for this long, or until it has sent all its requests."""
        await asyncio.wait([self._load.clients], timeout=seconds)
        return await self._load.finish()

    async def stop_background(self) -> dict[str, int]:
        """Return the errors of the background load."""
        errors = Counter[str]()
        for outcome in await asyncio.gather(*(load.finish() for load in self._background_loads)):
            errors.update(outcome["errors"])
        return {f"in the background: {kind}": count for kind, count in errors.items()}

    async def check(self) -> None:
        self._session.disconnect()
        for workload in (self._workload, *self._background):
            await workload.check()


async def _serve(addresses: Addresses) -> None:
    async with AsyncExitStack() as stack:
        driver = Driver(addresses, stack)
        while line := await asyncio.to_thread(sys.stdin.readline):
            method, arguments = json.loads(line)
            print(json.dumps(await getattr(driver, method)(**arguments)), flush=True)


if __name__ == "__main__":
    uvloop.run(_serve(Addresses(**json.loads(sys.argv[1]))))
