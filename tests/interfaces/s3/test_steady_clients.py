"""Ten concurrent transfers of 2 to 8 MB/s use no temporary file on a node, a frontend or a gateway."""

import asyncio
import random
from pathlib import Path

import aiohttp
import boto3
import pytest
from botocore.config import Config

from raftfs import AsyncClient
from raftfs.client.options import Options
from raftfs.common.net.spool import ALL_SPOOLS
from raftfs.config import FrontendConfig
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.server import S3Config, S3Server
from raftfs.server.frontend import Frontend
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.support.idle_time import paced, run_in_idle_time
from tests.support.ports import free_address

DATA = random.Random(1).randbytes(5_000_000)
PIECE_BYTES = 250_000
RATES = [2e6, 2e6, 3e6, 5e6, 8e6] * 2
TIMEOUT_S = 300.0


async def upload_and_download(http: aiohttp.ClientSession, put_url: str, get_url: str, rate: float) -> None:
    headers = {"Content-Length": str(len(DATA))}
    async with http.put(put_url, data=paced(DATA, rate, PIECE_BYTES), headers=headers) as response:
        assert response.ok
    async with http.get(get_url) as response:
        async for piece in paced(DATA, rate, PIECE_BYTES):
            assert await response.content.readexactly(len(piece)) == piece


async def transfer(folder: Path, interface: str) -> None:
    async with (
        InProcessCluster(folder, nodes=1, deadline_s=TIMEOUT_S) as cluster,
        Frontend(FrontendConfig(listen=free_address(), nodes=cluster.urls, request_deadline_s=TIMEOUT_S)) as frontend,
        S3Server(S3Config("127.0.0.1:0", deadline_s=TIMEOUT_S), AccessKeyCache(Options((frontend.url,)))) as gateway,
        AsyncClient(frontend.url) as fs,
        aiohttp.ClientSession() as http,
    ):
        await fs.mkdir("/bucket")
        secret = await fs.admin.tokens.create("key", ["admin:/"], s3=True)
        session = boto3.Session("key", secret, region_name="us-east-1")
        s3 = session.client("s3", endpoint_url=gateway.url, config=Config(signature_version="s3v4"))

        def url(operation: str, key: int) -> str:
            if interface == "frontend":
                return f"{frontend.url}/v1/files/bucket/{key}"
            return s3.generate_presigned_url(operation, Params={"Bucket": "bucket", "Key": str(key)})

        async with asyncio.TaskGroup() as tasks:
            for key, rate in enumerate(RATES):
                tasks.create_task(upload_and_download(http, url("put_object", key), url("get_object", key), rate))


@pytest.mark.parametrize("interface", ["frontend", "gateway"])
def test_ten_streams_spill_nothing(tmp_path: Path, interface: str) -> None:
    before = ALL_SPOOLS.spilled_bytes
    run_in_idle_time(transfer(tmp_path, interface), speed=5)
    assert ALL_SPOOLS.spilled_bytes - before == 0
