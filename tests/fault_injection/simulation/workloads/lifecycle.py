"""A simulated client that rewrites files and changes their lifecycle rule, and proposes ``Expire`` with what it saw
earlier, as a slow leader would. ``ExpiryChecker`` judges the results, and those of the leader's own passes."""

import asyncio
from contextlib import suppress

from raftfs.errors import RaftfsError
from raftfs.server.service.service import Service
from raftfs.server.state.commands import Command, CommitFile, Expire, Result, SetLifecycle, SourceFile
from raftfs.server.state.lifecycle.table import lifecycle_version
from raftfs.server.state.lifecycle_records import LifecycleRule
from tests.fault_injection.simulation.workloads.client import SimClient

_DIRECTORY = "/expiring"


class ExpiringClient(SimClient):
    _rules_version = 0

    async def run(self) -> None:
        seen: list[SourceFile] = []
        while not self.stopped:
            roll, value = self._rng.random(), self._next_unique_value()
            with suppress(RaftfsError):
                if roll < 0.4 or not seen:
                    path = f"{_DIRECTORY}/{self._rng.choice('ab')}{self._rng.randrange(3)}"
                    done = await self._propose(CommitFile(path, len(value), data=value.encode(), parents=True))
                    seen.append(SourceFile(path, done.revision))
                elif roll < 0.6:
                    age_s, date_ms = self._rng.choice(((1, None), (None, 0), (None, 0)))  # a run lasts only seconds
                    rule = LifecycleRule(value, prefix=self._rng.choice("ab"), expire_s=age_s, expire_at_ms=date_ms)
                    await self._propose(SetLifecycle(_DIRECTORY, [rule]))
                else:
                    version = self._rules_version - (self._rng.random() < 0.4)
                    files = self._rng.sample(seen, min(4, len(seen)))
                    done = await self._propose(Expire(_DIRECTORY, version, files))
                    self._loop.event_counts["expired"] += len(done.operations)
            await asyncio.sleep(self._rng.random() * 0.04)

    async def _propose(self, command: Command) -> Result:
        async def work(service: Service) -> Result:
            result = await service.proposer.propose(command, timeout_s=self._random_timeout_s())
            self._rules_version = service.reader.run_query(lifecycle_version, _DIRECTORY)
            return result

        result: Result = await self._call_with_retry(work, mutation=True, timeout_s=None)
        return result
