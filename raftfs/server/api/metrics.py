"""Metrics of a node for Prometheus, except for those of HTTP requests (``raftfs.http.metrics``)."""

from __future__ import annotations

import itertools
from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector
from prometheus_client.utils import floatToGoString

from raftfs.disk import fsync
from raftfs.server.service.reports import models
from raftfs.server.service.service import Service


class NodeMetrics(Collector):
    """Collects the metrics of a node. Before each scrape, the route sets ``status``, the cluster as this node sees it,
    and ``shows_sites``, whether the caller may learn the names of other clusters and buckets."""

    def __init__(self, service: Service) -> None:
        self._service, self._replicas, self._scrub = service, service.replicas, service.scrub
        self.status: models.ClusterStatus | None = None
        self.shows_sites = False

    def collect(self) -> Iterator[Metric]:
        if self.status is not None:
            yield from _node_metrics(self.status)
            yield from _member_metrics(self.status)
            yield from _follow_metrics(self._service, shows_sites=self.shows_sites)
        chunks, scrub, report = self._replicas.counters, self._scrub, self._scrub.report()
        for name, text, value in (
            ("chunks_damaged", "Chunks of which the copy here was found damaged", chunks.damaged),
            ("chunks_repaired", "Damaged chunks that came again from another member, or by an upload", chunks.repaired),
            ("chunks_fetched", "Chunks that came from another member because they lacked here", chunks.fetched),
            ("chunks_fetched_bytes", "Bytes of these chunks", chunks.fetched_bytes),
            ("contents_repaired", "Small files repaired from another member", self._service.repair.repaired),
            ("scrub_bytes", "Bytes read from the disk to find damage", scrub.bytes_read),
            ("scrub_damages", "Damage that was found in log, database and packs", scrub.found),
        ):
            yield CounterMetricFamily(f"raftfs_{name}", text, value=value)
        text = "When all data had last been read (or began to be, the first time), in seconds since the epoch"
        read_ms = report.finished_ms or report.began_ms or 0
        yield GaugeMetricFamily("raftfs_scrub_finished_seconds", text, value=read_ms / 1000)
        yield _fsync_times()


def _node_metrics(status: models.ClusterStatus) -> Iterator[Metric]:
    node, leader, applied = status.node, status.leader, status.applied_index
    assert node is not None, "only older nodes leave it out"
    assert applied is not None, "only older nodes leave it out"
    lag = next((member.lag for member in status.members if member.id == node.id), None) or 0
    for name, text, value in (
        ("raft_term", "Current Raft term", status.term),
        ("raft_is_leader", "1 if this node leads", leader is not None and leader.id == node.id),
        ("raft_has_leader", "1 if this node knows a leader", leader is not None),
        ("raft_has_quorum", "1 if this node sees a quorum", status.quorum),
        ("raft_commit_index", "Index of the last entry known to be committed", applied + lag),
        ("raft_applied_index", "Index of the last entry applied here", applied),
        ("format_version", "Format version that is active here", status.format),
        ("revision", "Revision of the namespace here", status.revision),
        (
            "time_ahead_seconds",
            "How far the time of the state is ahead of the members' clocks",
            status.time_ahead_ms / 1e3,
        ),
        ("slots_short", "Slots of which too few holders are reachable with every chunk", status.slots_short),
        ("forgotten_in_snapshots", "Forgotten versions that snapshots still keep", status.forgotten_in_snapshots),
        ("cluster_size_bytes", "Bytes of large files that the members can hold, each counted once", status.total_bytes),
        ("cluster_free_bytes", "How much of that is free", status.free_bytes),
        ("disk_free_bytes", "Bytes that this node may still write to the disk of its data directory", node.free_bytes),
        ("disk_size_bytes", "Size of the disk of its data directory", node.total_bytes),
        ("disk_reserve_bytes", "Free bytes there that this node keeps for itself", node.reserve_bytes),
        (
            "rollback_timestamp_seconds",
            "When this node last found that it runs on an older copy of its data directory; 0 if never",
            (node.rollback_ms or 0) / 1e3,
        ),
        ("disk_full", "1 if this node takes no new bytes, as only its reserve is left", node.full),
    ):
        if value is not None:
            yield GaugeMetricFamily(f"raftfs_{name}", text, value=value)
    checks = GaugeMetricFamily("raftfs_check_ok", "1 if what /readyz looks at is as it should be", labels=["check"])
    for check in node.checks:
        checks.add_metric([check.name], check.ok)
    yield checks


def _member_metrics(status: models.ClusterStatus) -> Iterator[Metric]:
    """Yield metrics with a series for each member. A value that this node does not know has no series."""
    clocks = GaugeMetricFamily(
        "raftfs_member_clock_ahead_seconds",
        "How far a member's clock is ahead of the cluster's time",
        labels=["member"],
    )
    for member in status.members:
        if member.clock_ahead_ms is not None:
            clocks.add_metric([member.id], member.clock_ahead_ms / 1000)
    yield clocks
    text = "1 if this node rejects a running clone of the member"
    clones = GaugeMetricFamily("raftfs_member_cloned", text, labels=["member"])
    for member in status.members:
        clones.add_metric([member.id], member.clone_host is not None)
    yield clones
    text = "1 until a member has erased the bytes of all forgotten versions"
    erasing = GaugeMetricFamily("raftfs_member_erasing", text, labels=["member"])
    for member in status.members:
        erasing.add_metric([member.id], member.erasing is not None)
    yield erasing
    for name, text, field in (
        ("format_version_max", "Newest format that a member's code understands", "formats"),
        ("lag_entries", "Entries that a member is behind the commit index", "lag"),
        ("missing_chunks", "Chunks that a member has still to fetch", "missing_chunks"),
        ("missing_bytes", "Bytes of these chunks", "missing_bytes"),
        ("lost_chunks", "Those of which no member has an undamaged copy", "lost_chunks"),
        ("damaged_contents", "Damaged small files that a member could not repair", "damaged_contents"),
        ("state_differs", "1 if a member has come to another state than this node", "differs"),
        ("erasure_blocked", "1 if a member cannot erase forgotten versions without an operator", "erasure_blocked"),
        ("reachable", "1 if this node reaches the member", "reachable"),
    ):
        family = GaugeMetricFamily(f"raftfs_member_{name}", text, labels=["member"])
        for member in status.members:
            if (value := getattr(member, field)) is not None:
                family.add_metric([member.id], value.max if field == "formats" else value)
        yield family


def _follow_metrics(service: Service, *, shows_sites: bool) -> Iterator[Metric]:
    """Yield the last reports of replicators, with a series for each pair of sites."""
    text = "1 if this cluster follows another one"
    yield GaugeMetricFamily("raftfs_follow_read_only", text, value=service.reader.is_read_only())
    reports, now_ms = service.reader.lags() if shows_sites else [], service.access.lease_time_ms()
    for name, text, values in (
        ("lag_seconds", "Age of the oldest change that the target lacks", [one.lag.ms / 1000 for one in reports]),
        ("lag_revisions", "Revisions of the source that the target lacks", [one.lag.revisions for one in reports]),
        ("lag_bytes", "Bytes of the files that these revisions write", [one.lag.size for one in reports]),
        ("failed_files", "Files that replication has skipped", [one.lag.failed_files for one in reports]),
        ("diverged", "1 if the source has lost changes that the target has", [one.lag.is_diverged for one in reports]),
        ("report_age_seconds", "Time since a replicator told that", [(now_ms - one.time_ms) / 1000 for one in reports]),
    ):
        family = GaugeMetricFamily(f"raftfs_follow_{name}", text, labels=["source", "target"])
        for one, value in zip(reports, values, strict=True):
            family.add_metric([one.source, one.target], value)
        yield family


def _fsync_times() -> Metric:
    """Return the durations of fsync, which are counted for the whole process."""
    counts, sum_s = fsync.times.read()
    bounds = [*map(floatToGoString, fsync.TIMES_S), "+Inf"]
    buckets = list(zip(bounds, map(float, itertools.accumulate(counts)), strict=True))
    return HistogramMetricFamily("raftfs_fsync_seconds", "Time of one fsync", buckets=buckets, sum_value=sum_s)
