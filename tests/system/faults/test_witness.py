"""Two data nodes and a witness with a much smaller disk, as real processes.

Requires permission to mount a small tmpfs; otherwise the tests are skipped with a message.
"""

import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from raftfs.client import Client
from raftfs.errors import NotFound, StorageFull, UnknownOutcome
from raftfs.models import WitnessReport
from raftfs.testing import LocalCluster
from tests.support.clusters import WAIT_S_MAX, run_cluster, wait_until
from tests.support.commands import run_cli
from tests.support.host_resources import MIB
from tests.support.small_disks import small_disk

pytestmark = pytest.mark.deep

DISK_BYTES = {"n1": 400 * MIB, "n2": 300 * MIB, "n3": 64 * MIB}


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    with ExitStack() as stack:
        for node, size in DISK_BYTES.items():
            directory = tmp_path / "cluster" / node / "data"
            directory.mkdir(parents=True)
            stack.enter_context(small_disk(directory, size))
        yield stack.enter_context(run_cluster(dir=tmp_path / "cluster"))


@pytest.fixture
def client(cluster: LocalCluster) -> Iterator[Client]:
    with Client(cluster.url, deadline_s=WAIT_S_MAX) as client:
        client.admin.cluster.place(copies=2, witness="n3")
        yield client


def witness(client: Client) -> WitnessReport:
    found = client.admin.cluster.status().witness
    assert found is not None
    return found


def chunks_on(cluster: LocalCluster, node: str) -> set[str]:
    """Return the names of a node's chunk files, including evicted ones."""
    return {path.name for path in (cluster.data_dir(node) / "chunks").glob("*/*") if path.parent.name != "tmp"}


def write(client: Client, files: dict[str, bytes], path: str, size: int) -> None:
    data = os.urandom(size)
    client.write(path, data)
    files[path] = data


def fill_witness(client: Client, files: dict[str, bytes]) -> None:
    with pytest.raises(StorageFull, match=r"the witness n3 has no space left .*raftfs cluster replace n1"):  # noqa: PT012
        for number in range(DISK_BYTES["n3"] // MIB):
            try:
                write(client, files, f"/during-{number}", 6 * MIB)
            except UnknownOutcome:  # rejected after a leader change, such as the witness's handover
                with suppress(NotFound):
                    client.remove(f"/during-{number}")
    assert len(files) > 3


def check_files(client: Client, files: dict[str, bytes]) -> None:
    assert sorted(entry.path for entry in client.list("/")) == sorted(files)
    assert [path for path, data in files.items() if client.read(path) != data] == []


def test_outage_fills_the_witness_and_its_end_frees_it(cluster: LocalCluster, client: Client) -> None:
    files: dict[str, bytes] = {}
    write(client, files, "/larger-than-the-witness", 70 * MIB)
    client.admin.cluster.wait()
    wait_until("the witness to have no chunks", lambda: not chunks_on(cluster, "n3"))
    before = chunks_on(cluster, "n2")

    cluster.kill("n1")
    fill_witness(client, files)
    assert len((chunks_on(cluster, "n2") - before) & chunks_on(cluster, "n3")) >= 2 * (len(files) - 1)
    for number in range(100):
        write(client, files, f"/small-{number}", 30_000)
    client.remove("/larger-than-the-witness")
    del files["/larger-than-the-witness"]
    wait_until("the status to name the absent node", lambda: witness(client).stands_in_for == ["n1"])

    cluster.start("n1")
    wait_until("the witness to free its space", lambda: (witness(client).free_bytes or 0) > 16 * MIB)
    check_files(client, files)


def test_dead_data_node_is_replaced_and_the_other_one_can_then_fail(cluster: LocalCluster, client: Client) -> None:
    files: dict[str, bytes] = {}
    write(client, files, "/before", 70 * MIB)
    client.admin.cluster.transfer("n3")
    wait_until("a data node to lead", lambda: cluster.leader() != "n3")

    cluster.kill("n1")
    fill_witness(client, files)
    wait_until("the doctor to report the witness", lambda: "n3: the witness n3 " in run_cli(cluster, "doctor"))

    for path in cluster.data_dir("n1").iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    client.admin.cluster.wait(["n1"])
    client.admin.cluster.replace("n1")
    cluster.start("n1", wait=False)
    client.admin.cluster.wait()
    write(client, files, "/after", 6 * MIB)
    wait_until("the witness to free its space", lambda: (witness(client).free_bytes or 0) > 16 * MIB)

    cluster.kill("n2")
    write(client, files, "/next-outage", MIB)
    check_files(client, files)
