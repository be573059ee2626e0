"""Reads through the S3 gateways, which read the files of the node beside them, and the count of those local reads."""

import asyncio
import random
import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

import aiohttp

from raftfs.interfaces.s3.auth.signature_v4 import sign_request
from tests.fault_injection.checkers import history as h
from tests.fault_injection.nemesis import bodies
from tests.fault_injection.nemesis.operations import ATTEMPT_S_MAX, VALUE_KEY, ClientResults

ACCESS_KEY: Final = "nemesis"
_HEAD_CHANCE: Final = 0.25
_RECONNECT_CHANCE: Final = 0.03  # a connection stays with one worker


@dataclass(frozen=True)
class S3Gateways:
    """The gateways' URLs by name, and the secret of ``ACCESS_KEY``."""

    urls: Mapping[str, str]
    secret: str


class S3Reader:
    """A client that adds its reads to the history of the other clients. Each top-level directory is a bucket."""

    def __init__(self, name: str, gateways: S3Gateways, results: ClientResults, rng: random.Random) -> None:
        self._name = name
        self._gateways = gateways
        self._results = results
        self._rng = rng
        self._session = aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(connect=1))

    async def close(self) -> None:
        await self._session.close()

    async def read(self, path: str, gateway: str) -> bool:
        """Send one GET or HEAD. Return False if there was no definitive response."""
        method = "HEAD" if self._rng.random() < _HEAD_CHANCE else "GET"
        url = self._gateways.urls[gateway]
        headers = {"host": url.removeprefix("http://")}
        target = sign_request(method, path, {}, headers, ACCESS_KEY, self._gateways.secret, "us-east-1")
        if self._rng.random() < _RECONNECT_CHANCE:
            headers["connection"] = "close"
        begin = time.monotonic()
        try:
            async with (
                asyncio.timeout(ATTEMPT_S_MAX),
                self._session.request(method, url + target, headers=headers) as response,
            ):
                result = _parse_response(path, response, await response.read())
        except aiohttp.ClientError, TimeoutError, OSError:
            result = None
        end = time.monotonic()
        if isinstance(result, bodies.CorruptBody):
            self._results.anomalies.append(
                f"{end:.6f} {self._name} through {gateway}: {method} {path}: {result.reason}"
            )
            result = None
        if result is None:
            self._results.outcomes["S3 fail"] += 1
            return False
        self._results.outcomes["S3 ok"] += 1
        note = f"{gateway}:{method}"
        self._results.history.append(h.Operation(h.Read(path), result, begin, end, self._name, None, note))
        return True


def _parse_response(path: str, response: aiohttp.ClientResponse, body: bytes) -> str | bodies.CorruptBody | None:
    """Return the value that was read, or None if the cluster was unavailable."""
    is_head = response.method == "HEAD"
    if response.status == 503:
        return None
    if response.status == 404 and (is_head or b"<Code>NoSuchKey</Code>" in body):
        return h.MISSING
    labeled = response.headers.get(f"x-amz-meta-{VALUE_KEY}")
    if response.status != 200 or labeled is None:
        return bodies.CorruptBody(f"response {response.status}: {body[:300]!r}")
    if is_head:
        return labeled
    value = bodies.verify_and_parse_value(path.rpartition("/")[0], body)
    if isinstance(value, str) and value != labeled:
        return bodies.CorruptBody(f"the bytes of write {value} with the metadata of write {labeled}")
    return value
