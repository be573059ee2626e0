"""A simulated client that composes files from source files that change concurrently.

It records no history, because the result depends on timing. ``Oracle`` compares each result with its source.
"""

from __future__ import annotations

import asyncio

from raftfs.errors import RaftfsError
from raftfs.fault_injection.simulation.checks.guarantees import COMPOSED_KEY, Written
from raftfs.fault_injection.simulation.workloads.client import Client
from raftfs.server.service.files.compose import Part, Slice
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.service import Service
from raftfs.server.state import CommitFile, Result, Transaction

_TARGET = "/composed"


class ComposingClient(Client):
    async def run(self) -> None:
        while not self.stopped:
            await self.compose(self._rng.choice(self._paths))
            await self.peek(_TARGET)
            await asyncio.sleep(self._rng.random() * 0.02)

    async def compose(self, source: str) -> None:
        """Compose a file from the whole of ``source`` and a new value, either directly or in a transaction."""
        value = self._value()
        command = CommitFile(_TARGET, 0, metadata={COMPOSED_KEY: value})
        parts: list[Part] = [Slice(source), value.encode()]
        options = WriteOptions(key=value, timeout_s=self._time_limit_s())
        alone = self._rng.random() < 0.5

        async def work(service: Service) -> Result:
            if alone:
                return await service.composer.compose(command, parts, options)
            return await service.transactions.run(Transaction([], [command]), {}, options, {0: parts})

        call = f"compose {value} of {source}"
        try:
            result: Result = await self._call(work, mutation=True, timeout_s=None)
        except RaftfsError as error:
            self._trace("told", self.name, call, error.code, error.outcome)
            times = "never" if error.outcome == "not_applied" else "perhaps"
        else:
            self._trace("told", self.name, call, result.revision)
            self._loop.seen["composed"] += 1
            self.acknowledged += 1
            times = "once"
        self._judge.written.append(Written(value, times, f"{self.name}: {call}"))
