"""The adaptive limit on the requests of one class that are in progress."""

import math
from typing import Final

from raftfs.common.http.admission.policy import ClassTraits
from raftfs.common.http.admission_ticket import Ticket
from raftfs.common.workers import per_worker
from raftfs.limits import (
    ADMISSION_CHECK_S,
    ADMISSION_COUNTED_STRAINED_S,
    ADMISSION_LATENCY_S,
    SLOW_CLIENT_BLOCK_BYTES,
)

_COUNTED_S: Final = 3.0  # a request that takes longer stops counting towards the window
_SLOW_S: Final = 4.5  # under overload, a request that waits and runs for longer lowers the window's minimum
_PLACES_MIN: Final = 2  # one request arrives while another is committed
_RISE_PLACES: Final = 0.25  # less than a whole one, because latency shows the effect only seconds later


class Window:
    """Has as many places as requests complete within the class's ``latency_s``. By Little's law, admitted requests
    then take about that long on a saturated cluster, whatever its speed. If they are faster, the window grows with
    each round of responses.

    A request gives up its place while it waits for its client, and for good if it runs long, unless its class
    ``keeps_place``. Slow clients, huge transfers and stuck requests therefore cannot block a class. ``is_strained``:
    requests arrive faster than they complete.
    """

    def __init__(self, traits: ClassTraits) -> None:
        self._least = traits.least
        self._strained_least = float(traits.least)  # falls to a quarter of ``_least`` while requests are very slow
        self._most = max(traits.least, per_worker(traits.most))
        self._latency_s = traits.latency_s
        self._places_per_completion_min = min(traits.latency_s / ADMISSION_LATENCY_S, 1.0)
        self._keeps_place = traits.keeps_place
        self._fastest_s = math.inf  # of the requests since the window was last empty
        self.running: set[Ticket] = set()
        self._counted = 0  # tickets in ``running`` that have a place
        self._waiting_for_clients = 0  # as of the last recount
        self._completions = 0.0  # in the last ADMISSION_LATENCY_S; decays exponentially
        self._decayed_s = 0.0
        self._recounted_s = -math.inf
        self._slow_starters: set[Ticket] = set()  # those in ``running`` that have added a place

    def __repr__(self) -> str:
        return f"<Window, {self._counted} of {self.size(is_strained=False):.0f}>"

    def size(self, is_strained: bool) -> float:
        earned = self._completions * self._target_latency_s / ADMISSION_LATENCY_S
        return min(max(earned, self._floor(is_strained)), self._most)

    def _floor(self, is_strained: bool) -> float:
        return self._strained_least if is_strained else self._least

    @property
    def _target_latency_s(self) -> float:
        """A long network path or a slow disk needs a longer target, or the window could not grow."""
        return min(max(self._latency_s, 2 * self._fastest_s), ADMISSION_LATENCY_S)

    @property
    def is_at_maximum(self) -> bool:
        return self._counted >= self._most

    @property
    def busy_count(self) -> int:
        """The requests that wait for this server or the cluster, with or without a place."""
        return len(self.running) - self._waiting_for_clients

    def has_capacity(self, now_s: float, is_strained: bool) -> bool:
        running_count = len(self.running)
        if running_count < self._floor(is_strained):
            return True
        self._completions *= math.exp((self._decayed_s - now_s) / ADMISSION_LATENCY_S)
        self._decayed_s = now_s
        if running_count < self._most and running_count < self._completions * self._places_per_completion_min:
            return True  # below any possible ``size``, which is too slow to compute for each small request
        if running_count >= self.size(is_strained) and now_s - self._recounted_s >= ADMISSION_CHECK_S:
            self.recount(now_s, is_strained, is_loop_busy=True)
        return self._counted < self.size(is_strained)

    def add(self, ticket: Ticket, now_s: float) -> None:
        ticket.is_admitted = True
        ticket.is_counted = True
        ticket.since_s = now_s
        self.running.add(ticket)
        self._counted += 1

    def remove(self, ticket: Ticket, is_completed: bool, now_s: float) -> None:
        self.running.remove(ticket)
        self._slow_starters.discard(ticket)
        ticket.is_admitted = False
        self._counted -= ticket.is_counted
        if is_completed:  # a slow one counts less, or a batch that completes together would sustain its own size
            latency_s = now_s - ticket.since_s
            self._completions += ADMISSION_LATENCY_S / latency_s if latency_s > ADMISSION_LATENCY_S else 1.0
            if latency_s < self._fastest_s:
                self._fastest_s = latency_s
            self._adjust_strained_least((ticket.waited_s or 0.0) + latency_s)
        if not self.running:
            self._fastest_s = math.inf

    def _adjust_strained_least(self, total_s: float) -> None:
        """A very slow cluster needs many requests for its batching, but must finish them within seconds."""
        if total_s > _SLOW_S:
            self._strained_least = max(self._strained_least - 1, self._least // 4, _PLACES_MIN)
        elif self._strained_least < self._least:
            self._strained_least = min(self._strained_least + _RISE_PLACES, self._least)

    def recount(self, now_s: float, is_strained: bool, *, is_loop_busy: bool) -> None:
        """Decide which requests have a place. On a busy event loop every transfer seems to wait for its client, so
        only one that has stopped is believed."""
        counted_s = ADMISSION_COUNTED_STRAINED_S if is_strained else _COUNTED_S
        self._recounted_s = now_s
        self._counted = 0
        self._waiting_for_clients = 0
        for ticket in self.running:
            age_s = now_s - ticket.since_s
            waits_for_client = False
            if ticket.transfer is not None and age_s >= ADMISSION_CHECK_S:
                has_stopped = ticket.transfer.transferred_bytes - ticket.checked_bytes < SLOW_CLIENT_BLOCK_BYTES
                ticket.checked_bytes = ticket.transfer.transferred_bytes
                waits_for_client = ticket.transfer.is_waiting and (has_stopped or not is_loop_busy)
                if waits_for_client and has_stopped and not is_strained and age_s < ADMISSION_LATENCY_S:
                    self._grow_for_slow_client(ticket)
            ticket.is_counted = (self._keeps_place or age_s < counted_s) and not waits_for_client
            self._counted += ticket.is_counted
            self._waiting_for_clients += waits_for_client

    def _grow_for_slow_client(self, ticket: Ticket) -> None:
        """Add a place for each slow client, so that a crowd of them gets through quickly."""
        if ticket not in self._slow_starters:
            self._slow_starters.add(ticket)
            self._completions += ADMISSION_LATENCY_S / self._target_latency_s
