"""How the workers divide the connections of one listening socket. All of them run in this process's event loop."""

import asyncio
import socket
from contextlib import ExitStack

from raftfs.common.net.shared_listener import SharedListener
from raftfs.common.workers import Gauge, Worker, WorkerGroup


async def distribute(connections: int, *, running: int, frozen: int, patience_s: float) -> list[int]:
    """Queue all connections at once, and return how many each running worker accepts."""
    accepted: list[list[socket.socket]] = [[] for _ in range(running)]
    arrivals = asyncio.Semaphore(0)
    with ExitStack() as stack:
        server = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        group = WorkerGroup(running + frozen, [server])

        def start_worker(number: int) -> None:
            async def set_up(conn: socket.socket) -> None:
                accepted[number].append(stack.enter_context(conn))
                arrivals.release()

            listener = SharedListener(
                Worker(group, number),
                [server.dup()],
                lambda conn, _: asyncio.create_task(set_up(conn)),
                lambda: len(accepted[number]),
                patience_s,
            )
            listener.start()
            stack.callback(listener.close)

        for _ in range(connections):
            stack.enter_context(socket.create_connection(server.getsockname()))
        for number in range(running):
            start_worker(number)
        for number in range(running, running + frozen):
            Worker(group, number).publish(Gauge.IS_ACCEPTING, 1)
        for _ in range(connections):
            await arrivals.acquire()
    return [len(each) for each in accepted]


async def test_burst_of_connections_is_spread_over_the_workers() -> None:
    counts = await distribute(32, running=4, frozen=0, patience_s=600)
    assert max(counts) <= 10


async def test_frozen_worker_does_not_hold_up_connections() -> None:
    assert await distribute(8, running=1, frozen=1, patience_s=0.01) == [8]
