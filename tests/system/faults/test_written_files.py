"""Open files and streams survive the death of a server and a stopped process, through every Python interface."""

import io
import random
import signal
import subprocess
import sys
import tempfile
import threading
import time
import zipfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import fsspec
import pytest

from raftfs import Client, limits
from raftfs.testing import LocalCluster
from tests.support.clusters import run_cluster, wait_until
from tests.support.host_resources import MIB
from tests.support.http_requests import send
from tests.support.processes import background_process

BLOCK = random.Random(3).randbytes(MIB + 1)
BLOCKS = limits.WRITTEN_PART_BYTES // MIB + 2  # the first part starts with the last block but one


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with run_cluster(tmp_path_factory.mktemp("cluster"), 3) as running:
        yield running


def node_urls(cluster: LocalCluster) -> list[str]:
    """Return the leader's URL first, so that no other server hides its death."""
    leader_url = cluster.node_urls[cluster.leader()]
    return sorted(cluster.node_urls.values(), key=lambda url: url != leader_url)


def uploads(cluster: LocalCluster) -> list[object]:
    return list(send(cluster.url, "GET", "/v1/uploads").json["uploads"])


def test_every_kind_of_writer_survives_its_server(
    cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    urls = node_urls(cluster)
    leader = cluster.leader()
    almost_done = threading.Barrier(6, action=lambda: cluster.kill(leader), timeout=120)
    files = fsspec.filesystem("raftfs", endpoints=urls, skip_instance_cache=True)

    def blocks() -> Iterator[bytes]:
        for number in range(BLOCKS):
            if number == BLOCKS - 1:
                almost_done.wait()
            yield BLOCK

    def fill(file: io.BufferedIOBase) -> None:
        with file:
            for block in blocks():
                file.write(block)

    def fill_in_transaction() -> None:
        with files.transaction:
            fill(files.open("/transaction", "wb"))

    def write_zip() -> None:
        with fs.open("/zip", "wb") as file, zipfile.ZipFile(file, "w") as archive:
            fill(archive.open("member", "w"))  # type: ignore[arg-type]

    with Client(urls) as fs, ThreadPoolExecutor(6) as pool:
        fs.write("/log", b"old")
        writers = [
            pool.submit(fill, fs.open("/open", "wb")),
            pool.submit(fill, fs.open("/log", "ab")),
            pool.submit(fill, files.open("/fsspec", "wb")),
            pool.submit(fill_in_transaction),
            pool.submit(fs.write, "/stream", blocks()),
            pool.submit(write_zip),
        ]
        try:
            for writer in writers:
                writer.result()
        finally:
            cluster.start(leader)
        for path in ("/open", "/fsspec", "/transaction", "/stream"):
            assert fs.read(path) == BLOCK * BLOCKS
        assert fs.read("/log") == b"old" + BLOCK * BLOCKS
        assert zipfile.ZipFile(io.BytesIO(fs.read("/zip"))).read("member") == BLOCK * BLOCKS
        wait_until("the end of all uploads", lambda: not uploads(cluster))


@pytest.mark.deep
@pytest.mark.parametrize("mode", ["ab", "wb"])
def test_the_leader_dies_at_any_moment_of_close(cluster: LocalCluster, mode: str) -> None:
    path = f"/close-{mode}"
    for number, delay_s in enumerate((0, 0.02, 0.05, 0.1, 0.15, 0.2, 0.3), 1):
        leader = cluster.leader()
        with Client(node_urls(cluster)) as fs, ThreadPoolExecutor(1) as pool:
            file = fs.open(path, mode)  # type: ignore[call-overload]
            file.write(BLOCK * BLOCKS)
            if mode == "wb":
                file.seek(0)
                file.write(bytes([number]))
            closing = pool.submit(file.close)
            time.sleep(delay_s)
            cluster.kill(leader)
            try:
                closing.result()
            finally:
                cluster.start(leader)
            assert fs.read(path) == (
                BLOCK * BLOCKS * number if mode == "ab" else bytes([number]) + (BLOCK * BLOCKS)[1:]
            )
            assert len(fs.history.list(path).versions) == number


_WRITER = """
import sys, raftfs
with raftfs.connect(sys.argv[1], deadline_s=8) as fs, fs.open(sys.argv[2], "wb") as file:
    for number in range(36):
        file.write(bytes(1 << 20))
        if number == 20:
            print("writing", flush=True)
"""


def test_a_writer_that_is_stopped_beyond_its_deadline_continues(cluster: LocalCluster) -> None:
    command = [sys.executable, "-c", _WRITER, cluster.url, "/stopped"]
    with background_process(command, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        wait_until("the first part", lambda: uploads(cluster))  # so that a request is in flight
        process.send_signal(signal.SIGSTOP)
        time.sleep(9)
        process.send_signal(signal.SIGCONT)
        assert process.wait(120) == 0
    with cluster.client() as fs:
        assert fs.stat("/stopped").size == 36 * MIB


def test_ctrl_c_leaves_neither_a_file_nor_an_upload(cluster: LocalCluster) -> None:
    command = [sys.executable, "-c", _WRITER.replace("36", "100_000"), cluster.url, "/interrupted"]
    with background_process(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        process.stdout.readline()
        wait_until("an upload", lambda: uploads(cluster))
        process.send_signal(signal.SIGINT)
        assert process.communicate(timeout=120)[1].endswith(b"KeyboardInterrupt\n")
    wait_until("the end of all uploads", lambda: not uploads(cluster))
    with cluster.client() as fs:
        assert not fs.exists("/interrupted")


_MANY_FILES = """
import os, sys, fsspec, raftfs

def peak_mib():
    return next(int(line.split()[1]) for line in open("/proc/self/status") if line.startswith("VmHWM")) // 1024

fs = raftfs.connect(sys.argv[1]) if sys.argv[2] == "client" else fsspec.filesystem("raftfs", endpoints=sys.argv[1])
fs.mkdir(f"/many-{sys.argv[2]}")
block = os.urandom(300_000)
before = peak_mib()
files = [fs.open(f"/many-{sys.argv[2]}/{number}", "wb") for number in range(300)]
for _ in range(4):
    for file in files:
        file.write(block)
for file in files:
    file.close()
    assert file.entry.size == 4 * len(block)
print(peak_mib() - before)
"""


@pytest.mark.deep
@pytest.mark.parametrize("interface", ["client", "fsspec"])
def test_300_open_files_need_less_than_100_mib(cluster: LocalCluster, interface: str) -> None:
    command = [sys.executable, "-c", _MANY_FILES, cluster.url, interface]
    assert int(subprocess.run(command, stdout=subprocess.PIPE, check=True, timeout=600).stdout) < 100
