"""A gateway that authenticates with a client certificate does not lend its permissions to its clients."""

import asyncio
import logging
from pathlib import Path

import pytest

from raftfs import AsyncClient
from raftfs.client.caller_authenticator import CallerAuthenticator
from raftfs.client.gateway_client import GatewayClient
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.server import S3Config, S3Server
from raftfs.interfaces.webdav.server import WebdavConfig, WebdavServer
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.gateway_pair import exchange, signed
from tests.system.security.nodes import tls_cluster
from tests.system.security.token_requests import AUTH, ROOT, send
from tests.system.tls.invalid_certificates import valid_certificate


async def test_access_keys_do_not_inherit_the_gateway_permissions(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with (
        tls_cluster(tmp_path, auth=AUTH) as cluster,
        AsyncClient(cluster.frontend, ca=cluster.ca / "ca.crt", token=ROOT) as root,
    ):
        await root.admin.cluster.wait()
        await root.admin.tokens.allow_certificate("gateway", ["admin:/"])
        for bucket in ("mine", "other"):
            await root.write(f"/{bucket}/k", b"x", parents=True)
        secret = await root.admin.tokens.create("scoped", ["reader:/mine"], s3=True)
        files = valid_certificate(cluster.ca, "gateway")
        options = GatewayClient(
            cluster.nodes[cluster.leader()].url, ca=files.ca, cert=files.cert, key=files.key
        ).options
        caplog.set_level(logging.INFO, logger="raftfs.audit")
        async with WebdavServer(WebdavConfig("127.0.0.1:0"), CallerAuthenticator(options)) as webdav:
            for target, route in (("/mine/k", "webdav"), ("/?metrics", "metrics")):
                caplog.clear()
                assert (await send(webdav.url, "GET", target)).status == 401
                assert [one.audit["route"] for one in caplog.records if one.name == "raftfs.audit"] == [route]
        async with S3Server(S3Config("127.0.0.1:0"), AccessKeyCache(options)) as server:

            async def status(target: str) -> bytes:
                request = signed(Endpoint(server.url, None, "scoped", secret), target)
                return (await asyncio.to_thread(exchange, server.url, request)).split()[1]

            assert (await status("/mine/k"), await status("/other/k")) == (b"200", b"403")
            await root.admin.tokens.revoke("scoped")
            assert await status("/mine/k") == b"403"
