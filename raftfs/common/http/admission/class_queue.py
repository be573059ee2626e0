"""The queue of one class of requests: who is admitted next, and who has waited too long."""

import asyncio
import logging
import math
from collections import OrderedDict, deque
from itertools import takewhile
from typing import Final, TypeAlias

from raftfs.common.contexts import fresh_context
from raftfs.common.http.admission.policy import RequestClass
from raftfs.common.http.admission.wait_estimator import Sample, WaitEstimator
from raftfs.common.http.admission.window import Window
from raftfs.common.http.admission_ticket import Ticket
from raftfs.common.limit_waits import LimitWaits
from raftfs.limits import ADMISSION_CHECK_S, ADMISSION_COUNTED_STRAINED_S

log = logging.getLogger(__name__)

QUEUE_WAIT_S_MAX: Final = 20.0  # the limit of both the expected and the actual wait
_BURST_WAIT_S: Final = 5.0  # after this wait, a request may exceed the window, or is shed under overload
_TOLERATED_BACKLOG: Final = 64  # one program may send this many at once, however slow the cluster is
_CROWD_BACKLOG: Final = 1000  # such a backlog need not rise: its clients may have run out of connections
_CROWD_WAIT_S_MAX: Final = 3.0  # the limit of its wait
_CROWD_OBSERVED_S_MIN: Final = 4.0  # until then, it may be a burst
_SHED_AGE_S_MIN: Final = 0.2  # younger requests stay, and keep the window full
_SHED_PER_CHECK_MAX: Final = 250  # more rejections at once would stall the admitted requests
_CALM_S: Final = 2.0  # a queue forgets a load that has been gone for this long
OwnerQueue: TypeAlias = OrderedDict[Ticket, None]
"""The waiting requests of one owner, oldest first."""

_WARNING_INTERVAL_S: Final = 60.0
_FAR_LESS_FACTOR: Final = 10


class ClassQueue:
    """Admits requests while the window has capacity. Owners take turns, each normally in FIFO order."""

    def __init__(self, request_class: RequestClass, loop: asyncio.AbstractEventLoop, waits: LimitWaits) -> None:
        self._description = request_class.value.description
        self._is_cheap = request_class.value.is_cheap
        self._loop = loop
        self._waits = waits
        self.window = Window(request_class.value)
        self.owners: OrderedDict[str, OwnerQueue] = OrderedDict()  # in the order of their turns; none is empty
        self.waiting_count = 0
        self.held_bytes = 0  # by the waiting requests
        self._impatient_count = 0  # of those requests
        self._advanced_s = 0.0
        self._completed_count = 0
        self._dropped_count = 0
        self._estimator = WaitEstimator(self._sample(0.0))
        self._is_strained = False  # the wait is rising or too long, so no request may exceed the window
        self._newest_first: set[str] = set()  # the owners whose order is reversed
        self._to_shed: deque[Ticket] = deque()  # to be rejected in the next checks, if they still wait
        self._has_shed = False  # during the current strain
        self._had_waiters_s = 0.0
        self._timer: asyncio.TimerHandle | None = None  # runs until _CALM_S pass without waiters
        self._check_due_s = 0.0
        self._admitting: asyncio.Handle | None = None
        self._warned_s = -math.inf

    def __repr__(self) -> str:
        return f"<ClassQueue of {self._description}, {self.waiting_count} waiting, {self.window!r}>"

    def is_open(self, now_s: float) -> bool:
        """Return True if a new request would be admitted at once."""
        return not self.owners and self.window.has_capacity(now_s, self._is_strained)

    @property
    def is_advancing(self) -> bool:
        """True if requests are waiting, and the queue is new or has recently moved."""
        return bool(self.owners) and self._loop.time() - self._advanced_s < ADMISSION_COUNTED_STRAINED_S

    def enqueue(self, ticket: Ticket) -> None:
        if ticket.owner not in self.owners:
            self.owners[ticket.owner] = OrderedDict()
        self.owners[ticket.owner][ticket] = None
        self.waiting_count += 1
        self._waits.add_waiters(1)
        self.held_bytes += ticket.held_bytes
        self._impatient_count += _is_impatient(ticket)
        now_s = self._had_waiters_s = self._loop.time()
        if self._timer is None:
            self._advanced_s = now_s
            self._estimator = WaitEstimator(self._sample(now_s))
            self._schedule_check(now_s)

    def evict(self) -> None:
        """Reject the oldest request of the owner who has the most, because the server's queues are full."""
        if self._estimator.is_surging and self._estimator.observed_s > _BURST_WAIT_S:
            self._has_shed = True
        self._decide(_oldest(max(self.owners.values(), key=len)), admit=False)

    def move_possible_downloads(self, owner: str, target: ClassQueue) -> None:
        """Let an owner's waiting requests wait in ``target`` instead, if their responses may be long."""
        for ticket in [one for one in self.owners.get(owner, ()) if one.may_be_download]:
            on_decided = ticket.on_decided
            self._dequeue(ticket)
            ticket.on_decided = on_decided
            ticket.issuer = target
            target.enqueue(ticket)

    def release(self, ticket: Ticket, is_completed: bool) -> None:
        if ticket.is_admitted:
            now_s = self._loop.time()
            self.window.remove(ticket, is_completed, now_s)
            if is_completed:
                self._advanced_s = now_s
                self._completed_count += 1
            if self.owners and self._admitting is None:  # later, because the caller has yet to send its response
                self._admitting = self._loop.call_soon(self._admit_up_to_capacity, context=fresh_context())
        elif ticket.on_decided is not None:
            self._dequeue(ticket)
            self._dropped_count += 1

    def _decide(self, ticket: Ticket, *, admit: bool) -> None:
        """End a ticket's wait. Its holder may request or release other tickets before this returns."""
        on_decided = ticket.on_decided
        assert on_decided is not None, "only a waiting ticket is decided"
        self._dequeue(ticket)
        if admit:
            now_s = self._loop.time()
            ticket.waited_s = now_s - ticket.since_s
            self.window.add(ticket, now_s)
        else:
            self._dropped_count += 1
            self._warn_of_rejections()
        fresh_context().run(on_decided, admit)  # the current context may belong to another request

    def close(self) -> None:
        """Reject the waiting requests."""
        self._warned_s = math.inf  # this is no overload
        while self.owners:
            self._decide(_oldest(next(iter(self.owners.values()))), admit=False)
        for handle in (self._timer, self._admitting):
            if handle is not None:
                handle.cancel()

    @property
    def _backlog(self) -> int:
        return self.waiting_count + self.window.busy_count

    def _sample(self, now_s: float) -> Sample:
        return Sample(now_s, self._backlog, self._completed_count, self._dropped_count)

    def _dequeue(self, ticket: Ticket) -> None:
        ticket.on_decided = None
        waiting = self.owners[ticket.owner]
        del waiting[ticket]
        if not waiting:
            del self.owners[ticket.owner]
        self.waiting_count -= 1
        self._waits.add_waiters(-1)
        self.held_bytes -= ticket.held_bytes
        self._impatient_count -= _is_impatient(ticket)

    def _admit_up_to_capacity(self) -> None:
        self._admitting = None
        while self.owners and self.window.has_capacity(self._loop.time(), self._is_strained):
            owner, waiting = next(iter(self.owners.items()))
            self.owners.move_to_end(owner)
            ticket = next(reversed(waiting)) if owner in self._newest_first else _oldest(waiting)
            self._decide(ticket, admit=True)

    # --- deadlines -----------------------------------------------------------------------------------------------

    def _schedule_check(self, now_s: float) -> None:
        self._check_due_s = now_s + ADMISSION_CHECK_S
        self._timer = self._loop.call_later(ADMISSION_CHECK_S, self._check, context=fresh_context())

    def _check(self) -> None:
        now_s = self._loop.time()
        is_loop_busy = now_s - self._check_due_s > ADMISSION_CHECK_S / 2
        self.window.recount(now_s, self._is_strained, is_loop_busy=is_loop_busy)
        if self.owners:
            self._had_waiters_s = now_s
        elif now_s - self._had_waiters_s > _CALM_S:
            self._is_strained = False
            self._has_shed = False
            self._timer = None
            return
        self._schedule_check(now_s)
        self._estimator.add(self._sample(now_s))
        self._judge_load(self._heavy_owners(), now_s)
        self._continue_shedding()
        self._admit_up_to_capacity()
        # The shortest queues come first, in case the window has capacity for only some of the overdue requests.
        for waiting in sorted(self.owners.values(), key=len):
            self._end_long_waits(waiting, now_s)

    def _heavy_owners(self) -> list[str]:
        """Return the owners who cause the backlog. One who sends far less than another is never among them, and so
        outlasts the seconds without turns after the cluster has suddenly slowed down."""
        longest_count = max(map(len, self.owners.values()), default=0)
        heavy = []
        for owner, waiting in self.owners.items():
            if len(waiting) <= longest_count // _FAR_LESS_FACTOR:
                continue
            own_wait_s = self._estimator.expected_wait_s(len(waiting) * len(self.owners))
            if len(waiting) > max(1, longest_count // 2) or own_wait_s > QUEUE_WAIT_S_MAX:
                heavy.append(owner)
        return heavy

    def _judge_load(self, heavy_owners: list[str], now_s: float) -> None:
        """Choose the order of admission, and whether to shed. A rejected request does not count towards the expected
        wait, so retries alone cannot prolong an overload."""
        estimator = self._estimator
        expected_s = estimator.expected_wait_s(self._backlog)
        waited_s = max((now_s - _oldest(self.owners[owner]).since_s for owner in heavy_owners), default=0.0)
        is_crowded = self._backlog >= _CROWD_BACKLOG and min(expected_s, waited_s) > _CROWD_WAIT_S_MAX
        is_crowded = is_crowded and not estimator.is_falling
        self._is_strained = estimator.has_risen or is_crowded or bool(self._to_shed)
        if not self._is_strained:
            self._has_shed = False

        # If this becomes an overload, the old requests will be shed. Otherwise they are served when the surge ends.
        prefers_newest = estimator.is_surging or is_crowded or bool(self._to_shed)
        if self._is_cheap and self._backlog >= _CROWD_BACKLOG:
            prefers_newest = False  # only waiting slows down clients that have run out of connections
        self._newest_first = set(heavy_owners) if prefers_newest else set()

        patience_s = _BURST_WAIT_S if self._backlog > _TOLERATED_BACKLOG else QUEUE_WAIT_S_MAX
        is_overloaded = estimator.is_rising and expected_s > QUEUE_WAIT_S_MAX
        if estimator.is_draining:
            if self._has_shed:  # the rest of an overload would delay new requests long after its end
                self._start_shedding(heavy_owners, now_s - _SHED_AGE_S_MIN)
        elif self._to_shed:
            return
        elif is_crowded and estimator.observed_s > _CROWD_OBSERVED_S_MIN:
            self._start_shedding(heavy_owners, now_s - _CROWD_WAIT_S_MAX)
            self._has_shed = True
        elif is_overloaded and waited_s > patience_s:
            self._start_shedding(heavy_owners, now_s - _SHED_AGE_S_MIN)
            self._has_shed = True

    def _start_shedding(self, owners: list[str], queued_before_s: float) -> None:
        self._to_shed.clear()
        for owner in owners:
            self._to_shed.extend(_queued_before(self.owners[owner], queued_before_s))

    def _continue_shedding(self) -> None:
        count = len(self._to_shed)
        if not self._is_cheap:  # small requests can arrive faster than this limit would reject them
            count = min(count, _SHED_PER_CHECK_MAX)
        for _ in range(count):
            ticket = self._to_shed.popleft()
            if ticket.on_decided is not None and ticket.issuer is self:
                self._decide(ticket, admit=False)

    def _end_long_waits(self, waiting: OwnerQueue, now_s: float) -> None:
        queued_before_s = now_s - _BURST_WAIT_S
        if self._impatient_count:
            overdue = [one for one in waiting if one.since_s < max(queued_before_s, now_s - one.timeout_s / 2)]
        else:  # searching thousands of requests in each check would add to the overload
            overdue = _queued_before(waiting, queued_before_s)
        for ticket in overdue:
            if ticket.on_decided is None:  # an earlier decision has ended its wait
                continue
            if not (self._is_strained or self.window.is_at_maximum):
                self._decide(ticket, admit=True)  # long transfers and slow links need a larger window than they earn
            elif now_s - ticket.since_s > min(QUEUE_WAIT_S_MAX, ticket.timeout_s * 0.9):
                self._decide(ticket, admit=False)

    def _warn_of_rejections(self) -> None:
        now_s = self._loop.time()
        if now_s - self._warned_s > _WARNING_INTERVAL_S:
            self._warned_s = now_s
            log.warning("overloaded: %s arrive faster than they complete, so some are rejected", self._description)


def _oldest(waiting: OwnerQueue) -> Ticket:
    return next(iter(waiting))


def _queued_before(waiting: OwnerQueue, limit_s: float) -> list[Ticket]:
    return list(takewhile(lambda one: one.since_s < limit_s, waiting))


def _is_impatient(ticket: Ticket) -> bool:
    """Return True if the request's own timeout may make it overdue before older ones."""
    return ticket.timeout_s / 2 < _BURST_WAIT_S
