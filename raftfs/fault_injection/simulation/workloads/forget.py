"""Simulated clients that write versions of one file and delete some from history, usually the current version.

They record no history, because the result depends on the order of all changes. ``Oracle`` knows that order and checks
each read against it.
"""

from __future__ import annotations

import asyncio

from raftfs.errors import RaftfsError
from raftfs.fault_injection.simulation.checks.guarantees import Written
from raftfs.fault_injection.simulation.workloads.client import Client, Work
from raftfs.server.service.files.body import Body
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.service import Service
from raftfs.server.state import CommitFile, Forget, Result

_PATH = "/forgotten"


class ForgettingClient(Client):
    async def run(self) -> None:
        revisions: list[int] = []
        while not self.stopped:
            if not revisions or self._rng.random() < 0.6:
                value = self._value()
                made = await self._do(value, f"write {value}", self._writing(value))
                revisions += [] if made is None else [made.revision]
            else:
                place = self._rng.choice((-1, -1, self._rng.randrange(len(revisions))))
                await self._forget(revisions.pop(place))
            await self.peek(_PATH)
            await asyncio.sleep(self._rng.random() * 0.02)

    def _writing(self, value: str) -> Work:
        data, options = value.encode(), WriteOptions(key=value, timeout_s=self._time_limit_s())

        async def work(service: Service) -> Result:
            return await service.uploads.put(CommitFile(_PATH, 0), Body(data, len(data)), options)

        return work

    async def _forget(self, revision: int) -> None:
        key = f"{self._value()}.forget"
        options = WriteOptions(key=key, timeout_s=self._time_limit_s())

        async def work(service: Service) -> Result:
            return await service.proposer.write(Forget(_PATH, [revision]), options)

        if await self._do(key, f"forget revision {revision}", work) is not None:
            self._loop.seen["forgotten"] += 1

    async def _do(self, key: str, call: str, work: Work) -> Result | None:
        """Send a change and record its outcome. Return None if it was rejected or its outcome is unknown."""
        result: Result | None = None
        try:
            result = await self._call(work, mutation=True, timeout_s=None)
        except RaftfsError as error:
            self._trace("told", self.name, call, error.code, error.outcome)
            times = "never" if error.outcome == "not_applied" else "perhaps"
        else:
            self._trace("told", self.name, call, result.revision)
            self.acknowledged += 1
            times = "once"
        self._judge.written.append(Written(key, times, f"{self.name}: {call}"))
        return result
