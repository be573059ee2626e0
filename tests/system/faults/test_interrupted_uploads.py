"""Large uploads that are interrupted at every hop resume without resending durable data, as measured on the wire."""

import hashlib
import os
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftfs import Client
from raftfs.common.outgoing.upload_spool import PART_BYTES_MAX
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.support.clusters import run_cluster, verify_converged, wait_until
from tests.support.counting_relay import CountingRelay
from tests.support.host_resources import MIB
from tests.support.http_requests import fetch, put_local, send
from tests.support.processes import background_process

SIZE = 40 * MIB
PART = 9 * MIB  # more than two chunks
HEAD_BYTES_MAX = 2000
HUGE_FILE_BYTES = 2048 * MIB
KILL_PAUSE_S = 3.0

TUS_CLIENT_SCRIPT = f"""
import sys
from tusclient.client import TusClient
from tusclient.storage.filestorage import FileStorage

url, source, storage, stop_at = sys.argv[1:]
uploader = TusClient(url).uploader(
    source, chunk_size={PART}, metadata={{"filename": "from-tus", "filetype": "text/plain"}}, upload_checksum=True,
    store_url=True, url_storage=FileStorage(storage),
)
begin = uploader.offset
uploader.upload(stop_at=int(stop_at))
print(uploader.url, begin)
"""


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with run_cluster() as cluster:
        yield cluster
        verify_converged(cluster)


@pytest.fixture
def source(tmp_path: Path) -> Path:
    path = tmp_path / "source"
    path.write_bytes(os.urandom(SIZE))
    return path


def digest(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


def durable_bytes(url: str, name: str) -> int:
    """Return a lower bound of the upload's durable bytes."""
    return int(send(url, "HEAD", f"/v1/uploads/{name}?peek").headers.get("upload-offset", 0))


def wait_until_stalled(relay: CountingRelay, url: str) -> int:
    """Wait until the relay stalls the current upload and part of it is durable. Return the durable offset."""
    assert relay.held.wait(60)
    put = relay.puts[-1]
    return wait_until("a durable part", lambda: max(durable_bytes(url, put.name) - put.offset, 0)) + put.offset


@pytest.mark.deep
def test_cli_put_resumes_after_it_was_killed(cluster: LocalCluster, source: Path, tmp_path: Path) -> None:
    environment = raftfs_environment() | {"XDG_STATE_HOME": str(tmp_path / "state")}
    with CountingRelay(cluster.url) as relay:
        command = [*raftfs_command(), "--no-direct", "put", "--endpoint", relay.url, str(source), "/killed"]
        relay.hold_after(2 * PART)
        with background_process(command, env=environment) as first:
            held = wait_until_stalled(relay, cluster.url)
            first.kill()
        relay.resume()
        second = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=True)
        broken, rest = relay.puts
        print(f"{held} bytes were durable when it was killed; then: {second.stderr}")
        assert second.stderr.startswith("resuming /killed: ")
        assert rest.name == broken.name
        assert rest.offset >= held
        assert rest.sent_bytes < SIZE - rest.offset + HEAD_BYTES_MAX
    assert fetch(cluster.url, "/killed").sha256 == digest(source)


def test_put_resumes_when_leaders_and_frontends_are_killed(cluster: LocalCluster, source: Path) -> None:
    with CountingRelay(cluster.url) as relay, Client(relay.url, direct=False) as fs, ThreadPoolExecutor(1) as pool:
        relay.hold_after(PART)
        sending = pool.submit(fs.put, source, "/interrupted")
        checkpoints = []
        for who in (cluster.leader(), "frontend", ""):
            held = wait_until_stalled(relay, cluster.url)
            checkpoints.append((held, len(relay.puts)))
            victim = who or cluster.leader()
            cluster.kill(victim)
            cluster.start(victim)
            if who:
                relay.hold_after(PART)
            else:
                relay.resume()
        assert sending.result(120).size == SIZE
        print(f"durable at each kill: {checkpoints}; PUTs: {relay.puts}")
        assert len({put.name for put in relay.puts}) == 1
        for held, before in checkpoints:
            assert all(put.offset >= held for put in relay.puts[before:])
    assert fetch(cluster.url, "/interrupted").sha256 == digest(source)


def put_while_leaders_die(cluster: LocalCluster) -> None:
    """PUT a file of several parts through the frontend. The client sends each byte once and sees no error."""
    data = os.urandom(PART_BYTES_MAX + SIZE)

    def body() -> Iterator[bytes]:
        for start in range(0, len(data), PART):
            yield data[start : start + PART]
            if start in (PART, PART_BYTES_MAX // PART * PART + PART):
                leader = cluster.leader()
                cluster.kill(leader)
                cluster.start(leader)

    sent = send(cluster.url, "PUT", "/v1/files/plain", body=body(), headers={"Content-Length": str(len(data))})
    assert sent.status == 201, str(sent)
    assert fetch(cluster.url, "/plain").sha256 == hashlib.sha256(data).hexdigest()


@pytest.mark.deep
def test_single_request_put_through_the_frontend_survives_leader_failures(cluster: LocalCluster) -> None:
    put_while_leaders_die(cluster)


@pytest.mark.deep  # writes 8 GiB
@pytest.mark.parametrize("way", ["library", "plain PUT"])
def test_two_gigabyte_upload_survives_leader_kills_every_few_seconds(tmp_path: Path, way: str) -> None:
    block, sha256, source = os.urandom(MIB - 8), hashlib.sha256(), tmp_path / "long"
    with source.open("wb") as file:
        for number in range(HUGE_FILE_BYTES // MIB):
            piece = number.to_bytes(8, "big") + block  # so that no two chunks are equal
            sha256.update(piece)
            file.write(piece)
    with run_cluster(tmp_path / "cluster") as cluster:
        with cluster.killing_leaders(KILL_PAUSE_S) as killed:
            if way == "library":
                with cluster.client() as fs:
                    assert fs.put(source, "/long").size == HUGE_FILE_BYTES
            else:
                assert put_local(cluster.url, "/long", source).status == 201
        print(f"{len(killed)} leaders were killed meanwhile")
        assert len(killed) >= 3
        assert fetch(cluster.url, "/long").sha256 == sha256.hexdigest()


@pytest.mark.deep
def test_third_party_tus_client_resumes_after_a_leader_failure(
    cluster: LocalCluster, source: Path, tmp_path: Path
) -> None:
    """Run tuspy, the protocol authors' Python client, in two processes, and kill the leader between them."""

    def upload(stop_at: int) -> str:
        """Return the upload's URL and the offset from which this process sent data."""
        command = [
            sys.executable,
            "-c",
            TUS_CLIENT_SCRIPT,
            f"{cluster.url}/v1/uploads",
            source,
            tmp_path / "urls",
            str(stop_at),
        ]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=120, check=True).stdout

    where, offset = upload(2 * PART).split()
    assert offset == "0"
    cluster.kill(leader := cluster.leader())
    assert upload(SIZE).split() == [where, str(2 * PART)]
    cluster.start(leader)
    assert fetch(cluster.url, "/from-tus").sha256 == digest(source)
    assert send(cluster.url, "HEAD", "/v1/files/from-tus").headers["content-type"] == "text/plain"
