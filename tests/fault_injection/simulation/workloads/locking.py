"""Simulated mounts that compete for a lock on one file, using the mount's real delegation code.

Each locks, reads, writes and unlocks the file. No other client changes it, so the write must find the file as it was
read, unless the lease has ended, in which case the write must be rejected.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final

from raftfs.client.api.leases import HeldLease
from raftfs.common.revisions import StoreRevision
from raftfs.errors import LeaseHeld, LeaseLost, PreconditionFailed, RaftfsError
from raftfs.interfaces.mount.lock_table import FileLockTarget, RangeLock
from raftfs.interfaces.mount.locking.delegations import Delegations
from raftfs.models import DelegationEntry
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import under_lease
from raftfs.server.service.service import Service
from raftfs.server.state import Claim
from raftfs.server.state.commands import (
    Command,
    CommitFile,
    Delegate,
    DelegatedLock,
    LeaseAcquire,
    LeaseRelease,
    Result,
    ReturnDelegation,
    SetFileLock,
)
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.simulation.checks.guarantees import ObservedWrite
from tests.fault_injection.simulation.workloads.client import SimClient

_PATH: Final = "/locked"
_TARGET: Final = FileLockTarget(_PATH)
_LEASE_MS: Final = 2000
_LEASE_LOSS_PROBABILITY: Final = 0.1  # faults alone rarely delay a write beyond its lease and another mount's write


class _NonExpiringLease(HeldLease):
    """A lease whose holder never notices the expiry on its own clock, as on a machine that was suspended."""

    def __init__(self, name: str, token: int) -> None:
        super().__init__(name)
        self.token, self._expires_s = token, math.inf


class LockingClient(SimClient):
    async def run(self) -> None:
        while not self.stopped:
            with suppress(RaftfsError):
                name = f"/lease-{self._next_unique_value()}"
                granted = (await self._propose(LeaseAcquire(name, self.name, _LEASE_MS))).lease
                assert granted is not None
                await self._lock_and_write_repeatedly(_NonExpiringLease(name, granted.token))
            await asyncio.sleep(self._rng.random() * 0.1)

    async def _lock_and_write_repeatedly(self, lease: HeldLease) -> None:
        """Lock, write and unlock until an error occurs. An error may leave the lock held until the lease expires."""
        delegations = Delegations(self, lease, idle_s=self._rng.choice((0.05, 1.0)), shared_s=self._rng.random() * 0.3)
        try:
            while not self.stopped:
                with suppress(LeaseHeld):
                    await delegations.lock(_TARGET, RangeLock(1, "write", 0, 10))
                    self._loop.event_counts["lock: under a delegation"] += (
                        delegations.delegated_locks(_TARGET) is not None
                    )
                    await self._write_under_lock(lease)
                    await delegations.lock(_TARGET, RangeLock(1, "none", 0, 10))
                await asyncio.sleep(self._rng.random() * self._rng.choice((0.01, 0.3)))
        finally:
            delegations.close()

    async def _write_under_lock(self, lease: HeldLease) -> None:
        read = self._build_read_call(_PATH, "linearizable")
        _, _, stat = await self._call_with_retry(read, mutation=False, timeout_s=None)
        await asyncio.sleep(self._rng.random() * 0.15)
        if self._rng.random() < _LEASE_LOSS_PROBABILITY:
            await self._propose(LeaseRelease(lease.name, lease.token))  # as an operator may, without telling the mount
            await asyncio.sleep(0.5)
        value, times = self._next_unique_value(), "perhaps"
        known = None if stat is None else stat.revision
        command = CommitFile(_PATH, len(value), value.encode(), if_match=known, if_absent=stat is None)
        try:
            await self._propose(command, _lease_claim(lease), key=value)
            times = "once"
            self.acknowledged_writes += 1
        except LeaseLost:
            raise
        except PreconditionFailed as error:
            self._oracle.fail(Violation("a lock has one holder", f"{self.name} had locked {_PATH}, but {error.detail}"))
        finally:
            self._oracle.writes.append(ObservedWrite(value, times, f"{self.name}: write {value} under a lock"))

    async def lock(self, target: FileLockTarget, lease: HeldLease, requested: RangeLock) -> StoreRevision:
        command = SetFileLock(
            target.path, _lease_claim(lease), requested.owner, requested.kind, requested.start, requested.stop
        )
        result = await self._send_change(lambda service, write: service.locking.set_lock(command, write))
        return StoreRevision(result.revision)

    async def delegate(self, target: FileLockTarget, lease: HeldLease, number: int) -> StoreRevision:
        return StoreRevision((await self._propose(Delegate(target.path, _lease_claim(lease), number))).revision)

    async def return_delegation(
        self, target: FileLockTarget, lease: HeldLease, number: int, locks: list[RangeLock] | None
    ) -> None:
        own = [DelegatedLock(lock.owner, lock.kind == "write", lock.start, lock.stop) for lock in locks or ()]
        await self._propose(ReturnDelegation(target.path, _lease_claim(lease), number, None if locks is None else own))
        self._loop.event_counts["lock: given back with its delegation"] += bool(locks)

    async def delegations(self, lease: HeldLease) -> list[DelegationEntry]:
        async def work(service: Service) -> Any:
            return await service.locking.list_delegations(_lease_claim(lease), self._random_timeout_s())

        found = await self._call_with_retry(work, mutation=False, timeout_s=None)
        return [DelegationEntry(path=one.path, number=one.number, recalled=recalled) for one, recalled in found]

    async def _propose(self, command: Command, lease: Claim | None = None, key: str | None = None) -> Result:
        async def propose(service: Service, write: WriteOptions) -> Result:
            with under_lease(lease):  # only while creating the task: a simulated node's tasks share one context
                writing = asyncio.create_task(service.proposer.write(command, write))
            return await writing

        return await self._send_change(propose, key)

    async def _send_change(
        self, change: Callable[[Service, WriteOptions], Awaitable[Result]], key: str | None = None
    ) -> Result:
        write = WriteOptions(key=key or f"{self._next_unique_value()}.lock", timeout_s=self._random_timeout_s())

        async def work(service: Service) -> Result:
            return await change(service, write)

        result: Result = await self._call_with_retry(work, mutation=True, timeout_s=None)
        return result


def _lease_claim(lease: HeldLease) -> Claim:
    return Claim(lease.name, lease.token)
