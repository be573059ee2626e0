"""Each program in docs/examples keeps the promises of its page while the cluster's leader is killed."""

import http.client
import os
import random
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

import raftfs
from raftfs.testing import LocalCluster
from tests.support.clusters import kill_all, run_cluster, start_all, wait_until
from tests.support.ports import free_address
from tests.support.repository import ROOT

EXAMPLES = ROOT / "docs/examples"
LINES_MAX = 79
MIB = 2**20


class Program:
    """A running example, whose output goes to a file."""

    def __init__(self, command: list[str], log: Path, environment: dict[str, str]) -> None:
        self._log = log
        with log.open("wb") as output:
            self.process = subprocess.Popen(command, cwd=log.parent, env=environment, stdout=output, stderr=output)

    @property
    def output(self) -> str:
        return self._log.read_text()

    def wait_for(self, text: str, count: int = 1) -> None:
        def has_printed() -> bool:
            assert self.process.poll() is None, self.output
            return self.output.count(text) >= count

        wait_until(f"{text!r} in {self._log.name}", has_printed)

    def stop(self) -> None:
        """Send SIGTERM, and require a clean exit."""
        self.process.terminate()
        assert self.process.wait(60) == 0, self.output
        assert not re.search("Traceback|Warning|Unclosed|never retrieved", self.output), self.output

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


Start = Callable[..., Program]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """Starts programs in ``tmp_path``. At the end of the test, it kills them and prints their output."""
    programs: list[Program] = []

    def start(script: Path, *arguments: str) -> Program:
        command = [sys.executable, "-u", "-W", "default", str(script), *arguments]
        programs.append(Program(command, tmp_path / f"{len(programs)}.log", dict(os.environ)))
        return programs[-1]

    yield start
    for program in programs:
        program.kill()
        print(f"--- {program.process.args}\n{program.output}")


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with run_cluster() as cluster:
        yield cluster


@pytest.fixture
def fs(cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[raftfs.Client]:
    """A client. The programs get the nodes' own URLs, so that no frontend hides a failure from them."""
    for node in cluster.nodes:
        cluster.start(node)
    leader = cluster.leader()
    leader_first = sorted(cluster.nodes, key=lambda node: node != leader)
    monkeypatch.setenv("RAFTFS_ENDPOINTS", ",".join(map(cluster.url_of, leader_first)))
    with cluster.client() as client:
        yield client


def kill_leader(cluster: LocalCluster) -> str:
    leader = cluster.leader()
    cluster.kill(leader)
    return leader


def test_programs_are_short_and_shown_in_the_manual() -> None:
    programs = sorted(EXAMPLES.glob("*.py"))
    shown = re.findall(r"\{literalinclude\} (\S+)", (EXAMPLES / "index.md").read_text())
    assert [program.name for program in programs] == sorted(shown)
    for program in programs:
        assert len(program.read_text().splitlines()) <= LINES_MAX, program.name
        assert f"test_{program.stem}" in globals()


def request(address: str, method: str, name: str, body: object = None) -> tuple[int, bytes]:
    with closing(http.client.HTTPConnection(address, timeout=120)) as connection:
        connection.request(method, f"/files/{name}", body)
        response = connection.getresponse()
        return response.status, response.read()


def peak_memory_bytes(program: Program) -> int:
    status = Path(f"/proc/{program.process.pid}/status").read_text()
    return int(re.search(r"VmHWM:\s+(\d+) kB", status)[1]) * 1024


@pytest.mark.cluster
def test_web_service(cluster: LocalCluster, fs: raftfs.Client, start: Start) -> None:
    address = free_address()
    service = start(EXAMPLES / "web_service.py", address.rpartition(":")[2])
    service.wait_for("Running on")
    assert request(address, "GET", "video")[0] == 404
    assert request(address, "PUT", "..%2Foutside", b"x")[0] == 400
    memory_when_idle = peak_memory_bytes(service)
    content = random.Random(0).randbytes(128 * MIB)

    def upload_with_a_failover() -> Iterator[bytes]:
        yield content[: 50 * MIB]
        cluster.start(kill_leader(cluster), wait=False)
        yield content[50 * MIB :]

    assert request(address, "PUT", "video", upload_with_a_failover())[0] == 201

    with closing(http.client.HTTPConnection(address)) as abandoned:
        abandoned.request("PUT", "/files/video", content[: 20 * MIB], {"Content-Length": str(len(content))})

    cluster.wait_ready()
    with closing(http.client.HTTPConnection(address, timeout=120)) as connection:
        connection.request("GET", "/files/video")
        download = connection.getresponse()
        beginning = download.read(MIB)
        assert len(fs.history.list("/uploads/video").versions) == 1
        assert request(address, "PUT", "video", b"replaced")[0] == 201
        kill_leader(cluster)
        is_identical = beginning + download.read() == content
        assert is_identical

    assert peak_memory_bytes(service) - memory_when_idle < len(content) * 3 // 4
    assert request(address, "GET", "video") == (200, b"replaced")
    assert [request(address, "DELETE", "video")[0] for _ in range(2)] == [204, 204]
    assert not fs.exists("/uploads/video")
    service.stop()


@pytest.mark.cluster
def test_job_queue(cluster: LocalCluster, fs: raftfs.Client, start: Start) -> None:
    names = [f"job-{number:02}" for number in range(12)]
    with fs.transaction() as tx:
        for name in names[:-1]:
            tx.write_text(f"/jobs/todo/{name}", name, parents=True)

    crashed = start(EXAMPLES / "job_queue.py")
    crashed.wait_for("started")
    crashed.kill()

    stopped = start(EXAMPLES / "job_queue.py")
    stopped.wait_for("started")
    stopped.stop()
    assert stopped.output.count("started") == stopped.output.count("finished") < len(names) - 2
    assert not [lease for lease in fs.leases.list() if lease.holder.endswith(f" {stopped.process.pid}")]

    workers = [start(EXAMPLES / "job_queue.py") for _ in range(2)]
    wait_until("a running job", lambda: any("started" in worker.output for worker in workers))
    kill_leader(cluster)
    wait_until("an empty queue", lambda: not fs.list_page("/jobs/todo").entries)
    fs.write_text(f"/jobs/todo/{names[-1]}", names[-1])  # for idle workers
    wait_until("the last result", lambda: fs.exists(f"/jobs/done/{names[-1]}"))
    for worker in workers:
        worker.stop()

    for name in names:
        assert fs.read_text(f"/jobs/done/{name}") == name.upper()
        assert len(fs.history.list(f"/jobs/done/{name}").versions) == 1


@pytest.mark.deep
def test_programs_survive_an_outage_of_two_minutes(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    """The nodes are frozen for the first half, and down for the second."""
    with run_cluster() as cluster, cluster.client() as fs:
        monkeypatch.setenv("RAFTFS_ENDPOINTS", ",".join(cluster.node_urls.values()))
        address = free_address()
        service = start(EXAMPLES / "web_service.py", address.rpartition(":")[2])
        workers = [start(EXAMPLES / "job_queue.py") for _ in range(2)]
        candidates = [start(EXAMPLES / "leader_election.py", name) for name in ("ada", "bob")]
        service.wait_for("Running on")
        wait_until("a leader", lambda: fs.exists("/scheduler/log"))
        fs.write_text("/jobs/todo/before", "before", parents=True)
        wait_until("a running job", lambda: any("started" in worker.output for worker in workers))

        for node in cluster.nodes:
            cluster.pause(node)
        assert request(address, "PUT", "file", b"x")[0] == 504  # each takes the client's deadline
        assert request(address, "GET", "file")[0] == 503
        kill_all(cluster)
        candidates.append(start(EXAMPLES / "leader_election.py", "eve"))
        time.sleep(60)
        start_all(cluster)

        size = fs.stat("/scheduler/log").size
        fs.write_text("/jobs/todo/after", "after")
        wait_until("both results", lambda: fs.exists("/jobs/done/before") and fs.exists("/jobs/done/after"))
        wait_until("a new leader", lambda: fs.stat("/scheduler/log").size > size)
        assert request(address, "PUT", "file", b"x")[0] == 201
        for program in (service, *workers, *candidates):
            program.stop()


@pytest.mark.cluster
def test_leader_election(cluster: LocalCluster, fs: raftfs.Client, start: Start) -> None:
    def read_log() -> list[tuple[int, str]]:
        lines = fs.read_text("/scheduler/log").splitlines() if fs.exists("/scheduler/log") else []
        return [(int(token), name) for token, name in map(str.split, lines)]

    def wait_for_entry(by: str = "") -> str:
        """Wait until a candidate, by default either one, has appended to the log. Return its name."""
        length = len(read_log())
        return wait_until("an entry", lambda: [name for _, name in read_log()[length:] if by in name])[-1]

    candidates = {name: start(EXAMPLES / "leader_election.py", name) for name in ("ada", "bob")}
    wait_for_entry()
    kill_leader(cluster)
    first = wait_for_entry()
    (second,) = candidates.keys() - {first}

    losses = candidates[first].output.count("has lost the lease")
    candidates[first].process.send_signal(signal.SIGSTOP)
    wait_for_entry(second)
    candidates[first].process.send_signal(signal.SIGCONT)
    candidates[first].wait_for("has lost the lease", losses + 1)

    candidates[second].stop()
    wait_for_entry(first)
    candidates[first].stop()
    assert "/scheduler/leader" not in [lease.name for lease in fs.leases.list()]

    log = read_log()
    tokens = [token for token, _ in log]
    assert tokens == sorted(tokens), "a deposed leader has written"
    assert len(set(log)) == len(set(tokens)) >= 3, "two leaders had the same token"
