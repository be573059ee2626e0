"""Simulated clients that write versions of one file and delete some from history, usually the current version.

They record no history, because the result depends on the order of all changes. ``Oracle`` knows that order and checks
each read against it.
"""

import asyncio

from raftfs.errors import RaftfsError
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.service import Service
from raftfs.server.state.commands import CommitFile, Forget, Result
from tests.fault_injection.simulation.checks.guarantees import ObservedWrite
from tests.fault_injection.simulation.workloads.client import ServiceCall, SimClient

_PATH = "/forgotten"


class VersionDeletingClient(SimClient):
    async def run(self) -> None:
        revisions: list[int] = []
        while not self.stopped:
            if not revisions or self._rng.random() < 0.6:
                value = self._next_unique_value()
                result = await self._send_and_record_change(value, f"write {value}", self._build_write_call(value))
                revisions += [] if result is None else [result.revision]
            else:
                position = self._rng.choice((-1, -1, self._rng.randrange(len(revisions))))
                await self._delete_version_from_history(revisions.pop(position))
            await self.perform_stale_read(_PATH)
            await asyncio.sleep(self._rng.random() * 0.02)

    def _build_write_call(self, value: str) -> ServiceCall:
        data, options = value.encode(), WriteOptions(key=value, timeout_s=self._random_timeout_s())

        async def work(service: Service) -> Result:
            return await service.uploads.put(CommitFile(_PATH, 0), UploadBody(data, len(data)), options)

        return work

    async def _delete_version_from_history(self, revision: int) -> None:
        key = f"{self._next_unique_value()}.forget"
        options = WriteOptions(key=key, timeout_s=self._random_timeout_s())

        async def work(service: Service) -> Result:
            return await service.proposer.write(Forget(_PATH, [revision]), options)

        if await self._send_and_record_change(key, f"forget revision {revision}", work) is not None:
            self._loop.event_counts["forgotten"] += 1

    async def _send_and_record_change(self, key: str, call: str, work: ServiceCall) -> Result | None:
        """Send a change and record its outcome. Return None if it was rejected or its outcome is unknown."""
        result: Result | None = None
        try:
            result = await self._call_with_retry(work, mutation=True, timeout_s=None)
        except RaftfsError as error:
            self._trace("told", self.name, call, error.code, error.outcome)
            times = "never" if error.outcome == "not_applied" else "perhaps"
        else:
            self._trace("told", self.name, call, result.revision)
            self.acknowledged_writes += 1
            times = "once"
        self._oracle.writes.append(ObservedWrite(key, times, f"{self.name}: {call}"))
        return result
