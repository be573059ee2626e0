"""A smoke test of a large file through every interface. CI also runs it on conda-forge's Python, whose build lacks
names that the code for large responses may use."""

import asyncio
import random
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import boto3
import fsspec
import pytest

from raftfs import AsyncClient, LocalCluster, limits
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.interfaces.mount.conftest import MountProcess, skip_unless_mountable
from tests.support.http_requests import get, put, send
from tests.support.ports import free_address
from tests.support.processes import background_process, wait_until_listening

LARGE = random.Random(1).randbytes(2 * limits.CHUNK_BYTES + 12_345)


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, s3=True) as started, started.client() as fs:
        fs.write("/bucket/stored", LARGE, parents=True)
        yield started


def assert_same(data: bytes) -> None:
    is_same = data == LARGE  # pytest would take minutes to describe a difference
    assert is_same, f"{len(data)} other bytes"


def assert_stored(cluster: LocalCluster, path: str) -> None:
    with cluster.client() as fs:
        assert_same(fs.read(path))


async def check_library(url: str, path: str) -> None:
    async with AsyncClient(url, direct=False) as client:
        await client.write(path, LARGE)
        assert_same(await client.read(path))


def check_http_api(url: str, path: str) -> None:
    assert put(url, path, LARGE).status == 201
    assert_same(get(url, path).body)


def check_command(cluster: LocalCluster, folder: Path) -> None:
    (folder / "sent").write_bytes(LARGE)
    environment = raftfs_environment() | cluster.environment
    subprocess.run([*raftfs_command(), "put", folder / "sent", "/command"], env=environment, check=True)
    subprocess.run([*raftfs_command(), "get", "/command", folder / "received"], env=environment, check=True)
    assert_same((folder / "received").read_bytes())
    assert_same(subprocess.check_output([*raftfs_command(), "cat", "/command"], env=environment))


def check_fsspec(url: str) -> None:
    files = fsspec.filesystem("raftfs", endpoints=url, skip_instance_cache=True)
    files.pipe_file("/fsspec", LARGE)
    with files.open("/fsspec", "rb") as file:
        assert_same(file.read())


def check_s3(variables: dict[str, str]) -> None:
    client = boto3.client(
        "s3",
        endpoint_url=variables["AWS_ENDPOINT_URL"],
        region_name=variables["AWS_REGION"],
        aws_access_key_id=variables["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=variables["AWS_SECRET_ACCESS_KEY"],
    )
    with closing(client):
        client.put_object(Bucket="bucket", Key="s3", Body=LARGE)
        assert_same(client.get_object(Bucket="bucket", Key="s3")["Body"].read())


def check_webdav(url: str) -> None:
    address = free_address()
    with background_process([*raftfs_command(), "webdav", "run", "--listen", address, "--endpoint", url]) as server:
        wait_until_listening(address, server)
        assert send(f"http://{address}", "PUT", "/webdav", body=LARGE).status == 201
        assert_same(send(f"http://{address}", "GET", "/webdav").body)


# One test, because each worker of pytest would start its own cluster.
def test_large_file_is_written_and_read_through_every_interface(cluster: LocalCluster, tmp_path: Path) -> None:
    for name, url in (("node", cluster.node_urls["n1"]), ("frontend", cluster.url)):
        asyncio.run(check_library(url, f"/library-{name}"))
        check_http_api(url, f"/http-{name}")
    check_command(cluster, tmp_path)
    check_fsspec(cluster.url)
    check_s3(cluster.s3_environment)
    check_webdav(cluster.url)

    skip_unless_mountable()
    mount = MountProcess(tmp_path / "mount", cluster.url)
    try:
        assert_same((mount.directory / "bucket/stored").read_bytes())
        (mount.directory / "mount").write_bytes(LARGE)
    finally:
        assert mount.stop() == 0
    assert_stored(cluster, "/mount")
