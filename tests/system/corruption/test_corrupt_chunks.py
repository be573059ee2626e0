"""Corrupt or missing chunk files on one node are never served, and are repaired from a peer."""

import http.client
import random
from collections.abc import Callable
from pathlib import Path

import pytest

from raftfs.testing import LocalCluster
from tests.support.clusters import NO_ELECTIONS, run_cluster, verify_converged, wait_until
from tests.support.host_resources import MIB, chunk_files
from tests.support.http_requests import fetch, put, sha256
from tests.support.referenced_chunks import check_chunks

DATA = random.randbytes(20 * MIB + 12_345)


def _flip(path: Path) -> None:
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 0x40
    path.write_bytes(data)


def _truncate(path: Path) -> None:
    path.write_bytes(path.read_bytes()[:-1])


def _empty(path: Path) -> None:
    path.write_bytes(b"")


CORRUPTIONS: dict[str, Callable[[Path], None]] = {
    "flipped": _flip,
    "cut": _truncate,
    "empty": _empty,
    "deleted": Path.unlink,
}


def _has_intact_chunks(cluster: LocalCluster, node: str) -> bool:
    try:
        return check_chunks(cluster.data_dir(node)) > 0
    except AssertionError:
        return False


def test_corruption_on_one_disk_is_never_served_and_is_repaired() -> None:
    with run_cluster(**NO_ELECTIONS) as cluster:
        assert put(cluster.url, "/f", DATA).status == 201
        verify_converged(cluster)
        leader = cluster.leader()
        for node in (leader, next(name for name in cluster.nodes if name != leader)):
            for name, corrupt in CORRUPTIONS.items():
                _corrupt_and_read(cluster, node, corrupt)
                print(f"{node}, where {leader} leads: {name}, read right, repaired")
        verify_converged(cluster)


def _corrupt_and_read(cluster: LocalCluster, node: str, corrupt: Callable[[Path], None]) -> None:
    files = sorted(chunk_files(cluster.data_dir(node)).values())
    # Pause the node, or a repair triggered by the previous corruption could repair this one too.
    cluster.pause(node)
    for path in files:
        corrupt(path)
    assert not _has_intact_chunks(cluster, node)
    cluster.resume(node)
    response = fetch(cluster.node_urls[node], "/f")
    assert (response.status, response.sha256) == (200, sha256(DATA)), str(response)
    wait_until("the disk to be whole again", lambda: _has_intact_chunks(cluster, node))


@pytest.mark.deep
def test_chunks_corrupted_while_the_node_is_stopped_are_never_served() -> None:
    with run_cluster(**NO_ELECTIONS) as cluster:
        assert put(cluster.url, "/f", DATA).status == 201
        verify_converged(cluster)
        node = cluster.leader()
        cluster.stop(node)
        files = sorted(chunk_files(cluster.data_dir(node)).values())
        for corrupt, path in zip(CORRUPTIONS.values(), files, strict=False):
            corrupt(path)
        cluster.start(node)
        assert fetch(cluster.node_urls[node], "/f").sha256 == sha256(DATA)
        wait_until("the disk to be whole again", lambda: _has_intact_chunks(cluster, node))
        verify_converged(cluster)


@pytest.mark.deep
def test_chunk_without_an_intact_replica_causes_an_error_not_a_truncated_file() -> None:
    with run_cluster(**NO_ELECTIONS) as cluster:
        assert put(cluster.url, "/f", DATA).status == 201
        verify_converged(cluster)
        victim = sorted(chunk_files(cluster.data_dir("n1")))[0]
        for node in cluster.nodes:
            _flip(chunk_files(cluster.data_dir(node))[victim])
        for name, url in {"frontend": cluster.url, **cluster.node_urls}.items():
            try:
                response = fetch(url, "/f")
            except (OSError, http.client.HTTPException) as error:
                print(f"through {name}: {error!r}")
            else:
                assert response.status in (500, 503), str(response)
                print(f"through {name}: {response}")


@pytest.mark.deep
def test_node_that_was_down_during_an_upload_backfills_its_chunks() -> None:
    data = random.randbytes(100 * MIB)
    with run_cluster(**NO_ELECTIONS) as cluster:
        leader = cluster.leader()
        away = next(node for node in cluster.nodes if node != leader)
        cluster.kill(away)
        response = put(cluster.url, "/large", data)
        assert response.status == 201, str(response)
        cluster.start(away)
        verify_converged(cluster)
        others = [node for node in cluster.nodes if node != away]
        for node in others:
            cluster.stop(node)
        alone = fetch(cluster.node_urls[away], "/large", "?consistency=stale")
        assert (alone.status, alone.sha256) == (200, sha256(data)), str(alone)
        print(f"{away} was away for {len(data) // MIB} MiB and serves them alone, from its own disk")
