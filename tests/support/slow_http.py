"""HTTP requests whose body is sent, or whose response is read, at a pace that the test chooses."""

import http.client
import socket
import time
from collections.abc import Mapping
from contextlib import ExitStack
from urllib.parse import urlsplit

from raftfs.common.net.spool import ALL_SPOOLS
from raftfs.limits import SLOW_CLIENT_BLOCK_BYTES


def start_request(
    stack: ExitStack, method: str, url: str, headers: Mapping[str, str], body_bytes: int = 0
) -> http.client.HTTPConnection:
    """Send only the head of a request. The connection has a small receive buffer, and is closed with ``stack``."""
    parts = urlsplit(url)
    connection = http.client.HTTPConnection(parts.netloc, timeout=60)
    stack.callback(connection.close)
    connection.sock = socket.socket()
    connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 * 1024)
    connection.sock.settimeout(60)
    connection.sock.connect((parts.hostname, parts.port))
    connection.putrequest(method, url.removeprefix(f"http://{parts.netloc}"))
    for name, value in {**headers, **({"Content-Length": str(body_bytes)} if body_bytes else {})}.items():
        connection.putheader(name, value)
    connection.endheaders()
    return connection


def wait_until_spilled(spools: int) -> None:
    """Wait until the servers in this process hold no more than the unfinished blocks of that many spools in memory."""
    while ALL_SPOOLS.memory_bytes > spools * SLOW_CLIENT_BLOCK_BYTES:
        time.sleep(0.01)
