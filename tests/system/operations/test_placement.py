"""Large files with a replication factor: writes, rebalancing, reads and node losses."""

import json
import random
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from raftfs.client import Client
from raftfs.errors import Conflict, StorageFull
from raftfs.server.chunks import is_whole
from raftfs.server.state import Reader
from raftfs.server.state.reads.chunks import chunks_by_digest
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.support.clusters import wait_until
from tests.support.host_resources import MIB

FILES = {f"/f{number}": random.randbytes(size) for number, size in enumerate([100, 5 * MIB, 9 * MIB] * 5)}


@pytest.fixture
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=5, backfill_period_s=1, collect_period_s=5) as cluster:
        yield cluster


def chunk_counts(cluster: LocalCluster) -> dict[str, int]:
    """Return the number of chunk files on each node's disk."""
    return {node: len([*(cluster.data_dir(node) / "chunks").glob("[0-9a-f][0-9a-f]/*")]) for node in cluster.nodes}


def missing_chunks(cluster: LocalCluster, node: str) -> list[str]:
    """Return the chunks that a stopped node should store but that are missing or corrupt."""
    data_dir = cluster.data_dir(node)
    with closing(Reader(data_dir / "state.db")) as reader:
        due = [
            ref
            for ref in reader.run_query(chunks_by_digest, b"", 1000)
            if reader.placement().owns_slot(node, ref.digest[0])
        ]
    return [ref.digest.hex() for ref in due if not is_whole(data_dir / "chunks", ref.digest, ref.length, read=True)]


def check_files(urls: list[str], files: dict[str, bytes]) -> None:
    for url in urls:
        with Client(url) as client:
            assert [path for path, data in files.items() if client.read(path) != data] == []


def recover(cluster: LocalCluster, node: str, *words: str) -> str:
    """Run ``raftfs cluster recover`` for a stopped node, and return its output."""
    config = cluster.data_dir(node).parent / "raftfs.toml"
    done = subprocess.run(
        [*raftfs_command(), "cluster", "recover", "--config", str(config), *words],
        env=raftfs_environment(),
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, f"{done.stdout}{done.stderr}"
    return done.stdout


def test_files_survive_rebalancing_and_member_replacement_and_removal(cluster: LocalCluster) -> None:
    with Client(cluster.url) as client:
        for path, data in list(FILES.items())[:8]:
            client.write(path, data)
        assert client.admin.cluster.place(copies=3).number == 0
        for path, data in list(FILES.items())[8:]:
            client.write(path, data)
        client.admin.cluster.wait(timeout=60)
        chunks = sum(-(-len(data) // (4 * MIB)) for data in FILES.values() if len(data) > 100)
        wait_until("only the holders have copies", lambda: sum(chunk_counts(cluster).values()) == 3 * chunks, 180)
        check_files([*cluster.node_urls.values()], FILES)

        lost = next(node for node in cluster.nodes if node != cluster.leader())
        cluster.kill(lost)
        shutil.rmtree(cluster.data_dir(lost))
        client.write("/while-one-is-away", FILES["/f2"])
        cluster.start(lost, wait=False)
        client.admin.cluster.replace(lost, timeout=60)
        client.admin.cluster.wait(timeout=120)

        with pytest.raises(Conflict, match="cluster place --without n5"):
            client.admin.cluster.remove("n5")
        client.admin.cluster.place(without=["n5"])
        client.admin.cluster.remove("n5", timeout=120)
        cluster.stop("n5")
        assert client.admin.cluster.status().slots_short == 0
        check_files([cluster.node_urls[node] for node in cluster.nodes if node != "n5"], FILES)
    for node in cluster.nodes[:-1]:
        cluster.stop(node)
    assert {node: found for node in cluster.nodes[:-1] if (found := missing_chunks(cluster, node))} == {}


@pytest.mark.deep
def test_recovery_from_quorum_loss_uses_the_replicas_of_all_survivors(cluster: LocalCluster, tmp_path: Path) -> None:
    with Client(cluster.url) as client:
        client.admin.cluster.place(copies=3)
        for path, data in FILES.items():
            client.write(path, data)
        client.admin.cluster.wait(timeout=60)
    for node in cluster.nodes:
        cluster.kill(node)
    surveys: dict[str, Any] = {}
    for node in ("n1", "n2"):
        text = recover(cluster, node, "--dry-run", "--json")
        (tmp_path / f"{node}.json").write_text(text)
        surveys[node] = json.loads(text)
    compare = {"n1": ("--compare", str(tmp_path / "n2.json")), "n2": ("--compare", str(tmp_path / "n1.json"))}
    best = json.loads(recover(cluster, "n1", "--dry-run", "--json", *compare["n1"]))["choose"]
    other = "n2" if best == "n1" else "n1"
    both = json.loads(recover(cluster, best, "--dry-run", "--json", *compare[best]))
    lost = {one["path"] for one in both["lost_files"]}
    assert surveys[best]["missing_chunks"] > 0

    recover(cluster, best, "--yes", *compare[best])
    cluster.start(best, wait=False)
    recover(cluster, other, "--join", "--yes")
    cluster.start(other, wait=False)
    joining = next(member for member in surveys[best]["members"] if member["id"] == other)
    with Client(cluster.node_urls[best]) as client:
        client.admin.cluster.add(other, joining["peer"], joining["url"], timeout=60)
        wait_until(
            "it votes", lambda: [one.role for one in client.admin.cluster.status().members].count("follower") == 1
        )
        kept = {path: data for path, data in FILES.items() if path not in lost}
        assert len(kept) >= 5  # the small ones at least
        check_files([cluster.node_urls[best]], kept)
        client.write("/after", FILES["/f2"])


@pytest.mark.deep
def test_recovered_data_node_says_why_it_rejects_large_files() -> None:
    with LocalCluster(nodes=3, backfill_period_s=1) as cluster:
        with Client(cluster.url) as client:
            client.admin.cluster.place(copies=2, witness="n3")
            client.write("/before", FILES["/f1"])
            client.admin.cluster.wait(timeout=60)
        for node in cluster.nodes:
            cluster.kill(node)
        recover(cluster, "n1", "--yes")
        cluster.start("n1", wait=False)
        url = cluster.node_urls["n1"]
        with Client(url) as client:
            client.write("/small", FILES["/f0"], timeout=60)  # waits for the node to start
            with pytest.raises(StorageFull, match=r"too few members.*\(raftfs cluster place --copies all\)"):
                client.write("/after", FILES["/f4"])
        place = [*raftfs_command(), "cluster", "place", "--copies", "all", "--endpoint", url]
        subprocess.run(place, env=raftfs_environment(), timeout=120, check=True)
        with Client(url) as client:
            client.write("/after", FILES["/f4"])
        check_files([url], {"/before": FILES["/f1"], "/after": FILES["/f4"]})
