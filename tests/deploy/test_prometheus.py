"""The alert rules and the Grafana dashboard use only metrics that a running node exports, and each rule fires on its
own condition and no other.

The second half needs promtool (Debian's package prometheus). Without it, those tests are skipped with a message, or
fail under RAFTFS_TEST_ALL=1.
"""

import asyncio
import json
import re
import ssl
import urllib.request
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftfs import AsyncClient
from raftfs.common.net.certificates import issue, make_ca
from raftfs.config import ClientTLS, MemberConfig, NodeConfig, PeerTLS
from raftfs.copying.replication.lag import report_lag
from raftfs.diagnosis.members import DOCTOR_LAG_ENTRIES_MAX
from raftfs.models.replication import Lag
from raftfs.server.node import Node
from raftfs.server.state.commands import SetPlacement
from tests.support.alert_rules import ALERTS_FILE, check_outage_alert, promtool
from tests.support.clusters import SMALL_RESERVE_BYTES
from tests.support.ports import free_address
from tests.support.repository import ROOT

PROMETHEUS_DIR = ROOT / "deploy" / "prometheus"
RULES: list[dict[str, Any]] = yaml.safe_load((PROMETHEUS_DIR / "alerts.yml").read_text())["groups"][0]["rules"]
EXPRESSIONS = {rule["alert"]: rule["expr"] for rule in RULES}
PANELS: list[dict[str, Any]] = json.loads((PROMETHEUS_DIR / "grafana.json").read_text())["panels"]
PANEL_EXPRESSIONS = [target["expr"] for panel in PANELS for target in panel["targets"]]


def exported_metrics(url: str, ca: Path) -> set[str]:
    """Return the names of all metrics that a server exports with a value."""
    with urllib.request.urlopen(
        f"{url}/metrics", timeout=30, context=ssl.create_default_context(cafile=ca)
    ) as response:
        lines = response.read().decode().splitlines()
    return {re.split(r"[{ ]", line)[0] for line in lines if not line.startswith("#")}


def node_with_tls(folder: Path) -> NodeConfig:
    make_ca(folder)
    cert = issue(folder, "n1", hosts=["127.0.0.1"])
    files = {"cert": cert, "key": cert.with_suffix(".key"), "ca": folder / "ca.crt"}
    member = MemberConfig(id="n1", peer=free_address(), url=f"https://{free_address()}")
    return NodeConfig(
        id="n1",
        cluster_id="c",
        data_dir=folder / "data",
        reserve_bytes=SMALL_RESERVE_BYTES,
        members=[member],
        peer_tls=PeerTLS(**files),
        client_tls=ClientTLS(**files),
    )


async def test_node_exports_every_metric_that_rules_and_dashboard_use(tmp_path: Path) -> None:
    expressions = [*EXPRESSIONS.values(), *PANEL_EXPRESSIONS]
    named = {name for expression in expressions for name in re.findall(r"(?:raftfs|process)_\w+", expression)}
    assert len(named) > 15
    named.remove("raftfs_worker_restarts_total")  # of frontends and gateways; see tests/cli/process/test_workers.py
    config = node_with_tls(tmp_path)
    async with Node(config) as node, AsyncClient(config.me.url, ca=tmp_path / "ca.crt") as client, asyncio.timeout(60):
        await report_lag(client, "c", "d", Lag(seconds=1, revisions=1, bytes=1))
        await node.service.proposer.propose(SetPlacement(0, 2, [["n2", "n3"]] * 256, witness="n1"))
        while missing := named - await asyncio.to_thread(exported_metrics, config.me.url, tmp_path / "ca.crt"):
            print(f"not there yet: {missing}")  # some metrics appear only after a periodic check or a request
            await asyncio.sleep(0.1)


def test_every_rule_has_a_summary_a_severity_and_a_duration() -> None:
    assert len(EXPRESSIONS) == len(RULES)
    for rule in RULES:
        assert rule["labels"]["severity"] in ("critical", "warning")
        assert rule["annotations"]["summary"]
        assert rule["for"]


def test_rules_and_doctor_use_the_same_lag_threshold() -> None:
    assert f"raftfs_member_lag_entries > {DOCTOR_LAG_ENTRIES_MAX} " in EXPRESSIONS["RaftfsMemberLags"]


def test_rules_match_the_jobs_and_labels_of_the_scrape_configuration() -> None:
    scrape = yaml.safe_load((PROMETHEUS_DIR / "scrape.yml").read_text())
    jobs = {job["job_name"]: job for job in scrape["scrape_configs"]}
    named = {job for expression in EXPRESSIONS.values() for job in re.findall(r'job="([^"]+)"', expression)}
    assert named == set(jobs)
    assert all("cluster" in target["labels"] for job in jobs.values() for target in job["static_configs"])
    assert scrape["rule_files"] == ["alerts.yml"]


# --- with promtool ---------------------------------------------------------------------------------------------------


def test_outage_alert_lasts_while_the_targets_are_gone(tmp_path: Path) -> None:
    check_outage_alert(tmp_path, yaml.safe_load(ALERTS_FILE.read_text()), "files", gone_minutes=1400)


def test_promtool_accepts_the_rules_and_the_scrape_configuration() -> None:
    done = promtool("check", "rules", PROMETHEUS_DIR / "alerts.yml")
    assert done.returncode == 0, done.stdout + done.stderr
    # --syntax-only: the CA's file is not on this machine
    done = promtool("check", "config", "--syntax-only", PROMETHEUS_DIR / "scrape.yml")
    assert done.returncode == 0, done.stdout + done.stderr


def test_promtool_accepts_the_queries_of_the_dashboard(tmp_path: Path) -> None:
    rules = [
        {"record": f"panel:{number}", "expr": expression.replace("$__rate_interval", "1m")}
        for number, expression in enumerate(PANEL_EXPRESSIONS)
    ]
    (tmp_path / "rules.yml").write_text(yaml.safe_dump({"groups": [{"name": "dashboard", "rules": rules}]}))
    done = promtool("check", "rules", tmp_path / "rules.yml")
    assert done.returncode == 0, done.stdout + done.stderr


HEALTHY = {
    'up{job="raftfs-nodes",instance="1"}': "1",
    'up{job="raftfs-nodes",instance="2"}': "1",
    'up{job="raftfs-frontends",instance="f"}': "1",
    'up{job="raftfs-gateways",instance="g"}': "1",
    'raftfs_worker_restarts_total{instance="g"}': "0x10 1x140",
    'raftfs_raft_is_leader{instance="1"}': "1",
    'raftfs_raft_is_leader{instance="2"}': "0",
    'raftfs_raft_has_quorum{instance="1"}': "1",
    'raftfs_raft_has_quorum{instance="2"}': "1",
    'raftfs_member_reachable{instance="1",member="n2"}': "1",
    'raftfs_member_lag_entries{instance="1",member="n2"}': "3",
    'raftfs_member_missing_bytes{instance="1",member="n2"}': "0",
    'raftfs_member_damaged_contents{instance="1",member="n2"}': "0",
    'raftfs_member_lost_chunks{instance="1",member="n2"}': "0",
    'raftfs_slots_short{instance="1"}': "0",
    'raftfs_member_state_differs{instance="1",member="n2"}': "0",
    'raftfs_member_clock_ahead_seconds{instance="1",member="n2"}': "-2",
    'raftfs_time_ahead_seconds{instance="1"}': "0",
    'raftfs_snapshot_overdue_seconds{instance="1"}': "0",
    'raftfs_setting{instance="1",name="snapshot_locked"}': "1",
    'raftfs_chunks_damaged_total{instance="1"}': "0",
    'raftfs_check_ok{instance="2",check="lag"}': "1",
    'raftfs_disk_free_bytes{instance="1"}': "5e9",
    'raftfs_disk_size_bytes{instance="1"}': "1e10",
    'raftfs_scrub_finished_seconds{instance="1"}': str(-31 * 86400),
    'raftfs_lifecycle_overdue_seconds{instance="1"}': "0",
    'raftfs_lifecycle_overdue_seconds{instance="2"}': "900",
    'raftfs_scrub_damages_total{instance="1"}': "1",
    'raftfs_member_cloned{instance="1",member="n2"}': "0",
    'raftfs_member_storage_fault{instance="1",member="n2"}': "0",
    'raftfs_rollback_timestamp_seconds{instance="1"}': "60",
    'raftfs_disk_full{instance="1"}': "0",
    'raftfs_histories_at_risk{instance="1"}': "0",
    'raftfs_is_witness{instance="1"}': "0",
    'raftfs_is_witness{instance="w"}': "1",  # small, but not in use
    'raftfs_witness_standing_in{instance="w"}': "0",
    'raftfs_witness_outage_seconds{instance="w"}': "600",
    'raftfs_witness_free_bytes{instance="w"}': "1e9",
    'raftfs_disk_full{instance="w"}': "0",
    'raftfs_disk_free_bytes{instance="w"}': "6e9",
    'raftfs_disk_size_bytes{instance="w"}': "1e11",
    'raftfs_fsync_seconds_bucket{instance="1",le="0.05"}': "0+98x150",
    'raftfs_fsync_seconds_bucket{instance="1",le="0.5"}': "0+100x150",
    'raftfs_fsync_seconds_bucket{instance="1",le="2.5"}': "0+100x150",
    'raftfs_fsync_seconds_bucket{instance="1",le="+Inf"}': "0+100x150",
    'raftfs_certificate_expiry_timestamp_seconds{instance="1",listener="client"}': str(30 * 86400),
    'raftfs_certificate_expiry_timestamp_seconds{instance="1",listener="peer"}': str(6 * 86400),  # short-lived
    'raftfs_certificate_warning_timestamp_seconds{instance="1",listener="peer"}': str(4 * 86400),
    'raftfs_certificate_rejected{instance="1",listener="client"}': "0",
    'raftfs_http_request_seconds_count{instance="1",status="500"}': "0",
    'raftfs_http_request_seconds_count{instance="1",status="503"}': "0+5x150",
    'raftfs_member_format_version_max{instance="1",member="n2"}': "1",
    'raftfs_format_version{instance="1"}': "1",
    'raftfs_follow_lag_seconds{instance="1",source="c",target="d"}': "300",
    'raftfs_follow_failed_files{instance="1",source="c",target="d"}': "0",
    'raftfs_follow_diverged{instance="1",source="c",target="d"}': "0",
    'raftfs_follow_report_age_seconds{instance="1",source="c",target="d"}': "4",
    'raftfs_follow_report_age_seconds{instance="2",source="c",target="d"}': "900",  # only one node has an old report
    'node_systemd_unit_state{instance="b",name="raftfs-backup.service",state="failed"}': "0",
    'node_systemd_unit_state{instance="b",name="other.service",state="failed"}': "1",
    'node_systemd_timer_last_trigger_seconds{instance="b",name="raftfs-backup.timer"}': "0",
}
"""The series of a healthy cluster, without their ``cluster`` label."""

UNHEALTHY = {
    "RaftfsNoLeader": {'raftfs_raft_is_leader{instance="1"}': "0"},
    "RaftfsQuorumLost": {
        'raftfs_raft_has_quorum{instance="1"}': "0",
        'raftfs_raft_has_quorum{instance="2"}': "0",
        'up{job="raftfs-gateways",instance="g"}': "0",
    },
    "RaftfsNoNodeAnswers": dict.fromkeys(
        ['up{job="raftfs-nodes",instance="1"}', 'up{job="raftfs-nodes",instance="2"}'], "0"
    ),
    "RaftfsNodeDown": {'up{job="raftfs-nodes",instance="2"}': "0"},
    "RaftfsFrontendDown": {'up{job="raftfs-frontends",instance="f"}': "0"},
    "RaftfsGatewayDown": {'up{job="raftfs-gateways",instance="g"}': "0"},
    "RaftfsWorkerRestarted": {'raftfs_worker_restarts_total{instance="g"}': "0x140 1x10"},
    "RaftfsMemberUnreachable": {'raftfs_member_reachable{instance="1",member="n2"}': "0"},
    "RaftfsNodeCutOff": {'raftfs_raft_has_quorum{instance="2"}': "0"},
    "RaftfsNotReady": {'raftfs_check_ok{instance="2",check="lag"}': "0"},
    "RaftfsMemberLags": {'raftfs_member_lag_entries{instance="1",member="n2"}': "1001"},
    "RaftfsChunksUnderReplicated": {'raftfs_member_missing_bytes{instance="1",member="n2"}': "1"},
    "RaftfsSlotsShort": {'raftfs_slots_short{instance="1"}': "2"},
    "RaftfsChunksLost": {'raftfs_member_lost_chunks{instance="1",member="n2"}': "1"},
    "RaftfsSmallFilesDamaged": {'raftfs_member_damaged_contents{instance="1",member="n2"}': "1"},
    "RaftfsMemberCloned": {'raftfs_member_cloned{instance="1",member="n2"}': "1"},
    "RaftfsMemberRolledBack": {'raftfs_rollback_timestamp_seconds{instance="1"}': "7200"},
    "RaftfsStatesDiffer": {'raftfs_member_state_differs{instance="1",member="n2"}': "1"},
    "RaftfsClockWrong": {'raftfs_member_clock_ahead_seconds{instance="1",member="n2"}': "-11"},
    "RaftfsTimeAhead": {'raftfs_time_ahead_seconds{instance="1"}': "60"},
    "RaftfsSnapshotOverdue": {'raftfs_snapshot_overdue_seconds{instance="1"}': "61"},
    "RaftfsSettingChanged": {'raftfs_setting{instance="1",name="snapshot_locked"}': "1x120 0x30"},
    "RaftfsDamageFound": {'raftfs_chunks_damaged_total{instance="1"}': "0x10 1x140"},
    "RaftfsScrubOverdue": {'raftfs_scrub_finished_seconds{instance="1"}': str(-46 * 86400)},
    "RaftfsLifecycleOverdue": {'raftfs_lifecycle_overdue_seconds{instance="1"}': "900"},
    "RaftfsDiskFull": {'raftfs_disk_full{instance="1"}': "1", 'raftfs_disk_free_bytes{instance="1"}': "5e8"},
    "RaftfsDiskNearlyFull": {'raftfs_disk_free_bytes{instance="1"}': "1.4e9"},
    "RaftfsMetadataDiskNearlyFull": {
        'raftfs_has_chunk_disk{instance="1"}': "1",
        'raftfs_metadata_disk_free_bytes{instance="1"}': "1e9",
        'raftfs_metadata_disk_size_bytes{instance="1"}': "1e10",
    },
    "RaftfsHistoryAtRisk": {'raftfs_histories_at_risk{instance="1"}': "1"},
    "RaftfsWitnessFillingUp": {'raftfs_witness_standing_in{instance="w"}': "1"},
    "RaftfsWitnessFull": {
        'raftfs_witness_standing_in{instance="w"}': "1",
        'raftfs_witness_free_bytes{instance="w"}': "0",
    },
    "RaftfsWitnessUnprepared": {'raftfs_witness_free_bytes{instance="w"}': "0"},
    "RaftfsWitnessDiskFull": {'raftfs_witness_free_bytes{instance="w"}': "0", 'raftfs_disk_full{instance="w"}': "1"},
    "RaftfsStorageFault": {'raftfs_member_storage_fault{instance="1",member="n2",cause="chunk writes fail"}': "1"},
    "RaftfsFsyncSlow": {'raftfs_fsync_seconds_bucket{instance="1",le="0.5"}': "0+98x150"},
    "RaftfsCertificateExpires": {
        'raftfs_certificate_expiry_timestamp_seconds{instance="1",listener="client"}': str(13 * 86400)
    },
    "RaftfsCertificateRefused": {'raftfs_certificate_rejected{instance="1",listener="client",cause="expired"}': "1"},
    "RaftfsServerErrors": {'raftfs_http_request_seconds_count{instance="1",status="500"}': "0+1x150"},
    "RaftfsTargetLags": {'raftfs_follow_lag_seconds{instance="1",source="c",target="d"}': "301"},
    "RaftfsFilesNotReplicated": {'raftfs_follow_failed_files{instance="1",source="c",target="d"}': "1"},
    "RaftfsSourceLostChanges": {'raftfs_follow_diverged{instance="1",source="c",target="d"}': "1"},
    "RaftfsReplicatorSilent": {'raftfs_follow_report_age_seconds{instance="1",source="c",target="d"}': "61"},
    "RaftfsBackupFailed": {'node_systemd_unit_state{instance="b",name="raftfs-backup.service",state="failed"}': "1"},
    "RaftfsBackupOld": {
        'node_systemd_timer_last_trigger_seconds{instance="b",name="raftfs-backup.timer"}': str(-31 * 3600)
    },
    "RaftfsUpgradeUnfinished": {'raftfs_member_format_version_max{instance="1",member="n2"}': "2"},
}
"""For each alert, the changed series that must make it fire."""

ALSO_FIRING = {
    "RaftfsNoNodeAnswers": {"RaftfsNodeDown"},
    "RaftfsDiskFull": {"RaftfsDiskNearlyFull"},
    "RaftfsWitnessDiskFull": {"RaftfsWitnessUnprepared"},
}
"""Additional alerts that fire for the same cause."""


def firing_alerts(folder: Path, cases: dict[str, dict[str, str]]) -> dict[str, set[str]]:
    """Return, for each case, the alerts that fire after a few hours of its series, according to promtool."""
    # promtool reports only mismatches, so expect no alerts: it then lists those that fire.
    expected = [{"eval_time": "150m", "alertname": alert, "exp_alerts": []} for alert in EXPRESSIONS]
    tests = [
        {"name": name, "interval": "1m", "input_series": input_series(series), "alert_rule_test": expected}
        for name, series in cases.items()
    ]
    path = folder / "test.yml"
    path.write_text(
        json.dumps({"rule_files": [str(PROMETHEUS_DIR / "alerts.yml")], "evaluation_interval": "5m", "tests": tests})
    )
    done = promtool("test", "rules", path)
    output = done.stdout + done.stderr
    assert ("SUCCESS" in output) != ("alertname:" in output), output
    found: dict[str, set[str]] = {name: set() for name in cases}
    for name, alert in re.findall(r"name: (\w+),\s+alertname:\s*(\w+)", output):
        found[name].add(alert)
    return found


def input_series(series: dict[str, str]) -> list[dict[str, str]]:
    return [
        {"series": name.replace("{", '{cluster="c",', 1), "values": value if "x" in value else f"{value}x150"}
        for name, value in series.items()
    ]


@pytest.mark.cluster
def test_each_alert_fires_on_its_condition_and_none_on_a_healthy_cluster(tmp_path: Path) -> None:
    assert UNHEALTHY.keys() == EXPRESSIONS.keys()
    cases = {"healthy": HEALTHY, **{alert: HEALTHY | series for alert, series in UNHEALTHY.items()}}
    expected = {"healthy": set[str](), **{alert: {alert} | ALSO_FIRING.get(alert, set()) for alert in UNHEALTHY}}
    assert firing_alerts(tmp_path, cases) == expected


def fsync_series(*percents: int) -> dict[str, str]:
    """Return a histogram with the given shares of fsyncs that take at most 0.05, 0.1, 0.25, 0.5 and 2.5 s."""
    buckets = zip(("0.05", "0.1", "0.25", "0.5", "2.5", "+Inf"), (*percents, 100), strict=True)
    return {f'raftfs_fsync_seconds_bucket{{instance="1",le="{bound}"}}': f"0+{share}x150" for bound, share in buckets}


@pytest.mark.cluster
def test_fsync_alert_tells_a_busy_hard_disk_from_a_failing_disk(tmp_path: Path) -> None:
    cases = {
        "busy_hard_disk": HEALTHY | fsync_series(75, 95, 99, 100, 100),
        "saturated_hard_disk": HEALTHY | fsync_series(10, 30, 90, 100, 100),
        "ssd_at_400_ms": HEALTHY | fsync_series(0, 0, 0, 100, 100),
        "ssd_that_stalls": HEALTHY | fsync_series(95, 95, 95, 95, 100),
    }
    assert firing_alerts(tmp_path, cases) == {
        "busy_hard_disk": set(),
        "saturated_hard_disk": set(),
        "ssd_at_400_ms": {"RaftfsFsyncSlow"},
        "ssd_that_stalls": {"RaftfsFsyncSlow"},
    }
