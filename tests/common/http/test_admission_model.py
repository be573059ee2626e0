"""Admission control in virtual time, in front of a model of a cluster. Every figure is exact and repeatable."""

import asyncio
import random
import statistics
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import pytest
from multidict import CIMultiDict

from raftfs import limits
from raftfs.common.http import HttpMetrics
from raftfs.common.http.admission.class_queue import QUEUE_WAIT_S_MAX
from raftfs.common.http.admission.controller import AdmissionController
from raftfs.common.http.admission.policy import ApiAdmissionPolicy
from tests.fault_injection.simulation.environment.event_loop import SimLoop

SMALL, MEDIUM, LARGE = 4096, 256 * 1024, 8 * 1024 * 1024
STEP_S = 0.02


@dataclass(eq=False)
class Call:
    owner: str
    sent_s: float
    ended_s: float | None = None
    is_rejected: bool = False
    work: float = 1.0  # that remains
    is_waiting: bool = False  # for its client
    transferred_bytes: int = 0

    @property
    def latency_s(self) -> float:
        assert self.ended_s is not None
        return self.ended_s - self.sent_s


class Server:
    """Completes ``per_s`` requests per second, and shares that among all that are in progress, as a CPU does. Each
    request first spends ``delay_s`` on the network."""

    def __init__(self, per_s: float, size: int, delay_s: float = 0.0) -> None:
        self.per_s, self._size, self._delay_s = per_s, size, delay_s
        self.admission = AdmissionController(ApiAdmissionPolicy(), HttpMetrics(), waiting_max=10_000)
        self.calls: list[Call] = []
        self.waiting_max = 0
        self.working_max = 0
        self._working: dict[Call, Callable[[], None]] = {}
        self._rng = random.Random(1)
        self._loop = asyncio.get_running_loop()
        self._loop.call_later(STEP_S, self._work)
        # Otherwise its queues would count as waiting in later tests.
        asyncio.current_task().add_done_callback(lambda _: self.admission.close())

    def send(
        self,
        owner: str = "busy",
        *,
        client_s: float = 0.0,
        held_bytes: int = 0,
        timeout_s: float | None = None,
        then: Callable | None = None,
    ) -> Call:
        """``client_s``: how long the client takes to send its body, once it is admitted."""
        call = Call(owner, self._loop.time(), work=self._rng.uniform(0.8, 1.2))
        self.calls.append(call)
        headers = CIMultiDict(Authorization=owner)
        if timeout_s is not None:
            headers["Raftfs-Timeout"] = str(timeout_s)
        ticket = self.admission.issue("PUT", "/v1/files/a", headers, self._size)
        assert ticket is not None

        def end() -> None:
            call.ended_s = self._loop.time()
            ticket.release(is_completed=not call.is_rejected)
            if then is not None:
                self._loop.call_soon(then)

        def start_work() -> None:
            call.is_waiting = False
            self._loop.call_later(self._delay_s, self._working.__setitem__, call, end)

        def on_decided(is_admitted: bool) -> None:
            call.is_rejected = not is_admitted
            if not is_admitted:
                end()
                return
            ticket.follow(call)
            call.is_waiting = True
            self._loop.call_later(client_s, start_work)

        if ticket.is_admitted:
            on_decided(True)
        else:
            self.admission.enqueue(ticket, held_bytes, on_decided)
            self.waiting_max = max(self.waiting_max, self.admission.waiting_count)
        return call

    def _work(self) -> None:
        self._loop.call_later(STEP_S, self._work)
        self.working_max = max(self.working_max, len(self._working))
        budget = self.per_s * STEP_S
        for position, call in enumerate(by_work := sorted(self._working, key=lambda one: one.work)):
            share = min(call.work, budget / (len(by_work) - position))
            call.work -= share
            budget -= share
            if call.work <= 0:
                self._working.pop(call)()

    async def offer(self, per_s: float, seconds: float, owner: Callable[[], str] = lambda: "busy", **options) -> None:
        ends_s = self._loop.time() + seconds
        while self._loop.time() < ends_s:
            self.send(owner(), **options)
            await asyncio.sleep(min(self._rng.expovariate(per_s), seconds))

    async def run_clients(self, count: int, seconds: float) -> None:
        ends_s = self._loop.time() + seconds

        def send_next() -> None:
            if self._loop.time() < ends_s:
                self.send(then=send_next)

        for _ in range(count):
            send_next()
        await asyncio.sleep(seconds)

    async def run_workers(self, count: int, ramp_s: float, seconds: float) -> int:
        """Start clients gradually that make three attempts, like an SDK. Return how many requests failed."""
        ends_s = self._loop.time() + seconds

        async def try_put() -> bool:
            for backoff_s in (0, 1, 2):
                await asyncio.sleep(self._rng.random() * backoff_s)
                ended = asyncio.Event()
                call = self.send(then=ended.set)
                await ended.wait()
                if not call.is_rejected:
                    return True
            return False

        async def work(number: int) -> int:
            await asyncio.sleep(ramp_s * number / count)
            failures = 0
            while self._loop.time() < ends_s:
                failures += not await try_put()
            return failures

        return sum(await asyncio.gather(*map(work, range(count))))

    async def drain(self) -> None:
        async with asyncio.timeout(600):
            while any(call.ended_s is None for call in self.calls):  # noqa: ASYNC110 - virtual time
                await asyncio.sleep(0.5)

    def completed(self, owner: str | None = None) -> list[Call]:
        return [call for call in self.calls if call.ended_s and not call.is_rejected and owner in (None, call.owner)]

    @property
    def rejected(self) -> list[Call]:
        return [call for call in self.calls if call.is_rejected]


def simulate(main: Callable[[], Awaitable[None]]) -> None:
    loop = SimLoop()
    try:
        loop.run_until_complete(main())
    finally:
        loop.close()


@pytest.mark.parametrize("owners", [1, 40])
@pytest.mark.parametrize(("per_s", "size"), [(150, SMALL), (150, MEDIUM), (15, MEDIUM), (15, LARGE), (1.5, LARGE)])
def test_five_times_the_capacity(per_s: float, size: int, owners: int) -> None:
    async def main() -> None:
        server, rng, started_s = Server(per_s, size), random.Random(2), asyncio.get_running_loop().time()
        quiet = server.offer(per_s / 10 / owners, 20, lambda: "quiet")
        await asyncio.gather(server.offer(5 * per_s, 20, lambda: str(rng.randrange(owners))), quiet)
        await server.drain()
        assert sum(call.ended_s <= started_s + 20 for call in server.completed()) >= 0.85 * per_s * 20
        latency_s_max = 10 if owners == 1 else QUEUE_WAIT_S_MAX  # each owner waits for the turns of the others
        assert max(call.latency_s for call in server.completed()) < latency_s_max
        recovery_s_max = 5 if owners == 1 else max(7, min(owners / per_s, QUEUE_WAIT_S_MAX))
        assert max(call.ended_s for call in server.calls) < started_s + 20 + recovery_s_max
        assert owners > 1 or all(call.owner != "quiet" for call in server.rejected)
        await asyncio.sleep(3)
        afterwards = [server.send("0") for _ in range(int(4 * per_s))]
        await server.drain()
        assert not any(call.is_rejected for call in afterwards)

    simulate(main)


def test_overload_is_noticed_although_requests_are_rare() -> None:
    async def main() -> None:
        server = Server(0.6, LARGE)
        await server.offer(3, 40)
        await server.drain()
        assert max(call.latency_s for call in server.completed()) < 15
        assert max(call.latency_s for call in server.completed()[-10:]) < 6

    simulate(main)


def test_very_slow_cluster_finishes_admitted_requests_within_six_seconds() -> None:
    async def main() -> None:
        server = Server(3, MEDIUM)
        await server.offer(15, 25)
        await server.drain()
        assert max(call.latency_s for call in server.completed()[-30:]) < 6

    simulate(main)


def test_rare_medium_writes_do_not_pile_up_on_a_very_slow_cluster() -> None:
    async def main() -> None:
        server = Server(0.5, MEDIUM)
        await server.offer(2.5, 120)
        await server.drain()
        assert server.working_max <= 32
        assert statistics.median(call.latency_s for call in server.completed()[-10:]) < 12

    simulate(main)


def test_owner_who_sends_far_less_outlasts_a_sudden_slowdown() -> None:
    async def main() -> None:
        server = Server(500, SMALL)
        asyncio.get_running_loop().call_later(6, setattr, server, "per_s", 50)
        await asyncio.gather(server.offer(1000, 16), server.offer(2, 16, lambda: "quiet"))
        await server.drain()
        assert {call.owner for call in server.rejected} == {"busy"}

    simulate(main)


def test_owner_who_sends_far_less_outlasts_a_stall() -> None:
    async def main() -> None:
        server = Server(100, MEDIUM)
        asyncio.get_running_loop().call_later(6, setattr, server, "per_s", 0)
        asyncio.get_running_loop().call_later(20, setattr, server, "per_s", 100)
        await asyncio.gather(server.offer(200, 22), server.offer(1, 22, lambda: "quiet"))
        await server.drain()
        assert {call.owner for call in server.rejected} == {"busy"}

    simulate(main)


def test_quiet_owner_is_served_while_the_workers_of_another_keep_the_window_at_its_maximum() -> None:
    async def main() -> None:
        server = Server(20, MEDIUM)
        await asyncio.gather(server.run_clients(300, 60), server.offer(0.3, 60, lambda: "quiet"))
        await server.drain()
        assert not server.rejected
        assert max(call.latency_s for call in server.completed("quiet")) < 10

    simulate(main)


def test_window_recovers_from_a_very_slow_cluster() -> None:
    async def main() -> None:
        server = Server(1, SMALL, delay_s=2)
        await server.offer(20, 60)
        await server.drain()
        server.per_s = 500
        server.calls.clear()
        await server.offer(125, 60)
        assert len(server.completed()) > 1500  # the window's usual minimum completes 32 per second

    simulate(main)


def test_new_requests_do_not_wait_for_the_rest_of_an_overload_that_filled_the_queues() -> None:
    async def main() -> None:
        server = Server(50, MEDIUM)
        await server.offer(250, 15, held_bytes=MEDIUM)
        server.calls.clear()
        await server.offer(25, 5)
        await server.drain()
        assert max(call.latency_s for call in server.completed()) < 2

    simulate(main)


def test_uploads_are_shed_in_batches() -> None:
    """Thousands of rejections at once would stall the event loop, which must also discard their bodies."""

    async def main() -> None:
        server = Server(100, MEDIUM)
        await server.offer(1500, 6)
        await server.drain()
        assert len(server.rejected) > 5000
        assert max(Counter(call.ended_s for call in server.rejected).values()) <= 250

    simulate(main)


def test_shedding_keeps_up_with_small_requests() -> None:
    async def main() -> None:
        server = Server(100, SMALL)
        await server.offer(1500, 6)
        ended_s = asyncio.get_running_loop().time()
        await server.drain()
        assert sum(call.ended_s > ended_s + 0.5 for call in server.rejected) < 500

    simulate(main)


def test_window_follows_a_cluster_that_becomes_slow() -> None:
    async def main() -> None:
        server = Server(300, SMALL)
        await server.offer(600, 6)
        server.per_s = 30
        await server.offer(150, 20)
        server.calls.clear()
        await server.offer(150, 5)
        await server.drain()
        assert max(call.latency_s for call in server.completed()) < 5

    simulate(main)


@pytest.mark.parametrize(("per_s", "size", "count"), [(300, SMALL, 4000), (100, MEDIUM, 1000), (0.05, LARGE, 100)])
def test_burst_is_served_whole_while_another_client_continues(per_s: float, size: int, count: int) -> None:
    async def main() -> None:
        server = Server(per_s, size)
        for _ in range(count):
            server.send()
        await server.offer(per_s / 20, 15, lambda: "other")
        await asyncio.sleep(10)
        assert not server.rejected
        assert server.admission.waiting_count == 0

    simulate(main)


def test_three_seconds_of_overload_are_a_burst() -> None:
    async def main() -> None:
        server = Server(100, MEDIUM)
        await server.offer(500, 3)
        await server.drain()
        assert not server.rejected

    simulate(main)


def test_burst_that_takes_two_seconds_to_arrive_at_a_busy_server_is_served_whole() -> None:
    async def main() -> None:
        server = Server(300, SMALL)
        await asyncio.gather(server.offer(1500, 2), server.offer(180, 8, lambda: "other"))
        await server.drain()
        assert not server.rejected

    simulate(main)


@pytest.mark.parametrize(("per_s", "size", "clients"), [(200, SMALL, 900), (20, MEDIUM, 200), (1, LARGE, 64)])
def test_clients_that_wait_for_their_responses_are_never_rejected(per_s: float, size: int, clients: int) -> None:
    async def main() -> None:
        server = Server(per_s, size)
        await server.run_clients(clients, 40)
        assert not server.rejected

    simulate(main)


@pytest.mark.parametrize("ramp_s", [3, 8, 30])
@pytest.mark.parametrize(
    ("per_s", "size", "count"),
    [(18, LARGE, 107), (18, LARGE, 280), (3, LARGE, 48), (30, MEDIUM, 400), (80, SMALL, 900)],
)
def test_workers_that_start_gradually_are_never_rejected(per_s: float, size: int, count: int, ramp_s: float) -> None:
    async def main() -> None:
        server = Server(per_s, size)
        await server.run_workers(count, ramp_s, ramp_s + 15)
        assert not server.rejected

    simulate(main)


def test_one_program_is_never_rejected_by_a_very_slow_cluster() -> None:
    async def main() -> None:
        server = Server(0.5, LARGE)
        await server.run_workers(32, 15, 45)
        assert not server.rejected

    simulate(main)


@pytest.mark.parametrize("stall_at_s", [4, 12])
def test_workers_outlast_a_stall(stall_at_s: float) -> None:
    async def main() -> None:
        server = Server(18, LARGE)
        asyncio.get_running_loop().call_later(stall_at_s, setattr, server, "per_s", 0)
        asyncio.get_running_loop().call_later(stall_at_s + 6, setattr, server, "per_s", 18)
        assert await server.run_workers(107, 8, 30) == 0

    simulate(main)


def test_workers_beyond_the_expected_wait_succeed_by_retrying() -> None:
    async def main() -> None:
        server = Server(3, LARGE)
        assert await server.run_workers(100, 8, 60) == 0
        assert server.rejected

    simulate(main)


@pytest.mark.parametrize("owner", ["busy", "other"])
def test_retries_do_not_prolong_an_overload(owner: str) -> None:
    async def main() -> None:
        server = Server(18, LARGE)
        ends_s = asyncio.get_running_loop().time() + 15
        failures, _ = await asyncio.gather(server.run_workers(107, 8, 50), server.offer(90, 15, lambda: owner))
        assert max(call.ended_s for call in server.rejected) < ends_s + 8
        assert owner == "busy" or not failures

    simulate(main)


def test_slight_overload_has_a_bounded_wait() -> None:
    async def main() -> None:
        server = Server(7, LARGE)
        await server.offer(9, 200)
        assert len(server.completed()) > 0.95 * 7 * 200
        assert max(call.latency_s for call in server.completed()) < 1.5 * QUEUE_WAIT_S_MAX

    simulate(main)


def test_thousands_of_waiting_clients_are_an_overload() -> None:
    async def main() -> None:
        server = Server(100, SMALL)
        await server.run_clients(1500, 15)
        assert max(call.latency_s for call in server.completed()) < 7

    simulate(main)


def test_thousands_of_clients_of_small_requests_are_slowed_down_rather_than_rejected() -> None:
    async def main() -> None:
        server = Server(1000, SMALL)
        await server.run_clients(4000, 10)
        assert len(server.rejected) < len(server.completed()) / 4

    simulate(main)


def test_busy_event_loop_does_not_make_fast_clients_look_slow() -> None:
    async def main() -> None:
        loop = asyncio.get_running_loop()
        server = Server(10, LARGE)
        calls = [server.send(client_s=100) for _ in range(100)]
        admitted_count = sum(call.is_waiting for call in calls)
        for _ in range(10):
            for call in calls:
                call.transferred_bytes += MEDIUM
            loop.now_s += 4 * limits.ADMISSION_CHECK_S  # every timer is late
            await asyncio.sleep(0.001)
        assert sum(call.is_waiting for call in calls) == admitted_count

    simulate(main)


def test_window_grows_to_fill_a_long_network_path() -> None:
    async def main() -> None:
        server = Server(1000, MEDIUM, delay_s=0.3)
        await server.offer(150, 20)
        assert not server.rejected
        assert max(call.latency_s for call in server.completed()[-100:]) < 0.5

    simulate(main)


def test_overload_admits_no_more_medium_writes_than_can_be_forwarded_in_frames() -> None:
    async def main() -> None:
        server = Server(80, MEDIUM)
        await server.offer(400, 20)
        assert len(server.completed()) > 0.95 * 80 * 20
        assert server.working_max <= 80 * limits.FRAMED_WINDOW_S

    simulate(main)


def test_slow_clients_delay_neither_each_other_nor_a_fast_one() -> None:
    async def main() -> None:
        server = Server(10, LARGE)
        for _ in range(1000):
            server.send(client_s=100)
        await server.offer(100, 10, client_s=100)
        fast = server.send()
        await asyncio.sleep(1)
        assert not server.rejected
        assert fast.latency_s < 0.5

    simulate(main)


def test_waiting_requests_are_bounded_at_the_expense_of_the_largest_owner() -> None:
    async def main() -> None:
        server = Server(10, MEDIUM)
        for number in range(2000):
            server.send("quiet" if number % 100 == 50 else "busy", held_bytes=MEDIUM)
        assert server.waiting_max * MEDIUM <= limits.QUEUED_BYTES_MAX
        assert {call.owner for call in server.rejected} == {"busy"}

    simulate(main)


def test_number_of_waiting_requests_is_bounded() -> None:
    async def main() -> None:
        server = Server(10, SMALL)
        for _ in range(limits.QUEUED_REQUESTS_MAX + 1000):
            server.send()
        assert server.waiting_max == limits.QUEUED_REQUESTS_MAX

    simulate(main)


def test_request_is_rejected_before_its_own_timeout() -> None:
    async def main() -> None:
        server = Server(0, MEDIUM)
        for _ in range(100):
            server.send(timeout_s=2)
        await asyncio.sleep(2)
        assert server.admission.waiting_count == 0
        assert server.rejected

    simulate(main)


def test_no_request_waits_beyond_the_deadline_of_the_queue() -> None:
    async def main() -> None:
        server = Server(0, MEDIUM)
        for _ in range(900):
            server.send()
        await asyncio.sleep(QUEUE_WAIT_S_MAX + 1)
        assert server.admission.waiting_count == 0
        assert server.rejected

    simulate(main)
