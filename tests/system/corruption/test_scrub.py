"""``raftfs cluster fsck`` on a running cluster finds corruption on several disks, and repairs whatever has an intact
replica."""

import json
import random
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest

from raftfs import Client
from raftfs.errors import CorruptData
from raftfs.server.chunks import hash_chunk
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment
from raftfs_cli.terminal.exit_codes import CORRUPT_DATA, OK
from tests.support.clusters import NO_ELECTIONS, run_cluster, verify_converged, wait_until
from tests.support.corruption import flip_bit_in_place, flip_bit_on_disk
from tests.support.host_resources import MIB, chunk_files
from tests.support.http_requests import fetch, put, sha256
from tests.system.corruption.disks import DEFAULT, Disk

DATA = random.randbytes(20 * MIB)


def _flip(disk: Disk, path: Path, part: float = 0.5) -> None:
    disk.flip_bit(path, int(path.stat().st_size * part))


def _fsck(cluster: LocalCluster, code: int, *options: str) -> str:
    command = [*raftfs_command(), "cluster", "fsck", "--endpoint", cluster.url, *options]
    done = subprocess.run(command, env=raftfs_environment(), capture_output=True, text=True, timeout=120)
    print(done.stdout, done.stderr)
    assert done.returncode == code
    return done.stdout


def _parse_corruptions(output: str) -> dict[str, dict[str, Any]]:
    return {
        member["id"]: {damage["what"].removeprefix("chunk "): damage["repaired_from"] for damage in member["damages"]}
        for member in json.loads(output)["members"]
    }


@pytest.mark.deep
def test_fsck_finds_corruption_on_any_disk_and_reports_the_repair_source(disk: Disk) -> None:
    with run_cluster(disk.directory, **NO_ELECTIONS) as cluster:
        assert put(cluster.url, "/f", DATA).status == 201
        verify_converged(cluster)
        first, second, lost, *_ = sorted(chunk_files(cluster.data_dir("n1")))
        _flip(disk, chunk_files(cluster.data_dir("n1"))[first])
        chunk_files(cluster.data_dir("n2"))[second].unlink()
        found = _parse_corruptions(_fsck(cluster, OK, "--json"))
        assert found["n1"][first] in ("n2", "n3")
        assert found["n2"][second] in ("n1", "n3")
        assert found["n3"] == {}
        verify_converged(cluster)

        for node in cluster.nodes:
            _flip(disk, chunk_files(cluster.data_dir(node))[lost])
        output = _fsck(cluster, CORRUPT_DATA)
        assert output.count(f"chunk {lost}: NOT REPAIRED YET") == 3
        assert "no member has an intact replica of 1 chunk:" in output
        assert "This affects 1 file: /f" in cluster.log_tail("n1", 100)
        assert put(cluster.url, "/again", DATA).status == 201
        verify_converged(cluster)
        assert fetch(cluster.url, "/f").sha256 == sha256(DATA)
        assert "NOT REPAIRED" not in _fsck(cluster, OK)


@pytest.mark.parametrize("disk", [DEFAULT], indirect=True)
def test_fsck_checks_a_member_that_was_down_when_it_began(disk: Disk) -> None:
    with (
        run_cluster(disk.directory, **NO_ELECTIONS) as cluster,
        Client(cluster.url) as client,
        ThreadPoolExecutor(1) as pool,
    ):
        client.write("/f", DATA)
        verify_converged(cluster)
        late = next(name for name in cluster.nodes if name != cluster.leader())
        cluster.stop(late)
        digest, path = min(chunk_files(cluster.data_dir(late)).items())
        _flip(disk, path)
        output = pool.submit(_fsck, cluster, OK, "--json")
        wait_until("a finished scrub", lambda: any(report.finished_ms for report in client.admin.cluster.scrub()))
        cluster.start(late)
        assert _parse_corruptions(output.result())[late].keys() == {digest}


def _flip_in_place(path: Path, part: float) -> None:
    """Flip a bit in place, as a failing disk would, while the node has the file open."""
    flip_bit_in_place(path, int(path.stat().st_size * part))


def _put_small_files(cluster: LocalCluster, files: dict[str, bytes]) -> None:
    for _ in range(20):
        path, data = f"/small-{len(files)}", random.randbytes(3000)
        assert put(cluster.url, path, data).status == 201
        files[path] = data


@pytest.mark.deep
def test_corrupt_log_or_database_of_a_running_node_is_replaced(disk: Disk) -> None:
    with run_cluster(disk.directory, **NO_ELECTIONS) as cluster, Client(cluster.url) as client:
        files: dict[str, bytes] = {}
        _put_small_files(cluster, files)
        node = next(name for name in cluster.nodes if name != cluster.leader())
        cluster.stop(node)  # moves all data from the write-ahead log into the database file
        cluster.start(node)
        client.admin.cluster.transfer(node)
        good, other = (name for name in cluster.nodes if name != node)
        segment = min((cluster.data_dir(other) / "journal").glob("*.segment"))
        _flip(disk, segment, 0.1)  # the rest of the segment is zero padding
        _flip(disk, cluster.data_dir(node) / "state.db", 0.6)
        found = _parse_corruptions(_fsck(cluster, OK, "--json"))
        # fsck does not list what a query has found and repaired before it began.
        (source,) = re.findall(r"/state\.db\b.*: repaired from (\w+)", cluster.log_tail(node, 1000))
        assert source in (good, other)
        ((what, source),) = found[other].items()
        assert (what.startswith(str(segment)), source) == (True, other)
        assert b"raftfs_scrub_damages_total 1.0" in urlopen(f"{cluster.node_urls[node]}/metrics", timeout=30).read()
        _put_small_files(cluster, files)
        wait_until("the damaged part of the log to go", lambda: not segment.exists())
        verify_converged(cluster)
        cluster.kill(other)
        cluster.start(other)
        for url in cluster.node_urls.values():
            for path, data in files.items():
                assert fetch(url, path).sha256 == sha256(data)


@pytest.mark.parametrize("disk", [pytest.param("btrfs"), pytest.param("xfs", marks=pytest.mark.deep)], indirect=True)
def test_scrub_repairs_files_that_are_corrupt_on_the_disk_but_intact_in_the_cache(disk: Disk) -> None:
    """Each bit is in a block to which the node appends next, and an unreadable block fails such a write."""
    with run_cluster(disk.directory, **NO_ELECTIONS) as cluster:
        files: dict[str, bytes] = {}
        _put_small_files(cluster, files)
        verify_converged(cluster)
        first, second = (name for name in cluster.nodes if name != cluster.leader())
        checksums = _restart_with_empty_wal(cluster, first).with_name("state.db-sums")
        pack = _restart_with_empty_wal(cluster, second).with_name("state.db-packs") / "1.pack"
        segment = max((cluster.data_dir(cluster.leader()) / "journal").glob("*.segment"))
        verify_converged(cluster)
        for path, offset in ((checksums, 4096), (pack, None), (segment, None)):
            end = len(path.read_bytes().rstrip(b"\0"))
            flip_bit_on_disk(path, offset or end - 1, stays_cached=True)
        found = _parse_corruptions(_fsck(cluster, OK, "--json"))
        assert all(found.values())
        _put_small_files(cluster, files)
        wait_until("the corrupt segment to be deleted", lambda: not segment.exists())
        verify_converged(cluster)
        for url in cluster.node_urls.values():
            for name, data in files.items():
                assert fetch(url, name).sha256 == sha256(data)


def test_fsck_reports_a_corrupt_identity_and_vote_of_a_running_node(disk: Disk) -> None:
    with LocalCluster(1, dir=disk.directory) as cluster:
        paths = [cluster.data_dir("n1") / name for name in ("node.json", "journal/term")]
        for path in paths:
            disk.flip_bit(path, 20)
        found = _parse_corruptions(_fsck(cluster, CORRUPT_DATA, "--json"))
        assert [what.split()[0] for what in found["n1"]] == [*map(str, paths)]


def _restart_with_empty_wal(cluster: LocalCluster, node: str) -> Path:
    """Restart a node, which moves all pages into its database file and empties its caches. Return that file."""
    cluster.stop(node)
    cluster.start(node)
    return cluster.data_dir(node) / "state.db"


def _wait_for_database_repair(cluster: LocalCluster, node: str, source: str) -> None:
    wait_until("the repair", lambda: f": repaired from {source}" in cluster.log_tail(node, 100))
    verify_converged(cluster)


def test_corrupt_page_that_a_read_or_an_entry_meets_is_repaired_without_a_scrub(disk: Disk) -> None:
    order = b"account=4711 amount=1000"
    with run_cluster(disk.directory, **NO_ELECTIONS) as cluster, Client(cluster.url, deadline_s=60) as client:
        client.write("/order", order)
        verify_converged(cluster)
        reader, writer = (name for name in cluster.nodes if name != cluster.leader())

        database = _restart_with_empty_wal(cluster, reader)
        client.admin.cluster.transfer(reader)
        disk.flip_bit(database, database.read_bytes().rindex(order))
        assert fetch(cluster.node_urls[reader], "/order").status == 503
        assert client.read("/order") == order
        _wait_for_database_repair(cluster, reader, "n")
        assert cluster.leader() != reader

        database = _restart_with_empty_wal(cluster, writer)
        client.admin.cluster.transfer(writer)
        disk.flip_bit(database, database.read_bytes().rindex(order))
        client.append("/order", b" paid")
        _wait_for_database_repair(cluster, writer, "n")
        for url in cluster.node_urls.values():
            assert fetch(url, "/order").sha256 == sha256(order + b" paid")


def test_single_server_corrects_a_flipped_bit_before_it_collects_garbage() -> None:
    data = DATA[:MIB]
    with LocalCluster(1, chunk_grace_s=2, collect_period_s=0.2) as cluster, cluster.client(deadline_s=60) as client:
        client.write("/photo", data)
        database = _restart_with_empty_wal(cluster, "n1")
        digest, stored = hash_chunk(data), database.read_bytes()
        for match in re.finditer(re.escape(digest), stored):
            flip_bit_in_place(database, match.start() + 20)
        client.write("/other", b"makes the readers drop their caches")
        _wait_for_database_repair(cluster, "n1", "its checksum")
        assert client.read("/photo") == data


@pytest.mark.deep
def test_corrupt_small_files_on_all_members_are_repaired_without_an_election() -> None:
    with run_cluster(**NO_ELECTIONS) as cluster, Client(cluster.url) as client:
        files: dict[str, bytes] = {}
        _put_small_files(cluster, files)
        verify_converged(cluster)
        term = client.admin.cluster.status().term
        packs = {node: cluster.data_dir(node) / "state.db-packs" / "1.pack" for node in cluster.nodes}
        for number, pack in enumerate(packs.values()):
            _flip_in_place(pack, 0.12 + number / 10)
        assert {path: fetch(cluster.node_urls["n1"], path).sha256 for path in files} == {
            path: sha256(data) for path, data in files.items()
        }
        for node, found in _parse_corruptions(_fsck(cluster, OK, "--json")).items():
            ((what, source),) = found.items()
            assert (what.startswith(f"{packs[node]} is corrupt at offset "), source in packs) == (True, True)
        assert client.admin.cluster.status().term == term

        for pack in packs.values():
            _flip_in_place(pack, 0.0)
        assert _fsck(cluster, CORRUPT_DATA).count("/small-0 (file of revision 1)") == 3
        with pytest.raises(CorruptData, match="/small-0 is corrupt, and no member has an intact replica"):
            client.read("/small-0")
        assert client.read("/small-1") == files["/small-1"]


@pytest.mark.deep
def test_cluster_survives_a_flipped_bit_in_every_database_and_log() -> None:
    with run_cluster(**NO_ELECTIONS) as cluster, Client(cluster.url) as client:
        client.write("/tiny", tiny := random.randbytes(100))
        verify_converged(cluster)
        _restart_all(cluster)  # moves all data into the database files
        for node in cluster.nodes:
            database = cluster.data_dir(node) / "state.db"
            _flip_in_place(database, (database.read_bytes().index(tiny) + 50) / database.stat().st_size)
        _fsck(cluster, OK)
        for node in cluster.nodes:  # fsck does not list what a query has found and repaired before it began
            assert cluster.log_tail(node, 1000).count("is corrupt: repaired from") == 1
        verify_converged(cluster)
        segments = [max((cluster.data_dir(node) / "journal").glob("*.segment")) for node in cluster.nodes]
        for segment in segments:
            _flip_in_place(segment, 60 / segment.stat().st_size)
        _fsck(cluster, OK)
        wait_until("the damaged segments to be deleted", lambda: not any(map(Path.exists, segments)))
        for url in cluster.node_urls.values():
            assert fetch(url, "/tiny").sha256 == sha256(tiny)


def _restart_all(cluster: LocalCluster) -> None:
    for node in cluster.nodes:
        cluster.stop(node)
    for node in cluster.nodes:
        cluster.start(node, wait=False)
    verify_converged(cluster)
