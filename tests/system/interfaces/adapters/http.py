"""The HTTP API and WebDAV."""

from urllib3 import BaseHTTPResponse, PoolManager

from tests.system.interfaces.outcomes import Difference, Unavailable


class HttpInterface:
    """An interface that accepts plain HTTP requests for a file."""

    unavailable_statuses: tuple[int, ...] = (503, 504)

    def __init__(self, pool: PoolManager) -> None:
        self._pool = pool

    def url(self, method: str, path: str) -> str:
        raise NotImplementedError

    def request(
        self, method: str, path: str, headers: dict[str, str] | None = None, body: bytes | None = None
    ) -> BaseHTTPResponse:
        return self.send(method, self.url(method, path), headers, body)

    def send(
        self, method: str, url: str, headers: dict[str, str] | None = None, body: bytes | None = None
    ) -> BaseHTTPResponse:
        response = self._pool.request(method, url, headers=headers, body=body)
        if response.status in self.unavailable_statuses:
            raise Unavailable(f"{method}: {response.status} {response.data!r}", may_be_applied=True)
        return response


def expect_status(response: BaseHTTPResponse, *allowed: int) -> BaseHTTPResponse:
    if response.status not in allowed:
        detail = f"{response.status} instead of {allowed}, with {len(response.data)} bytes: {response.data[:200]!r}"
        raise Difference("wrong status", detail)
    return response


class HttpApi(HttpInterface):
    def __init__(self, pool: PoolManager, base_url: str) -> None:
        super().__init__(pool)
        self._base_url = base_url

    def url(self, method: str, path: str) -> str:
        return f"{self._base_url}/{path}"

    def read(self, path: str) -> bytes | None:
        response = expect_status(self.request("GET", path), 200, 404)
        return response.data if response.status == 200 else None

    def write(self, path: str, content: bytes) -> None:
        expect_status(self.request("PUT", path, body=content), 200, 201, 204)


class WebDav(HttpApi):
    def copy(self, source: str, target: str) -> None:
        self._transfer("COPY", source, target)

    def rename(self, source: str, target: str) -> None:
        self._transfer("MOVE", source, target)

    def remove(self, path: str) -> None:
        expect_status(self.request("DELETE", path), 204)

    def _transfer(self, method: str, source: str, target: str) -> None:
        headers = {"Destination": self.url(method, target), "Overwrite": "T"}
        expect_status(self.request(method, source, headers), 201, 204)
