"""A gateway whose requests to the store fail on demand."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.client.options import Options
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.server import S3Config, S3Server
from tests.interfaces.s3.conftest import Endpoint
from tests.support.failing_proxy import failing_proxy


@contextmanager
def failing_gateway(endpoint: Endpoint, failing: str) -> Iterator[Any]:
    """Yield a client of a gateway whose requests to the store fail if they match the pattern ``failing``."""
    options = endpoint.fs.options
    with failing_proxy(options.endpoints[0], failing) as proxy:
        server = S3Server(S3Config("127.0.0.1:0"), AccessKeyCache(Options((proxy,), token=options.token)))
        thread = EventLoopThread()
        thread.run(server.__aenter__())
        try:
            yield endpoint._replace(url=server.url).client()
        finally:
            thread.run(server.__aexit__(None, None, None))
            thread.stop()
