"""``raftfs doctor`` against real clusters with injected faults, and its checks on synthetic status responses."""

import os
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from signal import SIGCONT, SIGSTOP
from typing import Any

import pytest

from raftfs import limits
from raftfs.diagnosis import HealthProblem, MemberProbe, find_problems
from raftfs.models import ClusterStatus
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment
from raftfs_cli.terminal import exit_codes
from tests.cli.commands.admin.doctor_reports import findings_about, run_doctor, wait_for_findings
from tests.fault_injection.nemesis import clock
from tests.fault_injection.nemesis.machine import CannotRun, find_libfaketime
from tests.support.clusters import run_cluster, wait_caught_up, wait_until
from tests.support.host_resources import skip_unsupported
from tests.support.http_requests import status_of

HOST_DEPENDENT_FINDINGS = ("disk", "fsync")
"""Findings that can be correct on any test machine, whose disk may be nearly full or busy."""


def wait_until_healthy(cluster: LocalCluster) -> dict[str, Any]:
    """Return the first report that has only host-dependent findings, or none."""
    seen: list[dict[str, Any]] = []

    def healthy_report() -> dict[str, Any] | None:
        code, report = run_doctor(cluster)
        assert (code == exit_codes.OK) == report["ok"]
        seen[:] = [finding for finding in report["findings"] if finding["about"] not in HOST_DEPENDENT_FINDINGS]
        return None if seen else report

    try:
        return wait_until("nothing to be wrong", healthy_report)
    except AssertionError as error:
        raise AssertionError(f"found until the end: {seen}") from error


def any_follower(cluster: LocalCluster) -> str:
    return next(node for node in cluster.nodes if node != cluster.leader())


@pytest.mark.deep
@pytest.mark.cluster
def test_doctor_reports_frozen_and_dead_nodes_and_quorum_loss() -> None:
    with run_cluster() as cluster:
        report = wait_until_healthy(cluster)
        assert [member["id"] for member in report["members"]] == ["n1", "n2", "n3"]
        assert all(member["answers"] and member["node"]["total_bytes"] > 0 for member in report["members"])
        assert all(member["node"]["fsync_ms"] > 0 and member["peer_error"] is None for member in report["members"])

        frozen = any_follower(cluster)
        cluster.kill(frozen, SIGSTOP)
        report = wait_for_findings(cluster, "member", [frozen])
        [finding] = findings_about(report, "member")
        assert finding["severity"] == "warning"
        assert "its peer port accepts connections; the cluster cannot tolerate another failure" in finding["what"]
        cluster.kill(frozen, SIGCONT)
        wait_until_healthy(cluster)

        # Kill the leader last. Otherwise the other two could elect the survivor, which would briefly remain leader.
        leader = cluster.leader()
        left, other = (node for node in cluster.nodes if node != leader)
        dead = [other, leader]
        for node in dead:
            cluster.kill(node)
        wait_until("the third to be without a leader", lambda: not status_of(cluster.node_urls[left])["quorum"])
        report = wait_for_findings(cluster, "member", dead)
        assert report["findings"][0]["severity"] == "critical"
        assert "1 of 3 voting members" in findings_about(report, "quorum")[0]["what"]
        assert all(
            "its peer port is also unreachable: " in finding["what"] for finding in findings_about(report, "member")
        )
        assert findings_about(report, "leader")

        cluster.kill(left)
        done = subprocess.run(
            [*raftfs_command(), "-e", cluster.url, "--timeout", "3", "doctor"],
            env=raftfs_environment(),
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        assert (done.returncode, done.stdout) == (exit_codes.UNAVAILABLE, "")


@pytest.mark.cluster
@pytest.mark.deep
def test_doctor_reports_no_problems_during_writes() -> None:
    with run_cluster() as cluster:
        wait_until_healthy(cluster)
        stop = threading.Event()
        with ThreadPoolExecutor() as pool:
            writer = pool.submit(write_files, cluster, stop)
            try:
                wait_until("chunks that lack somewhere", lambda: has_missing_chunks(cluster))
                wait_until_healthy(cluster)
            finally:
                stop.set()
            assert writer.result() > 0


def write_files(cluster: LocalCluster, stop: threading.Event) -> int:
    """Write files with one unique chunk each until ``stop`` is set, and return their number."""
    count = 0
    with cluster.client() as client:
        while not stop.is_set():
            client.write(f"/f{count % 8}", os.urandom(limits.INLINE_FILE_BYTES_MAX + 1))
            count += 1
    return count


def has_missing_chunks(cluster: LocalCluster) -> bool:
    with cluster.client() as client:
        return any(member.missing_chunks for member in client.admin.cluster.status().members)


@pytest.mark.deep
@pytest.mark.cluster
def test_doctor_checks_tls_members_and_a_configuration_file(tmp_path: Path) -> None:
    with run_cluster(tls=True) as cluster:
        report = wait_until_healthy(cluster)
        good = cluster.dir / "n1" / "raftfs.toml"
        assert not findings_about(run_doctor(cluster, "--config", str(good))[1], "config")
        bad = tmp_path / "raftfs.toml"
        bad.write_text(good.read_text().replace(report["cluster_id"], "another"))
        code, bad_report = run_doctor(cluster, "--config", str(bad))
        [finding] = findings_about(bad_report, "config")
        assert (code, finding["severity"], finding["where"]) == (exit_codes.FAILURE, "critical", str(bad))
        assert "belongs to member 'n1' of cluster" in finding["what"]
        for member in report["members"]:
            assert {certificate["name"] for certificate in member["node"]["certificates"]} == {"client", "peer"}
            assert all(certificate["expires_ms"] > TOMORROW_MS for certificate in member["node"]["certificates"])


def clock_offset_prefix(offset: Path) -> list[str]:
    """Return a command prefix that shifts the command's clock by the offset in the file."""
    try:
        words = ["unshare", "--mount", *clock.faketime_command_prefix(find_libfaketime(), offset)]
    except CannotRun as error:
        skip_unsupported(f"clocks that are apart; {error}")
    done = subprocess.run([*words, "true"], capture_output=True, text=True, check=False)
    if done.returncode:
        skip_unsupported(f"clocks that are apart; this user may not: {done.stderr.strip()}")
    return words


@pytest.mark.deep
@pytest.mark.cluster
def test_doctor_reports_clock_skew(tmp_path: Path) -> None:
    offset = tmp_path / "offset"
    offset.write_text("-90")
    program = clock_offset_prefix(offset)
    with run_cluster() as cluster:
        wait_caught_up(cluster)
        late = any_follower(cluster)
        cluster.stop(late)
        cluster.start(late, program=[*program, *raftfs_command()])
        [finding] = findings_about(wait_for_findings(cluster, "clock", [late]), "clock")
        assert "behind" in finding["what"]

        offset.write_text("+5184000")  # 60 days ahead; this node is then made the leader
        with cluster.client() as client:
            assert client.admin.cluster.status().time_ahead_ms == 0
            client.admin.cluster.transfer(late)
            dated = [client.write("/dated", b"").modified_ms for _ in range(3)]
            wait_until("another one to lead", lambda: cluster.leader() != late)
            dated.append(client.write("/dated", b"").modified_ms)
            assert all(abs(found_ms / 1000 - time.time()) < 3600 for found_ms in dated)


# --- checks on synthetic status responses ---


def fake_status(me: str, **changes: Any) -> ClusterStatus:
    members = [
        {
            "id": f"n{i}",
            "url": f"http://n{i}",
            "peer": f"n{i}:1",
            "role": "leader" if i == 1 else "follower",
            "reachable": True,
            "applied_index": 7,
            "lag": 0,
            "missing_chunks": 0,
            "formats": {"min": 1, "max": 1},
        }
        for i in (1, 2, 3)
    ]
    checks = [{"name": "quorum", "ok": True, "text": "fine"}]
    node = {
        "id": me,
        "version": "1",
        "time_ms": 1_000_000,
        "data_dir": "/d",
        "free_bytes": 2 * 10**9,
        "total_bytes": 10**10,
        "checks": checks,
    }
    values = {
        "cluster_id": "c",
        "revision": 1,
        "term": 3,
        "leader": {"id": "n1", "url": "http://n1"},
        "members": members,
        "quorum": True,
        "state_hash": "aa",
        "applied_index": 7,
        "format": 1,
        "node": node,
    }
    for key, value in changes.items():
        where, _, field = key.partition("__")
        if not field:
            values[where] = value
        elif where == "node":
            node[field] = value
        else:
            next(member for member in members if member["id"] == where)[field] = value
    return ClusterStatus.model_validate(values)


TOMORROW_MS = int(time.time() * 1000) + 86_400_000


def findings_for(n1: dict[str, Any] | None = None, n2: dict[str, Any] | None = None) -> list[HealthProblem]:
    """Return the findings for three responding members, with changes to the status of the first two."""
    views = [
        MemberProbe(name, f"http://{name}", fake_status(name, **changes or {}), "", 999_990.0, 1_000_010.0)
        for name, changes in (("n1", n1), ("n2", n2), ("n3", {}))
    ]
    first = views[0].status
    assert first is not None
    return find_problems(first, views)


def test_healthy_members_have_no_findings() -> None:
    assert findings_for() == []


@pytest.mark.parametrize(
    ("n1", "n2", "about", "where", "severity"),
    [
        ({"n3__lag": 5000}, {}, "lag", "n3", "warning"),
        ({"n2__missing_chunks": 4}, {}, "chunks", "n2", "warning"),
        ({"n2__lost_chunks": 1}, {}, "lost", "n2", "critical"),
        ({"n2__damaged_contents": 1}, {}, "damaged", "n2", "critical"),
        ({"n2__permission_problem": "it belongs to root"}, {}, "storage", "n2", "warning"),
        ({"slots_short": 3}, {}, "slots", "cluster", "warning"),
        ({"n2__role": "learner"}, {}, "learner", "n2", "warning"),
        ({"n3__rejoining": "the log"}, {}, "rejoining", "n3", "warning"),
        ({"n3__refused": "an empty disk"}, {}, "refused", "n3", "warning"),
        ({"n3__reachable": False}, {}, "peer", "n3", "warning"),
        ({"n1__formats": {"min": 1, "max": 2}}, {}, "format", "cluster", "warning"),
        ({"format": 0}, {}, "format", "cluster", "critical"),
        ({}, {"node__version": "2"}, "version", "cluster", "warning"),
        ({}, {"node__time_ms": 1_005_000}, "clock", "n2", "warning"),
        ({"snapshot_overdue_ms": 61_000}, {}, "snapshots", "cluster", "warning"),
        ({"time_ahead_ms": 11_000}, {}, "clock", "cluster", "warning"),
        ({}, {"node__free_bytes": 14 * 10**8}, "disk", "n2", "warning"),
        ({}, {"node__full": True}, "disk", "n2", "critical"),
        ({}, {"node__fsync_ms": 120.0}, "fsync", "n2", "warning"),
        ({}, {"n3__reachable": False}, "peer", "n3", "warning"),
        ({}, {"node__certificates": [{"name": "client", "expires_ms": 1000}]}, "certificate", "n2", "critical"),
        ({}, {"node__certificates": [{"name": "client", "expires_ms": TOMORROW_MS}]}, "certificate", "n2", "warning"),
        ({}, {"node__checks": [{"name": "quorum", "ok": False, "text": "x"}]}, "ready", "n2", "warning"),
        ({}, {"state_hash": "bb"}, "states", "n1,n2,n3", "critical"),
        ({"n2__differs": True}, {}, "states", "n1,n2", "critical"),
        ({}, {"leader": {"id": "n2", "url": "http://n2"}}, "leader", "cluster", "critical"),
        ({}, {"leader": None}, "leader", "n2", "warning"),
        ({}, {"quorum": False}, "leader", "n2", "warning"),
        ({}, {"term": 2}, "leader", "n2", "warning"),
        ({}, {"cluster_id": "other"}, "member", "n2", "critical"),
        ({}, {"node__id": "n3"}, "member", "n2", "critical"),
    ],
)
def test_each_problem_produces_a_finding(
    n1: dict[str, Any], n2: dict[str, Any], about: str, where: str, severity: str
) -> None:
    findings = findings_for(n1, n2)
    assert (about, where, severity) in [(finding.about, finding.where, finding.severity) for finding in findings]
    assert all(finding.what and finding.do for finding in findings)


@pytest.mark.parametrize(("unchecked", "reported"), [(5, []), (3, ["2 chunks"]), (None, ["5 chunks"])])
def test_unchecked_chunks_are_not_reported_missing(unchecked: int | None, reported: list[str]) -> None:
    progress = {} if unchecked is None else {"n2__complete_index": 7, "n2__applied_index": 9}
    status = fake_status("n2", n2__missing_chunks=5, n2__unchecked_chunks=unchecked, **progress)
    view = MemberProbe("n2", "http://n2", status, "", 999_990.0, 1_000_010.0)
    found = [finding.what for finding in find_problems(status, [view]) if finding.about == "chunks"]
    assert found == [f"is missing {count}, so some data is under-replicated" for count in reported]


def test_request_latency_is_not_reported_as_clock_skew() -> None:
    slow = MemberProbe("n2", "http://n2", fake_status("n2", node__time_ms=1_003_000), "", 999_000.0, 1_007_000.0)
    quick = [
        MemberProbe(name, f"http://{name}", fake_status(name), "", 999_990.0, 1_000_010.0) for name in ("n1", "n3")
    ]
    assert find_problems(fake_status("n1"), [quick[0], slow, quick[1]]) == []


@pytest.mark.parametrize(
    ("times", "wrong"), [((1_000_000,), []), ((6_000_000,), ["n1"]), ((6_000_000, 1_000_000), ["n1"])]
)
def test_local_clock_identifies_the_skewed_member_in_a_small_cluster(times: tuple[int, ...], wrong: list[str]) -> None:
    views = [
        MemberProbe(f"n{i}", f"http://n{i}", fake_status(f"n{i}", node__time_ms=time_ms), "", 999_990.0, 1_000_010.0)
        for i, time_ms in enumerate(times, 1)
    ]
    assert [finding.where for finding in find_problems(fake_status("n1"), views) if finding.about == "clock"] == wrong
