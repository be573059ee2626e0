"""Linearizable reads: a read waits for a leader, obtains a read index, and waits until this node has applied it."""

import asyncio
import heapq
import itertools
from collections.abc import Callable
from contextvars import ContextVar, Token
from typing import Final

from raftfs.common.limit_waits import waits_at
from raftfs.common.wording import NO_MAJORITY
from raftfs.errors import DeadlineExceeded, Unavailable
from raftfs.server.consensus.core.read_index import ReadIndex
from raftfs.server.consensus.leader_tracker import LEADERLESS_S_MAX, LeaderTracker

READ_LAG_S_MAX: Final = 0.5  # a read waits this long for a follower to apply entries, and then goes to another node

_is_movable: Final = ContextVar("is_movable_read", default=False)


class FollowerBehind(Exception):
    """Ends a ``MovableRead``. It is no RaftfsError, because code that tolerates a failed barrier must not catch it."""


class MovableRead:
    """A context manager for a read that any member can serve. Within it, the barrier of a follower raises
    FollowerBehind instead of waiting for more than READ_LAG_S_MAX for entries."""

    _token: Token[bool]

    def __enter__(self) -> None:
        self._token = _is_movable.set(True)

    def __exit__(self, *_: object) -> None:
        _is_movable.reset(self._token)


class ReadBarrier:
    def __init__(
        self,
        read_index: ReadIndex,
        leader_tracker: LeaderTracker,
        *,
        request_tick: Callable[[], None],
        applied_index: Callable[[], int],
        has_leader_contact: Callable[[], bool],
        is_leader: Callable[[], bool],
    ) -> None:
        self._protocol, self._leader_tracker = read_index, leader_tracker
        self._request_tick, self._applied_index = request_tick, applied_index
        self._has_leader_contact = has_leader_contact
        self._is_leader = is_leader
        self._overdue_index = 0  # the highest read index for which a movable read has waited in vain
        self._waiting: list[tuple[int, int, asyncio.Future[None]]] = []  # heap of (read index, number, waiter)
        self._tiebreaker = itertools.count()  # orders reads with equal read indexes in the heap
        self._halt_reason: str | None = None
        self._entry_waits = waits_at("read_barrier")  # not the round trip for the read index, which every read needs

    def __repr__(self) -> str:
        return f"<ReadBarrier, {len(self._waiting)} waiting>"

    @property
    def awaits_entries(self) -> bool:
        """Whether a read is waiting for entries to be applied."""
        return bool(self._waiting)

    def on_applied(self, index: int) -> None:
        """Wake the reads whose read index is at most ``index``; reads with equal indexes wake in arrival order."""
        while self._waiting and self._waiting[0][0] <= index:
            waiter = heapq.heappop(self._waiting)[2]
            if not waiter.done():
                waiter.set_result(None)

    def on_applying_halted(self, reason: str) -> None:
        """Fail the reads that wait for entries, now and later, so that their clients can try another node."""
        self._halt_reason = reason
        while self._waiting:
            waiter = self._waiting.pop()[2]
            if not waiter.done():
                waiter.set_exception(Unavailable(reason, retry_after_s=1.0))

    def fail_if_leaderless(self) -> None:
        """Fail the reads that wait for entries which no leader is sending. A member that is removed or cut off just
        after it has obtained a read index would otherwise hold them until their deadlines."""
        while self._waiting and self._leader_tracker.leaderless_s() > LEADERLESS_S_MAX:
            waiter = self._waiting.pop()[2]
            if not waiter.done():
                waiter.set_exception(_no_quorum_error())

    async def wait(self, *, timeout_s: float) -> int:
        """Wait until every change acknowledged before the call is applied here, and return the read index. Raises
        Unavailable (no leader with a quorum, or a corrupt state), DeadlineExceeded or FollowerBehind."""
        try:
            async with asyncio.timeout(timeout_s):
                index = await self._obtain_read_index()
                if self._applied_index() < index:
                    with self._entry_waits.measure():
                        await self._wait_until_applied(index)
                return index
        except TimeoutError:
            if self._leader_tracker.leaderless_s() > 0 or not self._has_leader_contact():
                raise _no_quorum_error() from None
            raise DeadlineExceeded(f"this node did not catch up with the leader within {timeout_s:g} s") from None

    async def _wait_until_applied(self, index: int) -> None:
        if self._halt_reason is not None:
            raise Unavailable(self._halt_reason, retry_after_s=1.0)
        may_move = _is_movable.get() and not self._is_leader()
        if may_move and self._applied_index() < self._overdue_index:
            raise FollowerBehind
        loop = asyncio.get_running_loop()
        waiter: asyncio.Future[None] = loop.create_future()
        heapq.heappush(self._waiting, (index, next(self._tiebreaker), waiter))
        self._request_tick()  # a follower may be holding the entries back
        if not may_move:
            await waiter
            return
        timer = loop.call_later(READ_LAG_S_MAX, self._give_up, index, waiter)
        try:
            await waiter
        finally:
            timer.cancel()

    def _give_up(self, index: int, waiter: asyncio.Future[None]) -> None:
        if not (waiter.done() or self._is_leader()):
            self._overdue_index = max(self._overdue_index, index)
            waiter.set_exception(FollowerBehind())

    async def _obtain_read_index(self) -> int:
        """Request a read index, retrying until a leader provides one."""
        while True:
            if self._leader_tracker.leaderless_s() > LEADERLESS_S_MAX:
                raise _no_quorum_error()
            response: asyncio.Future[int | None] = asyncio.get_running_loop().create_future()
            # A fresh request each time: the index must come from a leader that was confirmed after this read began.
            self._protocol.request(lambda index, future=response: None if future.done() else future.set_result(index))  # type: ignore[misc]
            self._request_tick()
            index = await response
            if index is not None:
                return index
            await self._leader_tracker.wait_before_retry()


def _no_quorum_error() -> Unavailable:
    return Unavailable(f"{NO_MAJORITY}, so there is no quorum, and only stale reads are possible", retry_after_s=1.0)
