"""Membership changes under load: adding and removing members, replacing a lost disk, and rejecting non-members."""

import re
import shutil
import subprocess
from collections.abc import Sequence

import pytest

from raftfs.client import Client
from raftfs.errors import Conflict, NotFound, Unavailable
from raftfs.testing import LocalCluster
from raftfs.testing.ports import free_ports
from raftfs.testing.processes import raftfs_command
from raftfs_cli.terminal import exit_codes
from tests.support.clusters import NO_ELECTIONS, run_cluster, verify_converged, wait_until
from tests.support.http_requests import status_of
from tests.support.seeds import next_seed
from tests.support.write_ledger import WriteLedger, Writers, fetcher
from tests.system.operations.short_log import SHORT_LOG


def role(cluster: LocalCluster, node: str, *, seen_by: str | None = None) -> str | None:
    url = cluster.url if seen_by is None else cluster.node_urls[seen_by]
    return next((member["role"] for member in status_of(url)["members"] if member["id"] == node), None)


def wait_until_voter(cluster: LocalCluster, node: str) -> None:
    wait_until(f"{node} to vote", lambda: role(cluster, node) in ("follower", "leader"))


def add_member(cluster: LocalCluster, client: Client) -> str:
    node = cluster.grow()
    assert client.admin.cluster.add(node, cluster.peer(node), cluster.node_urls[node]).role == "learner"
    return node


def assert_no_lost_writes(cluster: LocalCluster, ledger: WriteLedger, nodes: list[str]) -> None:
    for node in nodes:
        complaints = ledger.check(fetcher(cluster.node_urls[node]))
        assert not complaints, f"through {node}: {complaints}"


def wipe_disk(cluster: LocalCluster, node: str) -> None:
    if cluster.pid(node) is not None:
        cluster.kill(node)
    shutil.rmtree(cluster.data_dir(node))


@pytest.mark.deep
def test_cluster_grows_to_five_members_and_shrinks_to_three_under_load() -> None:
    with run_cluster(**SHORT_LOG, **NO_ELECTIONS) as cluster, cluster.client() as client:
        ledger = WriteLedger()
        with Writers(ledger, cluster.url, seed=next_seed(), clients=3):
            wait_until("the first writes", lambda: ledger.acknowledged >= 20)
            for _ in range(2):
                wait_until_voter(cluster, add_member(cluster, client))
            goal = ledger.acknowledged + 20
            wait_until("writes with five", lambda: ledger.acknowledged >= goal)
            first = cluster.leader()
            for node in (first, next(name for name in ("n1", "n2", "n3") if name != first)):
                client.admin.cluster.remove(node)
                wait_until(f"{node} to be no member", lambda node=node: role(cluster, node) is None)
            goal = ledger.acknowledged + 20
            wait_until("writes with three", lambda: ledger.acknowledged >= goal)
        left = [member["id"] for member in status_of(cluster.url)["members"]]
        assert len(left) == 3
        assert {"n4", "n5"} < set(left)
        term = status_of(cluster.url)["term"]
        for node in set(cluster.nodes) - set(left):  # a removed node keeps running, but is ignored
            wait_until(f"{node} to be refused", lambda node=node: "is not a member" in cluster.log_tail(node, 200))
        assert_no_lost_writes(cluster, ledger, left)
        assert status_of(cluster.url)["term"] == term
        print(f"the longest time without an acknowledgement was {ledger.longest_pause_s:.2f} s")


def test_member_with_a_wiped_disk_is_rejected_until_it_is_replaced() -> None:
    with run_cluster(**SHORT_LOG) as cluster, cluster.client() as client:
        ledger = WriteLedger()
        lost = next(node for node in cluster.nodes if node != cluster.leader())
        with Writers(ledger, cluster.url, seed=next_seed(), clients=3):
            wait_until("the first writes", lambda: ledger.acknowledged >= 20)
            wipe_disk(cluster, lost)
            cluster.start(lost, wait=False)
            wait_until("the refusal", lambda: f"raftfs cluster replace {lost}" in cluster.log_tail(lost, 200))
            assert not next(m for m in status_of(cluster.url)["members"] if m["id"] == lost)["reachable"]
            client.admin.cluster.replace(lost)
            wait_until_voter(cluster, lost)
            goal = ledger.acknowledged + 20
            wait_until("writes afterwards", lambda: ledger.acknowledged >= goal)
        verify_converged(cluster)
        assert_no_lost_writes(cluster, ledger, cluster.nodes)


@pytest.mark.deep
def test_wiped_member_cannot_elect_a_leader_that_lacks_acknowledged_writes() -> None:
    """Two of three members have an acknowledged write; one loses its disk and the other is down. The third member must
    not become leader with the wiped member's vote."""
    with run_cluster() as cluster, cluster.client(deadline_s=10) as client:
        leader = cluster.leader()
        emptied, lagging = (node for node in cluster.nodes if node != leader)
        cluster.pause(lagging)
        client.write("/precious", b"acknowledged")
        cluster.kill(leader)
        wipe_disk(cluster, emptied)
        cluster.resume(lagging)
        cluster.start(emptied, wait=False)
        wait_until("the refusal", lambda: f"raftfs cluster replace {emptied}" in cluster.log_tail(emptied, 200))
        wait_until("the third to be without a leader", lambda: not status_of(cluster.node_urls[lagging])["quorum"])
        term = status_of(cluster.node_urls[lagging])["term"]
        with pytest.raises(Unavailable):  # ten seconds span many election timeouts
            client.write("/precious", b"by a leader that must not be", if_match=1)
        assert not status_of(cluster.node_urls[lagging])["quorum"]
        assert status_of(cluster.node_urls[lagging])["term"] == term
        cluster.start(leader)
        assert client.read("/precious") == b"acknowledged"
        client.admin.cluster.replace(emptied)
        wait_until_voter(cluster, emptied)
        verify_converged(cluster)


@pytest.mark.deep
def test_invalid_membership_changes_are_rejected() -> None:
    with run_cluster() as cluster, cluster.client() as client:
        follower = next(node for node in cluster.nodes if node != cluster.leader())
        with pytest.raises(NotFound, match="members are n1, n2, n3"):
            client.admin.cluster.remove("n9")
        with pytest.raises(Conflict, match="is still running"):
            client.admin.cluster.replace(follower)
        with pytest.raises(Conflict, match="is already a member"):
            client.admin.cluster.add(follower, "127.0.0.1:1", "http://127.0.0.1:2")
        with pytest.raises(ValueError, match="host:port"):
            client.admin.cluster.add("n4", "nowhere", "http://127.0.0.1:2")
        client.admin.cluster.transfer(follower)
        wait_until(f"{follower} to lead", lambda: cluster.leader() == follower)
        client.admin.cluster.remove(follower)  # transfers leadership first
        wait_until(f"{follower} to be no member", lambda: role(cluster, follower) is None)
        # A command that waits for a node that never starts fails after its --timeout.
        words = ["cluster", "add", "n4", "--peer", "127.0.0.1:1", "--url", "http://127.0.0.1:2", "--timeout", "2"]
        done = subprocess.run(
            [*raftfs_command(), "--endpoint", cluster.url, *words],
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == exit_codes.UNAVAILABLE
        assert "timed out after 2 s (--timeout); still pending: n4: waiting for its node at 127.0.0.1:1" in done.stderr


@pytest.mark.deep
def test_members_with_new_addresses_keep_their_data() -> None:
    """Move one member, then all members at once, as after a migration to another network."""
    with run_cluster() as cluster, cluster.client(*node_urls(cluster)) as client:
        client.write("/before", b"kept")
        moved = next(node for node in cluster.nodes if node != cluster.leader())
        with pytest.raises(Conflict, match="start it with its new address first"):
            client.admin.cluster.move(moved, peer="127.0.0.1:1")
        old = next(member for member in client.admin.cluster.status().members if member.id == moved)
        new = change_peer_ports(cluster, [moved])
        client.write("/meanwhile", b"by the others")
        cluster._spawn(moved)  # start() would regenerate the configuration
        member = client.admin.cluster.move(moved, new[moved])
        assert (member.peer, member.url, member.uuid) == (new[moved], old.url, old.uuid)
        client.admin.cluster.wait(timeout=60)
        verify_converged(cluster)

        new = change_peer_ports(cluster, cluster.nodes)
        for node in cluster.nodes:
            cluster._spawn(node)
        cluster.wait_ready()
        for node, peer in new.items():
            client.admin.cluster.move(node, peer)
        assert {member.id: member.peer for member in client.admin.cluster.wait(timeout=60).members} == new
        assert client.read("/before") == b"kept"
        verify_converged(cluster)


def node_urls(cluster: LocalCluster) -> list[str]:
    return list(cluster.node_urls.values())


def change_peer_ports(cluster: LocalCluster, nodes: Sequence[str]) -> dict[str, str]:
    """Stop these nodes, and assign them new peer ports in each of their configuration files."""
    for node in nodes:
        cluster.stop(node)
    new = dict(zip(nodes, (f"127.0.0.1:{port}" for port in free_ports(len(nodes))), strict=True))
    for node in nodes:
        file = cluster.dir / node / "raftfs.toml"
        text = file.read_text()
        for other, peer in new.items():
            text = re.sub(f'(id = "{other}", peer = )"[^"]+"', rf'\1"{peer}"', text)
        assert all(peer in text for peer in new.values())
        file.write_text(text)
    return new
