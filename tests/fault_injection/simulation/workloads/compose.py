"""A simulated client that composes files from source files that change concurrently.

It records no history, because the result depends on timing. ``Oracle`` compares each result with its source.
"""

import asyncio

from raftfs.errors import RaftfsError
from raftfs.server.service.files.compose import ComposePart
from raftfs.server.service.files.slices import Slice
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.service import Service
from raftfs.server.state.commands import CommitFile, Result, Transaction
from tests.fault_injection.simulation.checks.guarantees import COMPOSED_METADATA_KEY, ObservedWrite
from tests.fault_injection.simulation.workloads.client import SimClient

_TARGET_PATH = "/composed"


class ComposingClient(SimClient):
    async def run(self) -> None:
        while not self.stopped:
            await self.compose(self._rng.choice(self._paths))
            await self.perform_stale_read(_TARGET_PATH)
            await asyncio.sleep(self._rng.random() * 0.02)

    async def compose(self, source: str) -> None:
        """Compose a file from the whole of ``source`` and a new value, either directly or in a transaction."""
        value = self._next_unique_value()
        command = CommitFile(_TARGET_PATH, 0, metadata={COMPOSED_METADATA_KEY: value})
        parts: list[ComposePart] = [Slice(source), value.encode()]
        options = WriteOptions(key=value, timeout_s=self._random_timeout_s())
        alone = self._rng.random() < 0.5

        async def work(service: Service) -> Result:
            if alone:
                return await service.composer.compose(command, parts, options)
            return await service.transactions.run(Transaction([], [command]), {}, options, {0: parts})

        call = f"compose {value} of {source}"
        try:
            result: Result = await self._call_with_retry(work, mutation=True, timeout_s=None)
        except RaftfsError as error:
            self._trace("told", self.name, call, error.code, error.outcome)
            times = "never" if error.outcome == "not_applied" else "perhaps"
        else:
            self._trace("told", self.name, call, result.revision)
            self._loop.event_counts["composed"] += 1
            self.acknowledged_writes += 1
            times = "once"
        self._oracle.writes.append(ObservedWrite(value, times, f"{self.name}: {call}"))
