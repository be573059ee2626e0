"""Helpers that send HTTP requests with or without a token."""

import json
from typing import Any

import aiohttp

from raftfs.common.net.tokens import digest_of, make_token
from raftfs.config import AuthConfig

ROOT = make_token()


def sha256(token: str) -> str:
    """Return a token's digest in the form that ``root_tokens`` and the API expect."""
    digest = digest_of(token)
    assert digest is not None
    return digest.hex()


AUTH = AuthConfig(root_tokens=[sha256(ROOT)])


class HttpResponse:
    def __init__(self, status: int, headers: dict[str, str], body: bytes) -> None:
        self.status, self.headers, self.body = status, headers, body

    @property
    def code(self) -> str:
        return self.headers.get("Raftfs-Error", "")

    @property
    def json(self) -> Any:
        return json.loads(self.body)


async def send(
    url: str,
    method: str,
    target: str,
    token: str | None = None,
    body: bytes | dict[str, Any] | None = None,
    **headers: str,
) -> HttpResponse:
    """Send one request. A dict body is sent as JSON."""
    sent = {name.replace("_", "-"): value for name, value in headers.items()}
    if token is not None:
        sent["Authorization"] = f"Bearer {token}"
    if isinstance(body, dict):
        body, sent["Content-Type"] = json.dumps(body).encode(), "application/json"
    async with (
        aiohttp.ClientSession(auto_decompress=False) as session,
        session.request(method, url + target, data=body, headers=sent, allow_redirects=False) as response,
    ):
        return HttpResponse(response.status, dict(response.headers), await response.read())


async def new_token(url: str, name: str, *grants: str, **options: Any) -> str:
    """Create a token with grants such as ``writer:/a``, and return its secret."""
    token = make_token()
    parsed = [dict(zip(("role", "prefix"), grant.split(":"), strict=True)) for grant in grants]
    body = {"name": name, "grants": parsed, "sha256": sha256(token), **options}
    response = await send(url, "POST", "/v1/tokens", ROOT, body)
    assert response.status == 201, response.body
    return token
