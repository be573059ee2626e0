"""An S3 gateway that authenticates with a client certificate does not lend its permissions to access keys."""

from __future__ import annotations

import asyncio
from pathlib import Path

from raftfs import AsyncClient
from raftfs.client.gateway_client import GatewayClient
from raftfs.s3.auth.access_keys import AccessKeyCache
from raftfs.s3.server import S3Config, S3Server
from tests.s3.conftest import Endpoint
from tests.s3.test_fast_path import exchange, signed
from tests.system.security.nodes import tls_cluster
from tests.system.security.token_requests import AUTH, ROOT
from tests.system.tls.invalid_certificates import valid_certificate


async def test_access_keys_do_not_inherit_the_gateway_permissions(tmp_path: Path) -> None:
    async with (
        tls_cluster(tmp_path, auth=AUTH) as cluster,
        AsyncClient(cluster.frontend, ca=cluster.ca / "ca.crt", token=ROOT) as root,
    ):
        await root.cluster_wait()
        await root.certificate_allow("gateway", ["admin:/"])
        for bucket in ("mine", "other"):
            await root.write(f"/{bucket}/k", b"x", parents=True)
        secret = await root.token_create("scoped", ["reader:/mine"], s3=True)
        files = valid_certificate(cluster.ca, "gateway")
        options = GatewayClient(
            cluster.nodes[cluster.leader()].url, ca=files.ca, cert=files.cert, key=files.key
        ).options
        async with S3Server(S3Config("127.0.0.1:0"), AccessKeyCache(options)) as server:

            async def status(target: str) -> bytes:
                request = signed(Endpoint(server.url, None, "scoped", secret), target)
                return (await asyncio.to_thread(exchange, server.url, request)).split()[1]

            assert (await status("/mine/k"), await status("/other/k")) == (b"200", b"403")
            await root.token_revoke("scoped")
            assert await status("/mine/k") == b"403"
