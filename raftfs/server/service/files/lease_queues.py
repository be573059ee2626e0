"""The queues in which clients wait for leases, in the leader's memory.

A queue only tells a client when to send its acquisition. The state machine alone grants a lease, so a queue that is
lost or wrong cannot cause two holders, and a waiter that dies acquires nothing. Each waiter gets a *ticket*, the
cluster time of its arrival, and presents it in every request, so a new leader restores the order.
"""

import asyncio
import bisect
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from cachetools import FIFOCache

from raftfs import limits
from raftfs.common.disk.cached_reads import when_cached
from raftfs.errors import LeaseHeld
from raftfs.server.service.authorization import require_role
from raftfs.server.service.caller import current_caller
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import Proposer, request_fingerprint
from raftfs.server.state.commands import LeaseAcquire
from raftfs.server.state.locking.leases import describe_held_lease, find_lease

LEASE_HELD_WAITERS_MAX: Final = 100  # only this many waiters of one lease have their requests held

_LEASE_PAUSE_S_MAX: Final = 10.0  # how often a waiter at the end of a long queue polls
_ADMITTED_KEYS_MAX: Final = 10_000


class Place(NamedTuple):
    """The response to a waiter. ``obstacle`` says what it still waits for, and is None if it is its turn.
    ``pause_s`` is how long it should wait before its next request."""

    ticket: int
    obstacle: str | None
    pause_s: float


@dataclass(eq=False)
class _Waiter:
    name: str  # of the lease
    id: str
    owner: str | None
    ticket: int
    expires_s: float = 0.0  # event loop time at which it is dropped, unless it sends another request
    is_offered: bool = False  # it was told that it is its turn
    has_left: bool = False  # it is remembered only because a delayed request might add it again
    changed: asyncio.Event = field(default_factory=asyncio.Event)


class _Capacity:
    """Counts a resource by owner. An owner gets at most half of what the others have left; None may use all of it."""

    def __init__(self, limit: int) -> None:
        self._free = limit
        self._used = Counter[str | None]()

    def try_take(self, owner: str | None) -> bool:
        reserved = 0 if owner is None else self._used[owner]
        if self._free <= reserved:
            return False
        self._free -= 1
        self._used[owner] += 1
        return True

    def give_back(self, owner: str | None) -> None:
        self._free += 1
        self._used[owner] -= 1
        if not self._used[owner]:
            del self._used[owner]


class LeaseQueues:
    def __init__(
        self,
        context: ServiceContext,
        proposer: Proposer,
        *,
        hold_s: float = limits.LEASE_HOLD_S_MAX,
        silence_s: float = limits.LEASE_WAITER_SILENCE_S_MAX,
    ) -> None:
        self._hold_s = hold_s
        self._silence_s = silence_s
        self._reader = context.reader
        self._consensus = context.consensus
        self._background = context.background
        self._proposer = proposer
        self._waiters: dict[tuple[str, str], _Waiter] = {}  # by lease name and ID
        self._queues: dict[str, list[_Waiter]] = {}  # those that have not left, sorted by ticket; never empty
        self._places = _Capacity(limits.LEASE_WAITERS_MAX)
        self._held_requests = _Capacity(limits.LEASE_HELD_REQUESTS_MAX)
        self._last_ticket = 0
        self._admitted_keys = FIFOCache[str, None](
            _ADMITTED_KEYS_MAX
        )  # the idempotency keys that last passed ``require_uncontended``
        self._sweeper: asyncio.Task[Any] | None = None  # runs while there are waiters

    def __repr__(self) -> str:
        return f"<LeaseQueues, {len(self._waiters)} waiters for {len(self._queues)} leases>"

    async def wait(self, name: str, id: str, ticket: int | None, wait_s: float, write: WriteOptions) -> Place:
        """Join a queue or stay in it, and wait up to ``wait_s`` for the waiter's turn. Beyond the limits, return at
        once, so that the client polls. Raises Forbidden, NotLeader, and the errors of a linearizable read."""
        require_role("lock", name)
        await self._proposer.read_barrier_as_leader(write)  # a new leader may not have applied a release yet
        waiter = self._find_or_add(name, id, ticket)
        waiter.is_offered = False
        wait_s = min(wait_s, self._hold_s, self._proposer.timeout_s(write.timeout_s) / 2)
        pause_s = self._pause_s(waiter)
        if wait_s > 0 and not pause_s and self._held_requests.try_take(waiter.owner):
            try:
                await self._hold(waiter, wait_s)
            finally:
                self._held_requests.give_back(waiter.owner)
        self._proposer.require_leader()
        obstacle, _ = self._find_obstacle(waiter)
        waiter.is_offered = obstacle is None
        waiter.expires_s = asyncio.get_running_loop().time() + pause_s + self._silence_s
        return Place(waiter.ticket, obstacle, pause_s)

    async def leave(self, name: str, id: str, write: WriteOptions) -> None:
        """Give up a place. Raises the same errors as ``wait``."""
        require_role("lock", name)
        await self._proposer.read_barrier_as_leader(write)
        waiter = self._find_or_add(name, id, None)
        self._dequeue(waiter)

    async def require_uncontended(self, command: LeaseAcquire, write: WriteOptions) -> None:
        """Raise LeaseHeld if the lease is held or has waiters. Also raises the same errors as ``wait``.

        A retry passes if an earlier attempt may be in the log, or its client could hold the lease without knowing.
        """
        require_role("lock", command.name)
        self._proposer.require_leader()
        if self._describe_contention(command.name) is not None:
            await self._proposer.read_barrier_as_leader(write)  # applies the releases and attempts of earlier terms
            contention = self._describe_contention(command.name)
            if contention is not None and not await when_cached(self._was_admitted, command, write):
                raise LeaseHeld(contention, outcome="not_applied")
        if write.key is not None:
            self._admitted_keys[write.key] = None

    def _was_admitted(self, command: LeaseAcquire, write: WriteOptions) -> bool:
        if write.key in self._admitted_keys:
            return True
        return self._proposer.find_earlier_result(write, request_fingerprint(command)) is not None

    def _describe_contention(self, name: str) -> str | None:
        newcomer = _Waiter(name, "", None, self._last_ticket + 1)
        obstacle, _ = self._find_obstacle(newcomer)
        return obstacle

    def note_acquisition(self, name: str) -> None:
        """Drop the waiter whose turn it was. If another client was faster, it returns with its ticket."""
        for waiter in [one for one in self._queues.get(name, ()) if one.is_offered]:
            self._forget(waiter)

    def wake_first(self, name: str) -> None:
        """Call this after a lease may have ended, or its expiry has changed."""
        if name in self._queues:
            self._queues[name][0].changed.set()

    async def _hold(self, waiter: _Waiter, wait_s: float) -> None:
        loop = asyncio.get_running_loop()
        end_s = loop.time() + wait_s
        waiter.expires_s = end_s + self._silence_s
        while loop.time() < end_s and self._consensus.is_leader and not waiter.has_left:
            obstacle, expires_in_s = self._find_obstacle(waiter)
            if obstacle is None:
                return
            wake_s = end_s
            if expires_in_s is not None and self._is_first(waiter):
                wake_s = min(end_s, loop.time() + expires_in_s)
            waiter.changed.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout_at(wake_s):
                    await waiter.changed.wait()

    def _find_obstacle(self, waiter: _Waiter) -> tuple[str | None, float | None]:
        """Return what the waiter waits for and, if the lease is held, the seconds until it expires."""
        now_ms = self._proposer.lease_time_ms()
        lease = self._reader.run_query(find_lease, waiter.name, now_ms)
        if lease is not None:
            return describe_held_lease(lease, now_ms), (lease.expires_at_ms - now_ms) / 1000
        if not self._is_first(waiter):
            return f"the lease {waiter.name} is passing to a client that has waited longer", None
        return None, None

    def _is_first(self, waiter: _Waiter) -> bool:
        queue = self._queues.get(waiter.name)
        return queue is None or queue[0] is waiter or waiter.ticket < queue[0].ticket

    def _pause_s(self, waiter: _Waiter) -> float:
        """Return 0 at the front of a queue. Further back, the pause grows with the position, so that a long queue
        neither loads the cluster nor takes the held requests from those whose turn comes soon."""
        ahead = bisect.bisect_left(self._queues.get(waiter.name, []), waiter.ticket, key=lambda one: one.ticket)
        if ahead < LEASE_HELD_WAITERS_MAX:
            return 0.0
        return min(ahead / LEASE_HELD_WAITERS_MAX * limits.LEASE_ASK_S_MAX, _LEASE_PAUSE_S_MAX)

    def _find_or_add(self, name: str, id: str, ticket: int | None) -> _Waiter:
        """Return a waiter. If there is no capacity for a new one, it is not stored."""
        if (known := self._waiters.get((name, id))) is not None:
            return known
        self._last_ticket = max(self._last_ticket + 1, self._proposer.lease_time_ms())
        if ticket is None or ticket > self._last_ticket:  # a ticket from a wrong clock would stay last for long
            ticket = self._last_ticket
        caller = current_caller()
        waiter = _Waiter(name, id, None if caller.is_trusted else caller.name, ticket)
        waiter.expires_s = asyncio.get_running_loop().time() + self._silence_s
        if self._places.try_take(waiter.owner):
            self._waiters[name, id] = waiter
            bisect.insort(self._queues.setdefault(name, []), waiter, key=lambda one: one.ticket)
            if self._sweeper is None:
                self._sweeper = self._background.spawn(self._sweep(), "lease queues")
        return waiter

    def _dequeue(self, waiter: _Waiter) -> None:
        waiter.has_left = True
        waiter.changed.set()
        queue = self._queues.get(waiter.name, [])
        if waiter not in queue:
            return
        queue.remove(waiter)
        if not queue:
            del self._queues[waiter.name]
        self.wake_first(waiter.name)

    def _forget(self, waiter: _Waiter) -> None:
        self._dequeue(waiter)
        del self._waiters[waiter.name, waiter.id]
        self._places.give_back(waiter.owner)

    async def _sweep(self) -> None:
        """Drop silent waiters, and send all others to the new leader if this node has lost its leadership."""
        try:
            while self._waiters:
                await asyncio.sleep(limits.FAILOVER_S)
                now_s = asyncio.get_running_loop().time()
                is_leader = self._consensus.is_leader
                for waiter in [one for one in self._waiters.values() if one.expires_s <= now_s or not is_leader]:
                    self._forget(waiter)
        finally:
            self._sweeper = None
