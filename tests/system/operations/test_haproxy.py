"""boto3 behind a real HAProxy: the request that follows an early rejection must not be taken for the missing body."""

import asyncio
import os
from collections.abc import Iterator
from contextlib import AsyncExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from raftfs.common.http import HttpServer
from raftfs.interfaces.s3.admission import S3AdmissionPolicy
from raftfs.testing import LocalCluster
from raftfs.testing.ports import free_ports
from tests.common.http.admission_site import SIZES, RecordingApp, Site, until
from tests.docs.conftest import code_blocks
from tests.support.clusters import run_cluster
from tests.support.included_files import read_with_includes
from tests.support.raw_http import request
from tests.system.operations.proxies import MANUAL_PAGE, running_proxy
from tests.system.tls.invalid_certificates import valid_certificate

# With TLS, boto3 sends chunked bodies, which take other ways through the server.
pytestmark = pytest.mark.parametrize("scheme", ["http", "https"])
FILE = {"Bucket": "v1", "Key": "files/a"}  # a route that a server without a gateway knows


@contextmanager
def boto3_behind_haproxy(folder: Path, scheme: str, server: str, keys: tuple[str, str] = ("a", "b")) -> Iterator[Any]:
    """Run the manual's configuration. The client leaves retries to the test, so that none hides a failure."""
    (port,) = free_ports(1)
    files = valid_certificate(folder / "ca", "proxy")
    (folder / "proxy.pem").write_bytes(files.cert.read_bytes() + files.key.read_bytes())
    tls = f" ssl crt {folder / 'proxy.pem'}" if scheme == "https" else ""
    text = next(each.text for each in code_blocks(read_with_includes(MANUAL_PAGE)) if "mode http" in each.text)
    text = text.replace(":443 ssl crt /etc/ssl/s3.example.org.pem", f"127.0.0.1:{port}{tls}")
    text = text.replace("127.0.0.1:7410", server.removeprefix("http://"))
    (folder / "haproxy.cfg").write_text(f"{text}\n")
    s3 = boto3.Session(*keys, region_name="us-east-1").client(
        "s3",
        endpoint_url=f"{scheme}://127.0.0.1:{port}",
        verify=str(folder / "ca" / "ca.crt"),
        config=Config(retries={"total_max_attempts": 1}, read_timeout=30),
    )
    with running_proxy(["haproxy", "-db", "-n", "100", "-f", str(folder / "haproxy.cfg")], folder, port), closing(s3):
        yield s3


async def test_retry_after_slow_down(tmp_path: Path, scheme: str) -> None:
    def limit_wait(request: Any, **_: object) -> None:
        request.headers["Raftfs-Timeout"] = "0.1"  # boto3 withholds its body for only a second

    app = RecordingApp()
    async with HttpServer(app, "127.0.0.1:0", grace_s=0.1, admission_policy=S3AdmissionPolicy(())) as server:
        site = Site(app, server, AsyncExitStack())
        with boto3_behind_haproxy(tmp_path, scheme, server.url) as s3:
            for size in SIZES.values():
                body = os.urandom(size)
                for each in SIZES:
                    site.fill(each)
                s3.meta.events.register("before-send", limit_wait)
                with pytest.raises(ClientError, match="SlowDown"):
                    await asyncio.to_thread(s3.put_object, **FILE, Body=body)
                s3.meta.events.unregister("before-send", limit_wait)
                site.open_up()
                await asyncio.to_thread(s3.put_object, **FILE, Body=body)
                assert body[-100:] in app.stored["/a"]


async def test_retry_after_the_connection_limit(tmp_path: Path, scheme: str) -> None:
    app = RecordingApp()
    server = HttpServer(app, "127.0.0.1:0", grace_s=0.1, admission_policy=S3AdmissionPolicy(()), connections_max=1)
    async with server, AsyncExitStack() as stack:
        with boto3_behind_haproxy(tmp_path, scheme, server.url) as s3:
            _, busy = await Site(app, server, stack).connect()
            busy.write(request("PUT", "/v1/files/busy", Content_Length="2000000"))
            await until(lambda: app.metrics.in_flight)
            with pytest.raises(ClientError, match="SlowDown"):
                await asyncio.to_thread(s3.put_object, **FILE, Body=b"content")
            busy.close()
            await until(lambda: not server.connections)
            await asyncio.to_thread(s3.put_object, **FILE, Body=b"content")
            assert b"content" in app.stored["/a"]


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with run_cluster(nodes=1, s3=True) as cluster:
        yield cluster


def test_put_after_an_error_of_the_gateway(cluster: LocalCluster, tmp_path: Path, scheme: str) -> None:
    variables = cluster.s3_environment
    keys = variables["AWS_ACCESS_KEY_ID"], variables["AWS_SECRET_ACCESS_KEY"]
    with boto3_behind_haproxy(tmp_path, scheme, variables["AWS_ENDPOINT_URL"], keys) as s3:
        s3.create_bucket(Bucket=scheme)
        for size in (0, *SIZES.values()):
            body = os.urandom(size)
            with pytest.raises(ClientError, match="NotImplemented"):
                s3.put_object(Bucket=scheme, Key="a", Body=body, ServerSideEncryption="aws:kms")
            s3.put_object(Bucket=scheme, Key="a", Body=body)
            assert s3.get_object(Bucket=scheme, Key="a")["Body"].read() == body
