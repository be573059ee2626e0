"""One interface to the protocols under test, so that all of them run the same workloads."""

import asyncio
import base64
import json
import re
from typing import Final

from bench.http_client import HttpClient, Response
from bench.objects import Payload
from bench.run import VerificationError
from bench.servers import Endpoint
from bench.signing import BUCKET
from raftfs import AsyncClient
from raftfs.errors import NotFound

PAGE_KEYS: Final = 1000
_RETRY_DELAYS_S: Final = (0.05, 0.2, 1.0)
_LISTED_KEY: Final = re.compile(rb"<Key>([^<]*)</Key>")


class StatusError(VerificationError):
    """A response has an unexpected HTTP status."""


class Store:
    """A client of one system. ``pids`` are the system's servers. A store implements what its workloads need."""

    def __init__(self, pids: list[int]) -> None:
        self.pids = pids
        self.node_pids: list[int] = []
        self.retries = 0

    async def create_directory(self, name: str) -> None:
        """Prepare for keys that start with ``name/``."""

    def disconnect(self) -> None:
        """Close idle connections, which a server might otherwise time out between two measurements."""

    async def put(self, key: str, payload: Payload) -> None:
        raise NotImplementedError

    async def get(self, key: str, span: range | None = None) -> bytes | bytearray:
        raise NotImplementedError

    async def size(self, key: str) -> int | None:
        """Return an object's size, or None if it does not exist."""
        raise NotImplementedError

    async def list(self, directory: str) -> list[str]:
        """Return the first ``PAGE_KEYS`` keys in a directory."""
        raise NotImplementedError

    async def delete(self, key: str) -> None:
        raise NotImplementedError


class _HttpStore(Store):
    def __init__(self, endpoint: Endpoint) -> None:
        super().__init__(endpoint.pids)
        self.node_pids = endpoint.node_pids
        self.retry_delays_s: tuple[float, ...] = _RETRY_DELAYS_S
        self._url = endpoint.url
        self._http = HttpClient(endpoint.url, endpoint.ca)

    def disconnect(self) -> None:
        self._http.disconnect()

    async def _request(
        self, method: str, target: str, headers: dict[str, str], body: bytes = b"", *, expect: tuple[int, ...] = (200,)
    ) -> Response:
        """Like an SDK, retry after a server error. The time that this takes counts as latency."""
        response = await self._http.request(method, target, headers, body)
        for delay_s in self.retry_delays_s:
            if response.status < 500:
                break
            self.retries += 1
            await asyncio.sleep(delay_s)
            response = await self._http.request(method, target, headers, body)
        if response.status not in expect:
            raise StatusError(f"{method} {self._url}{target}: {response.status} {bytes(response.body[:500])!r}")
        return response


class S3Store(_HttpStore):
    def __init__(self, endpoint: Endpoint) -> None:
        super().__init__(endpoint)
        self._sign = endpoint.signer().headers

    async def put(self, key: str, payload: Payload) -> None:
        target = f"/{BUCKET}/{key}"
        await self._request("PUT", target, self._sign("PUT", target, payload.sha256), payload.data)

    async def get(self, key: str, span: range | None = None) -> bytes | bytearray:
        target = f"/{BUCKET}/{key}"
        headers = self._sign("GET", target)
        if span:
            headers["Range"] = f"bytes={span.start}-{span.stop - 1}"
        return (await self._request("GET", target, headers, expect=(206 if span else 200,))).body

    async def size(self, key: str) -> int | None:
        target = f"/{BUCKET}/{key}"
        response = await self._request("HEAD", target, self._sign("HEAD", target), expect=(200, 404))
        return response.content_length if response.status == 200 else None

    async def list(self, directory: str) -> list[str]:
        target = f"/{BUCKET}?list-type=2&prefix={directory}%2F"
        response = await self._request("GET", target, self._sign("GET", target))
        return [key.decode() for key in _LISTED_KEY.findall(response.body)]

    async def delete(self, key: str) -> None:
        target = f"/{BUCKET}/{key}"
        await self._request("DELETE", target, self._sign("DELETE", target), expect=(204,))

    async def copy(self, source_key: str, key: str) -> None:
        target = f"/{BUCKET}/{key}"
        await self._request("PUT", target, self._sign("PUT", target, copy_source=f"/{BUCKET}/{source_key}"))


class LibraryStore(Store):
    def __init__(self, client: AsyncClient, pids: list[int]) -> None:
        super().__init__(pids)
        self._client = client

    async def create_directory(self, name: str) -> None:
        await self._client.mkdir(f"/{name}", exist_ok=True)

    async def put(self, key: str, payload: Payload) -> None:
        await self._client.write(f"/{key}", payload.data)

    async def get(self, key: str, span: range | None = None) -> bytes:
        if span:
            return await self._client.read(f"/{key}", start=span.start, stop=span.stop)
        return await self._client.read(f"/{key}")

    async def size(self, key: str) -> int | None:
        try:
            return (await self._client.stat(f"/{key}")).size
        except NotFound:
            return None

    async def list(self, directory: str) -> list[str]:
        page = await self._client.list_page(f"/{directory}", limit=PAGE_KEYS)
        return [entry.path[1:] for entry in page.entries]

    async def delete(self, key: str) -> None:
        await self._client.remove(f"/{key}")


class HttpApiStore(_HttpStore):
    """The HTTP API of raftfs, used as ``curl`` would use it."""

    async def create_directory(self, name: str) -> None:
        await self._request("PUT", f"/v1/dirs/{name}", {}, expect=(200, 201))

    async def put(self, key: str, payload: Payload) -> None:
        await self._request("PUT", f"/v1/files/{key}", {}, payload.data, expect=(201,))

    async def get(self, key: str, span: range | None = None) -> bytes | bytearray:
        return (await self._request("GET", f"/v1/files/{key}", {})).body


class EtcdStore(_HttpStore):
    """etcd's JSON gateway. Its reads are linearizable by default."""

    async def put(self, key: str, payload: Payload) -> None:
        body = b'{"key":"%s","value":"%s"}' % (base64.b64encode(key.encode()), base64.b64encode(payload.data))
        await self._request("POST", "/v3/kv/put", {}, body)

    async def get(self, key: str, span: range | None = None) -> bytes:
        response = await self._request("POST", "/v3/kv/range", {}, b'{"key":"%s"}' % base64.b64encode(key.encode()))
        return base64.b64decode(json.loads(response.body)["kvs"][0]["value"])
