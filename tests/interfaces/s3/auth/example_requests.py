"""Builds requests for the signature checks, without a server."""

import time
from collections.abc import Iterator

import pytest
from multidict import CIMultiDict

from raftfs.common import http
from raftfs.interfaces.s3.protocol.request import S3Request

KEY, SECRET = "AKIAIOSFODNN7EXAMPLE", "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"

_bodies: list[http.RequestBody] = []


@pytest.fixture(autouse=True)
def release_bodies() -> Iterator[None]:
    """Release each body as a server would. Until then it counts towards the limit for the whole process."""
    yield
    while _bodies:
        _bodies.pop().release()


async def get_secret(access_key: str) -> str | None:
    return SECRET if access_key == KEY else None


def request(method: str, target: str, headers: dict[str, str], body: bytes = b"") -> S3Request:
    """Build a request. In header names, ``_`` stands for ``-``."""
    given = CIMultiDict({name.replace("_", "-"): value for name, value in headers.items()})
    sent = http.RequestBody(len(body), data=body)
    _bodies.append(sent)
    call = http.Request(method, target, given, sent, timeout_s=5, clock=time.monotonic)
    return S3Request(call, ["s3.amazonaws.com"])
