"""A simulated client that writes and deletes many files with one command, so that prefetching and admission act."""

import asyncio
from collections.abc import Sequence

from raftfs import limits
from raftfs.errors import RaftfsError
from raftfs.server.service.command_weights import PREFETCH_ITEMS_MIN
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.service import Service
from raftfs.server.state.commands import Command, CommitFile, DeleteKeys, KeyDeletion, Result, Transaction
from tests.fault_injection.simulation.checks.guarantees import ObservedWrite
from tests.fault_injection.simulation.workloads.client import SimClient


class BulkClient(SimClient):
    async def run(self) -> None:
        while not self.stopped:
            await self.send_random_command()
            await asyncio.sleep(self._rng.random() * 0.3)

    async def send_random_command(self) -> None:
        if self._rng.random() < 0.6:
            command, keys = self.build_transaction(self._rng.randint(PREFETCH_ITEMS_MIN, 12))
        else:
            command, keys = self.build_deletion(self._rng.choice((PREFETCH_ITEMS_MIN, limits.DELETED_COLD_KEYS_MAX)))

        async def work(service: Service) -> Result:
            return await service.proposer.write(command, WriteOptions(key=keys[0], timeout_s=self._random_timeout_s()))

        try:
            await self._call_with_retry(work, mutation=True, timeout_s=None)
        except RaftfsError as error:
            self._record_outcome(keys, "never" if error.outcome == "not_applied" else "perhaps")
        else:
            self._record_outcome(keys, "once")
            self.acknowledged_writes += 1

    def build_transaction(self, items: int) -> tuple[Command, list[str]]:
        """Return the command and the keys of its ``ObservedWrite``. The first is also its idempotency key."""
        values = [self._next_unique_value() for _ in range(items)]
        writes = [
            CommitFile(f"/{self.name}/{number}", len(value), value.encode(), parents=True)
            for number, value in enumerate(values)
        ]
        return Transaction([], [*writes]), values

    def build_deletion(self, items: int) -> tuple[Command, list[str]]:
        """Like ``build_transaction``. One of the paths is new, so that no two deletions share a rehearsal."""
        key = self._next_unique_value()
        names = [key, *range(items - 1)]
        return DeleteKeys([KeyDeletion(f"/{self.name}/{name}") for name in names]), [key]

    def _record_outcome(self, keys: Sequence[str], times: str) -> None:
        self._trace("told", self.name, keys[0], times)
        self._oracle.writes += [ObservedWrite(key, times, f"{self.name}: bulk command {keys[0]}") for key in keys]
