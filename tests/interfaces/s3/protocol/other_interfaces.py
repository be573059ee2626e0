"""Reaches the S3 gateway's files through WebDAV and plain HTTP."""

import http.client
from collections.abc import Iterator
from contextlib import closing
from urllib.parse import urlsplit

import pytest

from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.client.caller_authenticator import CallerAuthenticator
from raftfs.interfaces.webdav.server import WebdavConfig, WebdavServer
from tests.interfaces.s3.conftest import Endpoint


def send(url: str, method: str, target: str, body: bytes = b"", **headers: str | bytes) -> http.client.HTTPResponse:
    """Send one request, and return its response after reading the body. In headers, ``_`` stands for ``-``."""
    with closing(http.client.HTTPConnection(urlsplit(url).netloc, timeout=60)) as connection:
        connection.request(method, target, body, {name.replace("_", "-"): value for name, value in headers.items()})
        response = connection.getresponse()
        response.read()
        return response


@pytest.fixture(scope="module")
def webdav(endpoint: Endpoint) -> Iterator[str]:
    thread, server = (
        EventLoopThread(),
        WebdavServer(WebdavConfig("127.0.0.1:0"), CallerAuthenticator(endpoint.fs.options)),
    )
    thread.run(server.__aenter__())
    yield server.url
    thread.run(server.__aexit__(None, None, None))
    thread.stop()
