"""A cluster of any released data format opens whole after a power cut, without an intermediate release."""

import os
import shutil
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from raftfs.client import Client
from raftfs.compatibility.version_numbers import FORMAT_VERSION, SERVED_FORMAT_MIN
from raftfs.server.offline import fsck
from raftfs.testing import LocalCluster
from tests.support.clusters import run_raftfs, status_or_none, wait_caught_up, wait_until
from tests.support.host_resources import MIB
from tests.support.http_requests import send
from tests.support.small_disks import DISK_BYTES, small_disk
from tests.system.upgrades.crashed_clusters import (
    TRANSFER_MESSAGE,
    Recording,
    formats,
    print_logs,
    read_digests,
    source_cluster,
    start_nodes,
)

RESERVE_BYTES = 16 * MIB
ELECTIONS_S = 8  # lets the members try to elect a leader and to switch


@pytest.fixture
def recording(format: int, tmp_path: Path) -> Recording:
    return Recording.extract(format, tmp_path / "recording")


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    cluster = source_cluster(tmp_path / "cluster")
    yield cluster
    cluster.down()
    print_logs(cluster)


def assert_whole(fs: Client, recording: Recording, image: str) -> None:
    """Everything is as the client of the recorded release saw it, including the writes that were only in the log."""
    facts = recording.facts(image)
    assert read_digests(fs) == facts["digests"]
    assert {entry.path for entry in fs.list("/", recursive=True)} == facts["entries"].keys()
    for path, entry in facts["entries"].items():
        assert fs.stat(path).model_dump(mode="json", include=set(entry)) == entry
    assert sorted(token.name for token in fs.admin.tokens.list()) == facts["tokens"]
    (snapshot,) = fs.snapshots.list()
    assert fs.read("/changed/file", revision=snapshot.revision) == b"first"


def assert_serves_everything(cluster: LocalCluster, nodes: Sequence[str], recording: Recording, image: str) -> None:
    for node in nodes:
        with cluster.client(cluster.node_urls[node], direct=False) as fs:
            assert_whole(fs, recording, image)
            fs.write("/new", node.encode())
            assert fs.read("/new") == node.encode()
            fs.remove("/new")


def active_format(cluster: LocalCluster, node: str) -> int | None:
    status = status_or_none(cluster.node_urls[node])
    return None if status is None else status.get("format")  # a node that cannot start responds with an error


def assert_all_reach_the_newest_format(cluster: LocalCluster) -> None:
    wait_until("the switch", lambda: {active_format(cluster, node) for node in cluster.nodes} == {FORMAT_VERSION})
    wait_caught_up(cluster)


@pytest.mark.parametrize("image", ["lagging", "compacted"])
@pytest.mark.parametrize("format", formats(in_ci=[1, 9]))
def test_fsck_finds_unapplied_entries_but_no_fault(recording: Recording, image: str) -> None:
    reports = [fsck.examine(recording.folder / image / node, chunks=True) for node in ("n1", "n2", "n3")]
    assert [report.findings for report in reports] == [[], [], []]
    first, second, lagging = reports
    log_start = min(first.log[0], second.log[0])
    log_end = min(first.log[1], second.log[1])
    assert lagging.log[1] <= first.applied.index < second.applied.index < log_end
    assert (lagging.log[1] + 1 < log_start) == (image == "compacted")


@pytest.mark.parametrize("format", formats())
def test_all_members_start(cluster: LocalCluster, recording: Recording) -> None:
    recording.install("lagging", cluster)
    start_nodes(cluster, cluster.nodes)
    assert_serves_everything(cluster, cluster.nodes, recording, "lagging")
    assert_all_reach_the_newest_format(cluster)
    assert TRANSFER_MESSAGE not in cluster.log_path("n3").read_text()
    cluster.down()
    for node in cluster.nodes:
        assert fsck.examine(cluster.data_dir(node), chunks=True).findings == []


@pytest.mark.parametrize("format", formats())
def test_majority_switches_without_a_dead_member(cluster: LocalCluster, recording: Recording) -> None:
    recording.install("compacted", cluster)
    start_nodes(cluster, ["n1", "n2"])
    assert_serves_everything(cluster, ["n1", "n2"], recording, "compacted")
    assert active_format(cluster, "n1") == SERVED_FORMAT_MIN  # n3 might still run the previous release
    cluster.start("n3")
    assert_all_reach_the_newest_format(cluster)
    assert_serves_everything(cluster, ["n3"], recording, "compacted")


@pytest.mark.parametrize("format", formats(in_ci=[9]))
def test_member_that_the_majority_needs_gets_a_state_transfer(cluster: LocalCluster, recording: Recording) -> None:
    recording.install("compacted", cluster)
    start_nodes(cluster, ["n1", "n3"])
    wait_until("a state transfer", lambda: TRANSFER_MESSAGE in cluster.log_path("n3").read_text())
    assert_serves_everything(cluster, ["n1", "n3"], recording, "compacted")


@pytest.mark.parametrize("format", formats(in_ci=[1]))
def test_single_survivor_is_checked_and_recovered_offline(cluster: LocalCluster, recording: Recording) -> None:
    recording.install("compacted", cluster)
    cluster.start("n2", wait=False)  # writes the configuration files of all members
    cluster.kill("n2")
    config = str(cluster.dir / "n1/raftfs.toml")
    for command in (["fsck", "--repair", "--chunks"], ["recover", "--verify", "--yes"]):
        done = run_raftfs(cluster, "cluster", *command, "--config", config)
        assert done.returncode == 0, done.stdout + done.stderr
    cluster.start("n1")
    assert_serves_everything(cluster, ["n1"], recording, "compacted")
    wait_until("the switch", lambda: active_format(cluster, "n1") == FORMAT_VERSION)


def allocate(file: Path, size: int) -> None:
    with file.open("wb") as opened:
        os.posix_fallocate(opened.fileno(), 0, size)


@contextmanager
def started_on_full_disks(cluster: LocalCluster, recording: Recording, reserve_bytes: int) -> Iterator[None]:
    with ExitStack() as stack:
        for node in cluster.nodes:
            cluster.data_dir(node).mkdir(parents=True)
            stack.enter_context(small_disk(cluster.data_dir(node), DISK_BYTES))
        stack.callback(cluster.down)
        recording.install("lagging", cluster)
        for node in cluster.nodes:
            data_dir = cluster.data_dir(node)
            if reserve_bytes:
                allocate(data_dir / "reserve", reserve_bytes)
            allocate(data_dir / "ballast", shutil.disk_usage(data_dir).free)
            cluster.start(node, wait=False)
        yield


@pytest.mark.parametrize("format", formats())
def test_reserve_of_a_full_disk_suffices_for_the_switch(cluster: LocalCluster, recording: Recording) -> None:
    with started_on_full_disks(cluster, recording, RESERVE_BYTES):
        wait_until("the switch", lambda: {active_format(cluster, node) for node in cluster.nodes} == {FORMAT_VERSION})
        with cluster.client(cluster.node_urls["n1"]) as fs:
            assert_whole(fs, recording, "lagging")


@pytest.mark.parametrize("format", formats(last=SERVED_FORMAT_MIN - 1))
def test_nodes_without_any_space_ask_for_it_and_then_switch(cluster: LocalCluster, recording: Recording) -> None:
    with started_on_full_disks(cluster, recording, reserve_bytes=0):
        wait_until("the nodes", lambda: all(map(status_or_none, cluster.node_urls.values())))
        time.sleep(ELECTIONS_S)
        for node, url in cluster.node_urls.items():
            response = send(url, "GET", "/v1/files/unchanged/inline")
            assert response.status == 503
            if active_format(cluster, node) is None:  # it cannot even open its data
                assert "cannot start until there is free disk space" in cluster.log_tail(node)
            else:
                assert f"the disk of {node} is full" in response.json["detail"]
        for node in cluster.nodes:
            (cluster.data_dir(node) / "ballast").unlink()
        assert_all_reach_the_newest_format(cluster)
        assert_serves_everything(cluster, ["n3"], recording, "lagging")
