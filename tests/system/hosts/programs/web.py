"""A WSGI and an ASGI application."""

import asyncio

import workload


def wsgi(environ, start_response):
    result = workload.run()
    assert asyncio._get_running_loop() is None  # otherwise Django rejects all queries
    start_response("200 OK", [])
    return [result.encode()]


async def asgi(scope, receive, send):
    await asyncio.get_running_loop().getaddrinfo("localhost", 0)  # starts the threads that uvloop keeps for itself
    await workload.run_async()
    result = await asyncio.to_thread(workload.run)  # as frameworks run a blocking view
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": result.encode()})
