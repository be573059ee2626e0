"""A real leader that cannot store chunks hands over, names the cause, and recovers when the cause is gone."""

import os
import resource
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest

from raftfs.errors import DeadlineExceeded, RaftfsError, Unavailable, UnknownOutcome
from raftfs.testing import LocalCluster
from tests.support.clusters import NO_ELECTIONS, SMALL_RESERVE_BYTES, WAIT_S_MAX, run_cluster, wait_until
from tests.support.host_resources import skip_unsupported

LARGE_BYTES = 100_000
Fault = Callable[[Path], AbstractContextManager[None]]


def run_or_skip(*command: object) -> None:
    done = subprocess.run([*map(str, command)], capture_output=True, text=True, check=False)
    if done.returncode:
        skip_unsupported(f"faults of a file system; {command[0]} failed: {done.stderr.strip()}")


def get(cluster: LocalCluster, node: str, target: str) -> tuple[int, str]:
    connection = HTTPConnection(cluster.url_of(node).removeprefix("http://"), timeout=WAIT_S_MAX)
    try:
        connection.request("GET", target)
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


@contextmanager
def replaced_by_file(chunks: Path) -> Iterator[None]:
    aside = chunks.rename(chunks.with_name("aside"))
    chunks.touch()
    yield
    chunks.unlink()
    aside.rename(chunks)


@contextmanager
def frozen(disk: Path) -> Iterator[None]:
    run_or_skip("fsfreeze", "--freeze", disk)
    try:
        yield
    finally:
        run_or_skip("fsfreeze", "--unfreeze", disk)


@contextmanager
def read_only(disk: Path) -> Iterator[None]:
    run_or_skip("mount", "-o", "remount,ro", disk)
    yield
    run_or_skip("mount", "-o", "remount,rw", disk)


@contextmanager
def unmounted(disk: Path) -> Iterator[None]:
    run_or_skip("umount", "--lazy", disk)
    try:
        yield
    finally:
        run_or_skip("mount", "-o", "loop", disk.parents[1] / "image", disk)


@contextmanager
def immutable(disk: Path) -> Iterator[None]:
    run_or_skip("chattr", "+i", disk / "tmp")
    yield
    run_or_skip("chattr", "-i", disk / "tmp")


@contextmanager
def own_disk(directory: Path, image: Path) -> Iterator[None]:
    directory.mkdir(parents=True)
    with image.open("wb") as file:
        file.truncate(512 * 2**20)
    run_or_skip("mkfs.ext4", "-q", "-F", image)
    run_or_skip("mount", "-o", "loop", image, directory)
    try:
        directory.chmod(0o700)
        yield
    finally:
        run_or_skip("umount", "--lazy", directory)


def check_handover_and_recovery(cluster: LocalCluster, fault: AbstractContextManager[None], cause: str) -> None:
    with cluster.client(deadline_s=WAIT_S_MAX) as client:
        client.admin.cluster.transfer("n1")
        with fault:
            client.write("/large", data := os.urandom(LARGE_BYTES))
            assert client.read("/large") == data
            wait_until("n1 to be unready", lambda: get(cluster, "n1", "/readyz")[0] == 503)
            wait_until("the cause", lambda: cause in get(cluster, "n1", "/readyz")[1])
            assert cause in get(cluster, "n2", "/metrics")[1]
        cluster.wait_ready("n1")
        client.admin.cluster.wait()


def test_single_server_names_its_fault_and_stays_in_service(tmp_path: Path) -> None:
    with (
        run_cluster(tmp_path, nodes=1, reserve_bytes=SMALL_RESERVE_BYTES) as cluster,
        cluster.client(deadline_s=WAIT_S_MAX) as client,
        replaced_by_file(cluster.data_dir("n1") / "chunks"),
    ):
        with suppress(Unavailable, DeadlineExceeded, UnknownOutcome):  # an idle node would notice later
            client.write("/large", os.urandom(LARGE_BYTES), timeout=1)
        wait_until("the cause", lambda: "fail: Not a directory" in get(cluster, "n1", "/readyz?verbose")[1])
        assert get(cluster, "n1", "/readyz")[0] == 200
        assert 'fail: Not a directory",member="n1"} 1.0' in get(cluster, "n1", "/metrics")[1]
        client.write("/small", b"small")
        assert client.read("/small") == b"small"


@pytest.mark.deep
def test_leader_whose_chunk_directory_is_replaced_by_a_file_hands_over(tmp_path: Path) -> None:
    with run_cluster(tmp_path, reserve_bytes=SMALL_RESERVE_BYTES, **NO_ELECTIONS) as cluster:
        check_handover_and_recovery(cluster, replaced_by_file(cluster.data_dir("n1") / "chunks"), "Not a directory")


@pytest.mark.deep
@pytest.mark.parametrize(
    ("fault", "cause"),
    [
        (frozen, "have stalled"),
        (read_only, "Read-only file system"),
        (unmounted, "no longer mounted"),
        (immutable, "Operation not permitted"),
    ],
)
def test_leader_whose_chunk_disk_fails_hands_over(tmp_path: Path, fault: Fault, cause: str) -> None:
    chunks = tmp_path / "n1" / "data" / "chunks"
    with own_disk(chunks, tmp_path / "n1" / "image"):
        chunks.parent.chmod(0o700)
        with run_cluster(tmp_path, reserve_bytes=SMALL_RESERVE_BYTES, **NO_ELECTIONS) as cluster:
            check_handover_and_recovery(cluster, fault(chunks), cause)


@pytest.mark.deep
def test_others_name_the_fault_of_a_leader_whose_whole_disk_is_frozen(tmp_path: Path) -> None:
    disk = tmp_path / "n1" / "data"
    with (
        own_disk(disk, tmp_path / "image"),
        run_cluster(tmp_path, reserve_bytes=SMALL_RESERVE_BYTES) as cluster,
        cluster.client(deadline_s=WAIT_S_MAX) as client,
    ):
        client.admin.cluster.transfer("n1")
        client.write("/before", os.urandom(LARGE_BYTES))
        client.admin.cluster.wait()
        with frozen(disk):
            client.write("/large", os.urandom(LARGE_BYTES))
            assert "have stalled" in get(cluster, "n2", "/metrics")[1]
        cluster.wait_ready("n1")
        client.admin.cluster.wait()


@pytest.mark.deep
def test_leader_without_file_descriptors_hands_over(tmp_path: Path) -> None:
    with run_cluster(tmp_path, **NO_ELECTIONS) as cluster, cluster.client(deadline_s=WAIT_S_MAX) as client:
        client.admin.cluster.transfer("n1")
        client.write("/before", os.urandom(LARGE_BYTES))
        client.admin.cluster.wait()
        pid = cluster.pid("n1")
        assert pid is not None
        before = resource.prlimit(pid, resource.RLIMIT_NOFILE)
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (3, before[1]))
        client.write("/large", os.urandom(LARGE_BYTES))
        assert "Too many open files" in get(cluster, "n2", "/metrics")[1]
        resource.prlimit(pid, resource.RLIMIT_NOFILE, before)
        client.admin.cluster.wait()


@pytest.mark.deep
def test_cluster_in_which_all_have_a_fault_elects_a_leader_and_serves_small_files(tmp_path: Path) -> None:
    with run_cluster(tmp_path) as cluster, cluster.client(deadline_s=WAIT_S_MAX) as client, ExitStack() as faults:
        for node in cluster.nodes:
            faults.enter_context(replaced_by_file(cluster.data_dir(node) / "chunks"))
        wait_until("all faults", lambda: all(member.storage_fault for member in client.admin.cluster.status().members))
        cluster.wait_ready()
        cluster.kill(cluster.leader())
        client.write("/small", b"small")
        assert client.read("/small") == b"small"
        with pytest.raises(RaftfsError, match="cannot store chunks: Not a directory"):
            client.write("/large", os.urandom(LARGE_BYTES), timeout=5)
