"""More concurrent calls than the client has connections."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing

import pytest
from aiohttp import web

from raftfs import AsyncClient, errors
from raftfs.client.http.connection_limit import ConnectionSlots, NoFreeConnection
from raftfs.client.http.retry import Budget
from raftfs.limits import CLIENT_BLOCK_BYTES, CLIENT_CONNECTIONS_MAX
from tests.support.scripted_server import ScriptedServer, body_of, content, drop, entry

_FOREVER_S = 1000.0


@pytest.fixture
async def patient(scripted: ScriptedServer) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(scripted.url, deadline_s=_FOREVER_S, attempt_s=_FOREVER_S, direct=False) as client:
        yield client


class Gates:
    """A server step that holds each response until the test releases it."""

    def __init__(self, server: ScriptedServer) -> None:
        self._server = server
        self._open: list[asyncio.Event] = []
        self._changed = asyncio.Condition()

    async def step(self, request: web.BaseRequest) -> web.StreamResponse:
        await body_of(request)
        gate = asyncio.Event()
        async with self._changed:
            self._open.append(gate)
            self._changed.notify_all()
        await gate.wait()
        return await (drop if request.path.endswith("/doubtful") else entry(201))(request)

    async def seen(self, count: int) -> list[str]:
        """Wait until ``count`` requests have arrived, and return the paths of all requests."""
        async with self._changed:
            await self._changed.wait_for(lambda: len(self._open) >= count)
        return [seen.target.removeprefix("/v1/files") for seen in self._server.seen]

    def open(self, number: int) -> None:
        self._open[number].set()


async def _ended(tasks: list[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def test_who_asked_first_is_served_first(scripted: ScriptedServer, patient: AsyncClient) -> None:
    gates = Gates(scripted)
    scripted.play(gates.step)

    async def write_on(number: int) -> None:
        await patient.write(f"/{number}", b"x")
        await patient.write("/more", b"x")

    tasks = [asyncio.create_task(write_on(number)) for number in range(CLIENT_CONNECTIONS_MAX + 5)]
    for number in range(5):
        paths = await gates.seen(CLIENT_CONNECTIONS_MAX + number)
        assert paths[CLIENT_CONNECTIONS_MAX:] == [f"/{CLIENT_CONNECTIONS_MAX + one}" for one in range(number)]
        gates.open(number)
    assert (await gates.seen(CLIENT_CONNECTIONS_MAX + 5))[-1] == f"/{CLIENT_CONNECTIONS_MAX + 4}"
    await _ended(tasks)


async def test_what_had_no_turn_was_not_applied(scripted: ScriptedServer, patient: AsyncClient) -> None:
    gates = Gates(scripted)
    scripted.play(gates.step)
    tasks = [asyncio.create_task(patient.remove(f"/{number}")) for number in range(CLIENT_CONNECTIONS_MAX)]
    await gates.seen(CLIENT_CONNECTIONS_MAX)
    with pytest.raises(errors.DeadlineExceeded, match=f"{CLIENT_CONNECTIONS_MAX} connections") as caught:
        await patient.write("/late", b"x", timeout=0.05)
    assert caught.value.outcome == "not_applied"
    assert "/late" not in await gates.seen(CLIENT_CONNECTIONS_MAX)
    await _ended(tasks)


async def test_what_had_a_turn_and_no_second_one_stays_doubtful(scripted: ScriptedServer, patient: AsyncClient) -> None:
    gates = Gates(scripted)
    scripted.play(gates.step)
    doubtful = asyncio.create_task(patient.write("/doubtful", b"x", timeout=1))
    await gates.seen(1)
    tasks = [asyncio.create_task(patient.remove(f"/{number}")) for number in range(CLIENT_CONNECTIONS_MAX)]
    await gates.seen(CLIENT_CONNECTIONS_MAX)
    gates.open(0)
    with pytest.raises(errors.UnknownOutcome):
        await doubtful
    await _ended(tasks)


async def test_watches_take_nobodys_turn(scripted: ScriptedServer, patient: AsyncClient) -> None:
    async def step(request: web.BaseRequest) -> web.StreamResponse:
        if request.path != "/v1/watch":
            return await entry(201)(request)
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(b'id: 7\ndata: {"revision": 7, "time_ms": 1, "changes": []}\n\n')
        await asyncio.Event().wait()
        return response

    async def watch(told: asyncio.Event) -> None:
        async with aclosing(patient.watch()) as events:  # type: ignore[type-var]
            async for _ in events:
                told.set()

    scripted.play(step)
    told = [asyncio.Event() for _ in range(CLIENT_CONNECTIONS_MAX + 1)]
    tasks = [asyncio.create_task(watch(one)) for one in told]
    for one in told:
        await one.wait()
    await patient.write("/f", b"x")
    await _ended(tasks)


async def test_long_downloads_wait_for_each_other_alone(scripted: ScriptedServer, patient: AsyncClient) -> None:
    data = bytes(CLIENT_BLOCK_BYTES + 1)
    begun, go_on = asyncio.Semaphore(0), asyncio.Event()

    async def step(request: web.BaseRequest) -> web.StreamResponse:
        if request.method != "GET":
            return await entry(201)(request)
        if "Range" in request.headers:
            return await content(data)(request)
        response = web.StreamResponse(
            headers={"ETag": '"r5"', "Raftfs-Revision": "9", "Content-Length": f"{len(data)}"}
        )
        await response.prepare(request)
        begun.release()
        await go_on.wait()
        await response.write(data)
        return response

    scripted.play(step)
    tasks = [asyncio.create_task(patient.read("/f")) for _ in range(CLIENT_CONNECTIONS_MAX + 5)]
    for _ in tasks:
        await begun.acquire()
    await patient.write("/f", b"x")
    go_on.set()
    assert set(await asyncio.gather(*tasks)) == {data}


async def test_what_makes_a_body_may_read_from_the_same_client(scripted: ScriptedServer, patient: AsyncClient) -> None:
    async def step(request: web.BaseRequest) -> web.StreamResponse:
        return await (content(b"x") if request.method == "GET" else entry(201))(request)

    async def copied() -> AsyncIterator[bytes]:
        yield await patient.read("/f")

    scripted.play(step)
    await asyncio.gather(*(patient.write("/g", copied()) for _ in range(CLIENT_CONNECTIONS_MAX + 5)))
    assert [seen.body for seen in scripted.seen if seen.method == "PUT"] == [b"x"] * (CLIENT_CONNECTIONS_MAX + 5)


def _budget(*, total_s: float | None = _FOREVER_S, ago_s: float = 0.0) -> Budget:
    return Budget(total_s=total_s, idle_s=_FOREVER_S, now_s=asyncio.get_running_loop().time() - ago_s)


async def test_who_is_cancelled_takes_no_turn_along() -> None:
    slots = ConnectionSlots(1)
    await slots.acquire(_budget())
    first, second, third = (asyncio.create_task(slots.acquire(_budget())) for _ in range(3))
    await asyncio.sleep(0)
    first.cancel()
    await asyncio.gather(first, return_exceptions=True)
    slots.release()
    second.cancel()  # it has been granted the permit, but has not woken up yet
    await third
    assert second.cancelled()


async def test_a_transfer_waits_as_long_as_those_before_it_move() -> None:
    slots = ConnectionSlots(1)
    await slots.acquire(_budget())
    with pytest.raises(NoFreeConnection):
        await slots.acquire(_budget(total_s=None, ago_s=2 * _FOREVER_S))
    slots.moved_s = asyncio.get_running_loop().time()
    with pytest.raises(NoFreeConnection):
        await slots.acquire(_budget(ago_s=2 * _FOREVER_S))
    waiting = asyncio.create_task(slots.acquire(_budget(total_s=None, ago_s=2 * _FOREVER_S)))
    await asyncio.sleep(0)
    slots.release()
    await waiting
