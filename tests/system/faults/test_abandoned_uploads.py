"""A write that fails, or whose client or server goes away, leaves nothing behind that nobody could resume."""

import asyncio
import os
import socket
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError, ConnectionClosedError

from raftfs import AsyncClient, errors
from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.client.caller_authenticator import CallerAuthenticator
from raftfs.client.http.body import SeekableBody
from raftfs.client.options import Options
from raftfs.interfaces.webdav.server import WebdavConfig, WebdavServer
from raftfs.testing import LocalCluster
from tests.support.clusters import NO_ELECTIONS, run_cluster, wait_until
from tests.support.host_resources import MIB
from tests.support.http_requests import put, send
from tests.support.small_disks import small_disk

DISK_BYTES = 40 * MIB
CLEANUP_S_MAX = 60.0
"""Shorter than the time after which the leader aborts a private upload by itself."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    folder = tmp_path_factory.mktemp("cluster")
    data_dir = folder / "n1" / "data"
    data_dir.mkdir(parents=True)
    options = {"chunk_grace_s": 1.0, "collect_period_s": 0.2, "reserve_bytes": 4 * MIB, **NO_ELECTIONS}
    with small_disk(data_dir, DISK_BYTES), run_cluster(folder, 1, s3=True, **options) as running:
        s3_client(running).create_bucket(Bucket="data")
        yield running


@contextmanager
def webdav_gateway(cluster: LocalCluster) -> Iterator[str]:
    server = WebdavServer(WebdavConfig("127.0.0.1:0"), CallerAuthenticator(Options((cluster.url,))))
    thread = EventLoopThread()
    thread.run(server.__aenter__())
    try:
        yield server.url
    finally:
        thread.run(server.__aexit__(None, None, None))
        thread.stop()


def s3_client(cluster: LocalCluster) -> Any:
    variables = cluster.s3_environment
    return boto3.client(
        "s3",
        endpoint_url=variables["AWS_ENDPOINT_URL"],
        aws_access_key_id=variables["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=variables["AWS_SECRET_ACCESS_KEY"],
        region_name="us-east-1",
        config=Config(signature_version="s3v4", retries={"total_max_attempts": 1}),
    )


def stored_upload_bytes(cluster: LocalCluster) -> int:
    return sum(one["offset"] for one in send(cluster.url, "GET", "/v1/uploads").json["uploads"])


def wait_until_nothing_is_left(cluster: LocalCluster, timeout_s: float = CLEANUP_S_MAX) -> None:
    def is_empty() -> bool:
        return not any(any((cluster.data_dir(node) / "chunks").glob("??/*")) for node in cluster.nodes)

    wait_until("the deletion of all chunks", is_empty, timeout_s)
    wait_until("a write", lambda: put(cluster.url, "/small", b"small").status in (200, 201), timeout_s)


def put_object(cluster: LocalCluster, file: Path) -> None:
    with pytest.raises((ClientError, ConnectionClosedError), match=r"StorageFull|closed"):
        s3_client(cluster).put_object(Bucket="data", Key="k", Body=file.read_bytes())


def upload_part(cluster: LocalCluster, file: Path) -> None:
    s3 = s3_client(cluster)
    upload_id = s3.create_multipart_upload(Bucket="data", Key="k")["UploadId"]
    with pytest.raises((ClientError, ConnectionClosedError), match=r"StorageFull|closed"):
        s3.upload_part(Bucket="data", Key="k", UploadId=upload_id, PartNumber=1, Body=file.read_bytes())


def put_through_frontend(cluster: LocalCluster, file: Path) -> None:
    with suppress(ConnectionError):  # the response may be lost, because it precedes the end of the request
        assert put(cluster.url, "/k", file.read_bytes()).status == 507


def put_through_webdav(cluster: LocalCluster, file: Path) -> None:
    with webdav_gateway(cluster) as url, suppress(ConnectionError):
        assert send(url, "PUT", "/k", body=file.read_bytes()).status == 507


def write_bytes(cluster: LocalCluster, file: Path) -> None:
    with cluster.client() as fs, pytest.raises(errors.StorageFull):
        fs.write("/k", file.read_bytes())


def put_local_file(cluster: LocalCluster, file: Path) -> None:
    with cluster.client() as fs, pytest.raises(errors.StorageFull):
        fs.put(file, "/k")


def commit_transaction(cluster: LocalCluster, file: Path) -> None:
    with cluster.client() as fs, pytest.raises(errors.StorageFull), fs.transaction() as tx:
        tx.write("/k", file.read_bytes())


@pytest.mark.parametrize(
    "write",
    [
        put_object,
        put_through_frontend,
        put_local_file,
        pytest.param(upload_part, marks=pytest.mark.deep),
        pytest.param(put_through_webdav, marks=pytest.mark.deep),
        pytest.param(write_bytes, marks=pytest.mark.deep),
        pytest.param(commit_transaction, marks=pytest.mark.deep),
    ],
)
def test_cluster_accepts_writes_again_after_one_that_did_not_fit(
    cluster: LocalCluster, write: Callable[[LocalCluster, Path], None], tmp_path: Path
) -> None:
    (tmp_path / "large").write_bytes(os.urandom(DISK_BYTES + 4 * MIB))
    write(cluster, tmp_path / "large")
    wait_until_nothing_is_left(cluster)


class StalledBody(SeekableBody):
    size = 16 * MIB

    async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        yield os.urandom(9 * MIB - start)
        await asyncio.Event().wait()


@pytest.mark.parametrize("is_composed", [False, True])
async def test_cancelled_write_is_discarded_even_if_the_client_closes_at_once(
    cluster: LocalCluster, is_composed: bool
) -> None:
    async with AsyncClient(cluster.url) as fs:
        writing = asyncio.create_task(
            fs.compose("/k", [StalledBody()]) if is_composed else fs.write("/k", StalledBody())
        )
        await asyncio.to_thread(wait_until, "the first chunk", lambda: stored_upload_bytes(cluster))
        writing.cancel()
        await asyncio.wait([writing])
    await asyncio.to_thread(wait_until_nothing_is_left, cluster)


def start_put(url: str, target: str) -> socket.socket:
    """Send the first half of a request."""
    address = urlsplit(url)
    connection = socket.create_connection((address.hostname, address.port))
    head = f"PUT {target} HTTP/1.1\r\nHost: {address.netloc}\r\nContent-Length: {18 * MIB}\r\n\r\n"
    connection.sendall(head.encode() + os.urandom(9 * MIB))
    return connection


def presigned_target(cluster: LocalCluster) -> str:
    url = urlsplit(s3_client(cluster).generate_presigned_url("put_object", {"Bucket": "data", "Key": "k"}))
    return f"{url.path}?{url.query}"


def test_upload_of_a_client_that_disconnects_is_discarded(cluster: LocalCluster) -> None:
    s3_url = cluster.s3_environment["AWS_ENDPOINT_URL"]
    with webdav_gateway(cluster) as webdav_url:
        for url, target in ((s3_url, presigned_target(cluster)), (webdav_url, "/k")):
            with start_put(url, target):
                wait_until("the first chunk", lambda: stored_upload_bytes(cluster))
            wait_until_nothing_is_left(cluster)


_STALLED_PROGRAM = """
import os, sys, time, raftfs
from tests.system.faults.test_abandoned_uploads import StalledBody
raftfs.Client(sys.argv[1]).compose("/killed", [os.urandom(2_000_000), StalledBody()])
"""


@pytest.mark.deep
@pytest.mark.timeout(600)
async def test_uploads_of_killed_processes_are_aborted_and_those_of_a_slow_one_are_not(tmp_path: Path) -> None:
    release = asyncio.Event()

    class TrickledBody(SeekableBody):
        size = MIB

        async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
            while not release.is_set():
                yield bytes(1000)
                start += 1000
                await asyncio.sleep(1)
            yield bytes(self.size - start)

    def count_uploads(path: str) -> int:
        return len(send(node_url, "GET", f"/v1/uploads?path={path}").json["uploads"])

    def kill_writers() -> None:
        s3_client(cluster).create_bucket(Bucket="data")
        with (
            subprocess.Popen([sys.executable, "-c", _STALLED_PROGRAM, node_url]) as program,
            start_put(cluster.s3_environment["AWS_ENDPOINT_URL"], presigned_target(cluster)),
            start_put(cluster.url, "/v1/files/killed"),
        ):
            wait_until("all uploads", lambda: count_uploads("/killed") == 3 and count_uploads("/data") == 1)
            program.kill()
            cluster.kill("s3")
            cluster.kill("frontend")
        wait_until("the aborts", lambda: not count_uploads("/killed") and not count_uploads("/data"), 300)

    with run_cluster(tmp_path, 1, s3=True, **NO_ELECTIONS) as cluster:
        node_url = cluster.node_urls["n1"]
        async with AsyncClient(node_url) as fs:
            first = os.urandom(MIB)  # it waits without a request, for longer than the killed processes' uploads
            composing = asyncio.create_task(fs.compose("/slow", [first, TrickledBody()]))
            await asyncio.to_thread(kill_writers)
            release.set()
            await composing
            assert await fs.read("/slow") == first + bytes(MIB)
