"""Recovery after two of three nodes are lost for good: the survivor's report, and rebuilding the cluster from it."""

import http.client
import json
import random
import shutil
from pathlib import Path
from typing import Any

import pytest

from raftfs import limits
from raftfs.testing import LocalCluster
from tests.support.clusters import run_cluster, verify_converged, wait_until
from tests.support.commands import run_recover
from tests.support.host_resources import MIB, chunk_files
from tests.support.http_requests import fetch, get, leader_of, put, send, sha256, status_of

# A leader without a quorum stays in office for a few seconds, so its log gets an entry that no other node has.
TIMES = {"heartbeat_ms": 100, "election_timeout_ms_min": 3000, "election_timeout_ms_max": 4000}
NON_MEMBER_ERROR = "not a member of this cluster"
SMALL = {f"/small/{number}": random.randbytes(number * 100) for number in range(20)}
LARGE = {f"/large/{number}": random.randbytes(9 * MIB + number) for number in range(2)}
FILES = SMALL | LARGE


class Disaster:
    """A cluster with files that loses all nodes but its leader, whose log has an unacknowledged entry."""

    def __init__(self, cluster: LocalCluster, aside: Path) -> None:
        self.cluster, self.aside = cluster, aside
        for path, data in FILES.items():
            assert put(cluster.url, f"{path}?parents=true", data).status == 201
        assert put(cluster.url, "/small/3", b"second version").status == 200
        verify_converged(cluster)
        self.survivor = cluster.leader()
        self.others = [node for node in cluster.nodes if node != self.survivor]
        self.url = cluster.node_urls[self.survivor]
        self.before = status_of(self.url)
        self.config = str(cluster.data_dir(self.survivor).parent / "raftfs.toml")

    def lose_majority(self) -> None:
        for node in self.others:
            self.cluster.kill(node)
        response = put(self.url, "/tail", b"never acknowledged", Raftfs_Timeout="1")
        assert response.status == 504, str(response)
        assert response.outcome == "unknown"
        self.stash_disks("old")

    def stash_disks(self, name: str) -> None:
        """Move the other nodes' data directories away, and keep them under ``name``."""
        for node in self.others:
            shutil.move(self.cluster.data_dir(node), self.aside / f"{name}-{node}")

    def restore_disks(self, name: str) -> None:
        for node in self.others:
            shutil.move(self.aside / f"{name}-{node}", self.cluster.data_dir(node))

    def start_others(self) -> None:
        for node in self.others:
            self.cluster.start(node, wait=False)

    def stop_others(self) -> None:
        for node in self.others:
            self.cluster.kill(node)

    def survey(self, *words: str) -> dict[str, Any]:
        found: dict[str, Any] = json.loads(run_recover("--config", self.config, "--dry-run", "--json", *words))
        return found

    def check_files(self) -> None:
        """Assert that all acknowledged writes and the unacknowledged log entry are present, byte for byte."""
        for path, data in (FILES | {"/small/3": b"second version", "/tail": b"never acknowledged"}).items():
            response = fetch(self.url, path)
            assert (response.status, response.sha256) == (200, sha256(data)), f"{path}: {response}"

    def check_writes(self, name: str) -> None:
        for size in (10, 5 * MIB):
            data = random.randbytes(size)
            response = put(self.cluster.url, f"/{name}-{size}", data)
            assert response.status == 201, str(response)
            assert fetch(self.url, f"/{name}-{size}").sha256 == sha256(data)


def check_dry_run(disaster: Disaster) -> None:
    survivor, before = disaster.survivor, disaster.before
    found = disaster.survey()
    assert (found["id"], found["cluster_id"], found["choose"]) == (survivor, before["cluster_id"], survivor)
    assert [member["id"] for member in found["members"] if member["voter"]] == disaster.cluster.nodes
    assert len({member["uuid"] for member in found["members"]}) == 3
    assert (found["applied_index"], found["revision"]) == (before["applied_index"], before["revision"])
    assert found["last_index"] == found["applied_index"] + found["open_entries"]
    assert (found["last_term"], found["term"]) == (before["term"], before["term"])
    (change,) = found["open_changes"]
    assert (change["paths"], change["result"]) == (["/tail"], "created")
    assert found["last_entry_ms"] == change["time_ms"]
    assert found["revision_after"] == found["revision"] + 1
    assert found["missing_chunks"] == 0
    assert found["lost_files"] == found["lost_versions"] == found["lost_uploads"] == []
    text = run_recover("--config", disaster.config, "--dry-run")
    assert f"last entry (term {found['last_term']}, index {found['last_index']})" in text
    assert "write /tail (18 bytes): created" in text
    assert "All chunks are present" in text
    assert "this node cannot detect writes" in text


def check_dry_run_without_a_chunk(disaster: Disaster) -> None:
    """The report names the file that needs a missing or corrupt chunk."""
    data_dir = disaster.cluster.data_dir(disaster.survivor)
    victim = max(chunk_files(data_dir).values(), key=lambda path: path.stat().st_size)
    good = victim.read_bytes()
    (affected,) = [path for path, data in LARGE.items() if good in data]
    victim.unlink()
    found = disaster.survey()
    (lost,) = found["lost_files"]
    assert (lost["path"], lost["size"]) == (affected, len(LARGE[affected]))
    assert (lost["missing_chunks"], lost["missing_bytes"]) == (1, len(good)) == (found["missing_chunks"], len(good))
    assert f"{affected}  {len(LARGE[affected])} bytes" in run_recover("--config", disaster.config, "--dry-run")
    victim.write_bytes(bytes([good[0] ^ 1]) + good[1:])
    assert disaster.survey()["missing_chunks"] == 0
    assert disaster.survey("--verify")["lost_files"] == found["lost_files"]
    victim.write_bytes(good)


def check_comparison(disaster: Disaster, tmp_path: Path) -> None:
    """With one more member's disk, two of three nodes remain, so no recovery is needed."""
    other = disaster.others[0]
    text = run_recover("--data-dir", str(disaster.aside / f"old-{other}"), "--dry-run", "--json")
    (tmp_path / "other.json").write_text(text)
    assert json.loads(text)["last_index"] == disaster.survey()["applied_index"]
    rejected = run_recover("--config", disaster.config, "--compare", str(tmp_path / "other.json"), "--yes", code=4)
    assert "start them, and no data will be lost" in rejected


def recover(disaster: Disaster) -> None:
    before = disaster.survey()
    rejected = run_recover("--config", disaster.config, stdin="yes\n", code=2)
    assert "nothing was changed" in rejected
    assert disaster.survey() == before
    cluster_id = disaster.before["cluster_id"]
    done = run_recover("--config", disaster.config, stdin=f"{cluster_id}\n")
    assert f"{disaster.survivor} is a single-node cluster as of log entry {before['last_index'] + 1}" in done
    assert "already the only voter" in run_recover("--config", disaster.config, "--yes", code=4)


def _accepts_writes(url: str) -> bool:
    """Return True if this node accepts a write as leader, without forwarding it."""
    try:
        return send(url, "PUT", "/v1/files/old?forward=never", body=b"of the old members").status in (200, 201)
    except OSError, http.client.HTTPException:
        return False  # it is still starting


def check_split_brain_isolation(disaster: Disaster) -> None:
    """The old members still form a majority of the old cluster and keep running it. The two clusters share nothing."""
    disaster.start_others()
    urls = [disaster.cluster.node_urls[node] for node in disaster.others]
    wait_until("the old members to lead each other", lambda: any(map(_accepts_writes, urls)))
    mine = status_of(disaster.url)
    assert [member["id"] for member in mine["members"]] == [disaster.survivor]
    assert mine["leader"]["id"] == disaster.survivor
    assert get(disaster.url, "/old").status == 404
    for url in urls:
        wait_until("the old members to know each other's leader", lambda url=url: leader_of(url) in disaster.others)  # type: ignore[misc]
        wait_until("them to be refused", lambda url=url: NON_MEMBER_ERROR in _rejection_reason(url, disaster.survivor))  # type: ignore[misc]
        (link,) = [member for member in status_of(url)["members"] if member["id"] == disaster.survivor]
        assert not link["reachable"]
        assert get(url, "/tail").status == 404
    disaster.check_writes("split")  # through a frontend that knows all three nodes and follows the newer leader
    disaster.stop_others()


def replace_lost_members(disaster: Disaster) -> None:
    """Add empty nodes under the names of the lost ones."""
    for node in disaster.others:
        add_member(disaster, node)
    verify_converged(disaster.cluster)


def add_member(disaster: Disaster, node: str) -> None:
    layout = next(entry for entry in disaster.cluster.status()["nodes"] if entry["id"] == node)
    body = json.dumps({"id": node, "peer": layout["peer"], "url": layout["url"]}).encode()
    headers = {"Content-Type": "application/json"}
    response = send(disaster.url, "POST", "/v1/cluster/members", body=body, headers=headers)
    assert response.status in (200, 201), str(response)
    disaster.cluster.start(node, wait=False)
    wait_until(f"{node} to vote", lambda: _is_voter(disaster.url, node))


def _is_voter(url: str, node: str) -> bool:
    return any(member["id"] == node and member["role"] != "learner" for member in status_of(url)["members"])


def check_impostors(disaster: Disaster) -> None:
    """Start the new members with the old members' disks. The recovered node connects to them, but treats them as down.
    With the correct disks, the cluster works again."""
    disaster.stop_others()
    disaster.stash_disks("new")
    disaster.restore_disks("old")
    disaster.start_others()
    urls = [disaster.cluster.node_urls[node] for node in disaster.others]
    wait_until("the old members to lead each other", lambda: any(map(_accepts_writes, urls)))
    wait_until("the recovered leader to give up", lambda: not status_of(disaster.url)["quorum"])
    response = put(disaster.url, "/alone", b"x", Raftfs_Timeout="1")
    assert response.status == 503, f"it must not send the write on to the old leader: {response}"
    for node in disaster.others:
        wait_until(
            f"{node} to be refused",
            lambda node=node: "a different data directory" in _rejection_reason(disaster.url, node),
        )  # type: ignore[misc]
    disaster.stop_others()
    disaster.stash_disks("old")
    disaster.restore_disks("new")
    disaster.start_others()
    disaster.cluster.wait_ready()
    verify_converged(disaster.cluster)
    assert get(disaster.cluster.url, "/old").status == 404
    disaster.check_files()


def _rejection_reason(url: str, node: str) -> str:
    return next(str(member["refused"]) for member in status_of(url)["members"] if member["id"] == node)


@pytest.mark.deep
def test_sole_survivor_is_recovered_into_a_cluster_of_three(tmp_path: Path) -> None:
    (tmp_path / "aside").mkdir()
    with run_cluster(tmp_path / "cluster", times=TIMES) as cluster:
        disaster = Disaster(cluster, tmp_path / "aside")
        disaster.lose_majority()
        assert "in use by another process" in run_recover("--config", disaster.config, "--dry-run", code=2)
        wait_until("the leader to give up", lambda: not status_of(disaster.url)["quorum"])
        assert put(disaster.url, "/no", b"quorum", Raftfs_Timeout="1").status == 503
        cluster.kill(disaster.survivor)
        check_dry_run(disaster)
        check_dry_run_without_a_chunk(disaster)
        check_comparison(disaster, tmp_path)
        recover(disaster)
        cluster.start(disaster.survivor)
        disaster.check_files()
        assert status_of(disaster.url)["revision"] > disaster.before["revision"] + limits.RECOVERY_GAP_REVISIONS
        disaster.check_writes("alone")
        disaster.restore_disks("old")
        check_split_brain_isolation(disaster)
        disaster.stash_disks("old")
        replace_lost_members(disaster)
        disaster.check_writes("three")
        check_impostors(disaster)


@pytest.mark.deep
def test_lost_chunks_do_not_prevent_new_members_from_voting(tmp_path: Path) -> None:
    """No member waits for chunks that are lost for good. Only reads of the affected file fail."""
    (tmp_path / "aside").mkdir()
    with run_cluster(tmp_path / "cluster", times=TIMES) as cluster:
        disaster = Disaster(cluster, tmp_path / "aside")
        disaster.lose_majority()
        cluster.kill(disaster.survivor)
        files = chunk_files(cluster.data_dir(disaster.survivor))
        max(files.values(), key=lambda path: path.stat().st_size).unlink()
        (lost,) = (entry["path"] for entry in disaster.survey()["lost_files"])
        run_recover("--config", disaster.config, "--yes")
        cluster.start(disaster.survivor)
        for node in disaster.others:
            add_member(disaster, node)
        disaster.check_writes("three")
        for path, data in LARGE.items():
            if path != lost:
                assert fetch(cluster.url, path).sha256 == sha256(data)
        try:
            response = fetch(cluster.url, lost)
        except (OSError, http.client.HTTPException) as error:
            print(f"{lost}: {error!r}")
        else:
            assert response.status == 503, str(response)
