"""A cluster with identity providers, and clients that sign in to it."""

from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from raftfs import AsyncClient, Credential, errors
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.support.issuer import Issuer
from tests.system.security.token_requests import AUTH, ROOT

FLOW = {"code_verifier": "v" * 43, "redirect_uri": "http://127.0.0.1/callback", "nonce": "n1"}


class Site:
    """A cluster with the providers "company" and "pods". All clients use the last node."""

    def __init__(self, cluster: InProcessCluster, issuer: Issuer, stack: AsyncExitStack) -> None:
        self.cluster, self.issuer, self.url, self._stack = cluster, issuer, cluster.urls[-1], stack
        self.admin, self.anonymous = self.client(ROOT), self.client(None)

    def client(self, token: str | Credential | None) -> AsyncClient:
        client = AsyncClient(self.url, token=token.secret if isinstance(token, Credential) else token, direct=False)
        self._stack.push_async_callback(client.close)
        return client

    async def sign_in(self, **person: Any) -> Credential:
        self.issuer.person |= person
        return await self.anonymous.auth.login_with_code("company", self.issuer.authorize(**FLOW), **FLOW)

    async def post(self, body: dict[str, Any], **headers: str) -> aiohttp.ClientResponse:
        async with aiohttp.request("POST", f"{self.url}/v1/session", json=body, headers=headers) as response:
            await response.read()
            return response

    @property
    def log_index(self) -> int:
        return self.cluster.nodes["n1"].service.reader.applied_position().index


@pytest.fixture
def issuer() -> Iterator[Issuer]:
    with Issuer() as issuer:
        yield issuer


@pytest.fixture
async def site(tmp_path: Path, issuer: Issuer, request: pytest.FixtureRequest) -> AsyncIterator[Site]:
    providers = [issuer.provider(), issuer.provider("pods", client_id=None, audiences=["files"])]
    auth = AUTH.model_copy(update={"providers": providers})
    async with AsyncExitStack() as stack:
        cluster = InProcessCluster(tmp_path, auth=auth, **getattr(request, "param", {"nodes": 1}))
        site = Site(await stack.enter_async_context(cluster), issuer, stack)
        if "version" not in getattr(request, "param", {}):
            await site.admin.admin.bindings.create("staff", "company", "groups", "staff", ["writer:/team"])
        yield site


async def assert_revoked(client: AsyncClient) -> None:
    with pytest.raises(errors.Unauthorized):
        await client.stat("/")
