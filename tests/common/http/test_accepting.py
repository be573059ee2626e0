"""A crowd of new connections does not make the next client wait for one iteration of the event loop each."""

import asyncio
import socket
from contextlib import ExitStack

import uvloop

from raftfs.common.http import HttpMetrics, HttpServer, Request, Response

CROWD = 200


class _App:
    def __init__(self) -> None:
        self.metrics, self.deadline_s, self.has_audit_log = HttpMetrics(), 60.0, False

    async def respond(self, request: Request) -> Response:
        return Response()


def test_queued_connections_are_accepted_in_batches() -> None:
    async def count_iterations() -> int:
        async with HttpServer(_App(), "127.0.0.1:0", grace_s=0.1) as server:
            with ExitStack() as stack:
                address = ("127.0.0.1", int(server.url.rpartition(":")[2]))
                for _ in range(CROWD):
                    stack.enter_context(socket.create_connection(address))
                iterations = 0
                while len(server.connections) < CROWD:
                    await asyncio.sleep(0)
                    iterations += 1
                return iterations

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        assert runner.run(count_iterations()) < CROWD // 4
