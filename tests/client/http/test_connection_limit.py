"""More concurrent calls than the client has connections."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing

import pytest
from aiohttp import web

from raftfs import AsyncClient, errors
from raftfs.client.http.connection_limit import ConnectionLimiter, NoFreeConnection
from raftfs.client.http.retry import CallDeadline
from raftfs.client.http.uploading.private_uploads import Renewer
from raftfs.common.protocol.upload_names import Owner
from raftfs.limits import CLIENT_BLOCK_BYTES, CLIENT_CONNECTIONS_MAX
from tests.support.scripted_server import ScriptedServer, content, drop, entry, read_body

_FOREVER_S = 1000.0


@pytest.fixture
async def patient(scripted: ScriptedServer) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(scripted.url, deadline_s=_FOREVER_S, attempt_s=_FOREVER_S, direct=False) as client:
        yield client


class GatedResponder:
    """A server step that holds each response until the test releases it."""

    def __init__(self, server: ScriptedServer) -> None:
        self._server = server
        self._gates: list[asyncio.Event] = []
        self._changed = asyncio.Condition()

    async def step(self, request: web.BaseRequest) -> web.StreamResponse:
        await read_body(request)
        gate = asyncio.Event()
        async with self._changed:
            self._gates.append(gate)
            self._changed.notify_all()
        await gate.wait()
        return await (drop if request.path.endswith("/doubtful") else entry(201))(request)

    async def wait_for_requests(self, count: int) -> list[str]:
        """Wait until ``count`` requests have arrived, and return the paths of all requests."""
        async with self._changed:
            await self._changed.wait_for(lambda: len(self._gates) >= count)
        return [seen.target.removeprefix("/v1/files") for seen in self._server.seen]

    def release(self, number: int) -> None:
        self._gates[number].set()


async def _cancel_all(tasks: list[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def test_waiting_calls_get_connections_in_fifo_order(scripted: ScriptedServer, patient: AsyncClient) -> None:
    gates = GatedResponder(scripted)
    scripted.play(gates.step)

    async def write_twice(number: int) -> None:
        await patient.write(f"/{number}", b"x")
        await patient.write("/more", b"x")

    tasks = [asyncio.create_task(write_twice(number)) for number in range(CLIENT_CONNECTIONS_MAX + 5)]
    for number in range(5):
        paths = await gates.wait_for_requests(CLIENT_CONNECTIONS_MAX + number)
        assert paths[CLIENT_CONNECTIONS_MAX:] == [f"/{CLIENT_CONNECTIONS_MAX + one}" for one in range(number)]
        gates.release(number)
    assert (await gates.wait_for_requests(CLIENT_CONNECTIONS_MAX + 5))[-1] == f"/{CLIENT_CONNECTIONS_MAX + 4}"
    await _cancel_all(tasks)


async def test_renewals_and_locks_do_not_wait_behind_writes(scripted: ScriptedServer, patient: AsyncClient) -> None:
    gates = GatedResponder(scripted)
    scripted.play(gates.step)
    count = CLIENT_CONNECTIONS_MAX + 1
    tasks = [asyncio.create_task(patient.write(f"/{number}", b"x")) for number in range(count)]
    tasks += [asyncio.create_task(patient.leases.release(f"/{number}")) for number in range(count)]
    uploads = Renewer(patient._transport, Owner.make(1))
    async with asyncio.timeout(60):
        await gates.wait_for_requests(2 * CLIENT_CONNECTIONS_MAX)
        tasks.append(asyncio.create_task(patient.leases.renew("/job", 1)))
        uploads.start()
        await gates.wait_for_requests(2 * CLIENT_CONNECTIONS_MAX + 2)
    assert {seen.method for seen in scripted.seen[-2:]} == {"PATCH", "HEAD"}
    await _cancel_all(tasks)


async def test_write_that_never_got_a_connection_is_not_applied(scripted: ScriptedServer, patient: AsyncClient) -> None:
    gates = GatedResponder(scripted)
    scripted.play(gates.step)
    tasks = [asyncio.create_task(patient.remove(f"/{number}")) for number in range(CLIENT_CONNECTIONS_MAX)]
    await gates.wait_for_requests(CLIENT_CONNECTIONS_MAX)
    with pytest.raises(errors.DeadlineExceeded, match=f"{CLIENT_CONNECTIONS_MAX} connections") as caught:
        await patient.write("/late", b"x", timeout=0.05)
    assert caught.value.outcome == "not_applied"
    assert "/late" not in await gates.wait_for_requests(CLIENT_CONNECTIONS_MAX)
    await _cancel_all(tasks)


async def test_outcome_stays_unknown_if_the_retry_gets_no_connection(
    scripted: ScriptedServer, patient: AsyncClient
) -> None:
    gates = GatedResponder(scripted)
    scripted.play(gates.step)
    maybe_applied = asyncio.create_task(patient.write("/doubtful", b"x", timeout=1))
    await gates.wait_for_requests(1)
    tasks = [asyncio.create_task(patient.remove(f"/{number}")) for number in range(CLIENT_CONNECTIONS_MAX)]
    await gates.wait_for_requests(CLIENT_CONNECTIONS_MAX)
    gates.release(0)
    with pytest.raises(errors.UnknownOutcome):
        await maybe_applied
    await _cancel_all(tasks)


async def test_watches_do_not_count_against_the_connection_limit(
    scripted: ScriptedServer, patient: AsyncClient
) -> None:
    async def step(request: web.BaseRequest) -> web.StreamResponse:
        if request.path != "/v1/watch":
            return await entry(201)(request)
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(b'id: 7\ndata: {"revision": 7, "time_ms": 1, "changes": []}\n\n')
        await asyncio.Event().wait()
        return response

    async def watch(received: asyncio.Event) -> None:
        async with aclosing(patient.watch()) as events:
            async for _ in events:
                received.set()

    scripted.play(step)
    received = [asyncio.Event() for _ in range(CLIENT_CONNECTIONS_MAX + 1)]
    tasks = [asyncio.create_task(watch(one)) for one in received]
    try:
        async with asyncio.timeout(30):
            for one in received:
                await one.wait()
            await patient.write("/f", b"x")
        assert not any(task.done() for task in tasks)
    finally:
        await _cancel_all(tasks)


async def test_large_downloads_do_not_block_small_requests(scripted: ScriptedServer, patient: AsyncClient) -> None:
    data = bytes(CLIENT_BLOCK_BYTES + 1)
    started, resume = asyncio.Semaphore(0), asyncio.Event()

    async def step(request: web.BaseRequest) -> web.StreamResponse:
        if request.method != "GET":
            return await entry(201)(request)
        if "Range" in request.headers:
            return await content(data)(request)
        response = web.StreamResponse(
            headers={"ETag": '"r5"', "Raftfs-Revision": "9", "Content-Length": f"{len(data)}"}
        )
        await response.prepare(request)
        started.release()
        await resume.wait()
        await response.write(data)
        return response

    scripted.play(step)
    tasks = [asyncio.create_task(patient.read("/f")) for _ in range(CLIENT_CONNECTIONS_MAX + 5)]
    for _ in tasks:
        await started.acquire()
    await patient.write("/f", b"x")
    resume.set()
    assert set(await asyncio.gather(*tasks)) == {data}


async def test_body_producer_can_read_from_the_same_client(scripted: ScriptedServer, patient: AsyncClient) -> None:
    async def step(request: web.BaseRequest) -> web.StreamResponse:
        return await (content(b"x") if request.method == "GET" else entry(201))(request)

    async def copy_from_store() -> AsyncIterator[bytes]:
        yield await patient.read("/f")

    scripted.play(step)
    await asyncio.gather(*(patient.write("/g", copy_from_store()) for _ in range(CLIENT_CONNECTIONS_MAX + 5)))
    assert [seen.body for seen in scripted.seen if seen.method == "PUT"] == [b"x"] * (CLIENT_CONNECTIONS_MAX + 5)


def _deadline(*, total_s: float | None = _FOREVER_S, ago_s: float = 0.0) -> CallDeadline:
    return CallDeadline(total_s=total_s, idle_s=_FOREVER_S, now_s=asyncio.get_running_loop().time() - ago_s)


async def test_cancelled_waiter_does_not_leak_its_permit() -> None:
    limiter = ConnectionLimiter(1)
    await limiter.acquire(_deadline())
    first, second, third = (asyncio.create_task(limiter.acquire(_deadline())) for _ in range(3))
    await asyncio.sleep(0)
    first.cancel()
    await asyncio.gather(first, return_exceptions=True)
    limiter.release()
    second.cancel()  # it has been granted the permit, but has not woken up yet
    await third
    assert second.cancelled()


async def test_queued_transfer_waits_while_others_make_progress() -> None:
    limiter = ConnectionLimiter(1)
    await limiter.acquire(_deadline())
    with pytest.raises(NoFreeConnection):
        await limiter.acquire(_deadline(total_s=None, ago_s=2 * _FOREVER_S))
    limiter.last_activity_s = asyncio.get_running_loop().time()
    with pytest.raises(NoFreeConnection):
        await limiter.acquire(_deadline(ago_s=2 * _FOREVER_S))
    waiting = asyncio.create_task(limiter.acquire(_deadline(total_s=None, ago_s=2 * _FOREVER_S)))
    await asyncio.sleep(0)
    limiter.release()
    await waiting
