"""The Prometheus metrics of a node. HTTP request metrics are in ``raftfs.common.http.monitoring.metrics``."""

import itertools
import math
from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector
from prometheus_client.utils import floatToGoString

from raftfs import models
from raftfs.common.disk import fsync
from raftfs.server.service.service import Service
from raftfs.server.state.lifecycle.table import longest_overdue_ms
from raftfs.server.state.reads.housekeeping import read_cluster_settings
from raftfs.server.state.reads.standby import is_standby_read_only, read_lag_reports


class NodeMetrics(Collector):
    """Collects a node's metrics. Before each scrape, the route sets ``status`` (this node's view of the cluster) and
    ``shows_standbys`` (whether the caller may see the names of other clusters and buckets)."""

    def __init__(self, service: Service) -> None:
        self._service, self._replicas, self._scrub = service, service.replicas, service.scrub
        self.status: models.ClusterStatus | None = None
        self.shows_standbys = False

    def collect(self) -> Iterator[Metric]:
        if self.status is not None:
            yield from _node_metrics(self.status)
            yield from _member_metrics(self.status)
            yield from _witness_metrics(self.status.witness, self._service.cluster.node_id)
            yield from _replication_lag_metrics(self._service, shows_standbys=self.shows_standbys)
            settings = GaugeMetricFamily("raftfs_setting", "Value of the cluster setting", labels=["name"])
            for name, value in self._service.reader.run_query(read_cluster_settings).items():
                settings.add_metric([name], value)
            yield settings
            yield _lifecycle_metric(self._service)
        chunks, scrub, report = self._replicas.counters, self._scrub, self._scrub.report()
        for name, text, value in (
            ("chunks_damaged", "Chunks found corrupt on this node", chunks.corrupt),
            ("chunks_repaired", "Corrupt chunks repaired from another member or by a new upload", chunks.repaired),
            ("chunks_relayed", "New chunks received from another follower instead of the leader", chunks.relayed),
            ("chunks_fetched", "Missing chunks fetched from other members", chunks.fetched),
            ("chunks_fetched_bytes", "Bytes of missing chunks fetched from other members", chunks.fetched_bytes),
            ("contents_repaired", "Small files repaired from another member", self._service.repair.repaired_count),
            ("scrub_bytes", "Bytes read from disk by scrubbing", scrub.bytes_read),
            (
                "scrub_damages",
                "Instances of corruption that scrubbing found in the Raft log, state database and packs",
                scrub.corruption_count,
            ),
        ):
            yield CounterMetricFamily(f"raftfs_{name}", text, value=value)
        text = "Time at which the last full scrub finished (or the first one started), in seconds since the Unix epoch"
        read_ms = report.finished_ms or report.began_ms or 0
        yield GaugeMetricFamily("raftfs_scrub_finished_seconds", text, value=read_ms / 1000)
        text = "1 if the latest scrub takes longer than scrub_period_days"
        yield GaugeMetricFamily("raftfs_scrub_behind_schedule", text, value=report.behind_schedule)
        text = "Buckets whose expendable history this node is about to prune for space, or has pruned in the last hour"
        at_risk = self._service.expendable_history.list_buckets_at_risk()
        yield GaugeMetricFamily("raftfs_histories_at_risk", text, value=len(at_risk))
        yield _fsync_latency_histogram()
        text = "Reads of S3 gateways with --node-data-dir that were reported to this node: local, or the reason why not"
        local_reads = CounterMetricFamily("raftfs_local_reads", text, labels=["result"])
        for result, count in self._service.local_read_counts.items():
            local_reads.add_metric([result], count)
        yield local_reads


def _node_metrics(status: models.ClusterStatus) -> Iterator[Metric]:
    node, leader, applied = status.node, status.leader, status.applied_index
    assert node is not None
    assert applied is not None
    lag = next((member.lag for member in status.members if member.id == node.id), None) or 0
    for name, text, value in (
        ("raft_term", "Current Raft term", status.term),
        ("raft_is_leader", "1 if this node is the leader", leader is not None and leader.id == node.id),
        ("raft_has_leader", "1 if this node knows of a leader", leader is not None),
        ("raft_has_quorum", "1 if this node sees a quorum of the cluster", status.quorum),
        ("raft_commit_index", "Index of the last Raft log entry known to be committed", applied + lag),
        ("raft_applied_index", "Index of the last Raft log entry applied on this node", applied),
        ("format_version", "Data format version that is active on this node", status.format),
        ("revision", "Current revision of the file tree on this node", status.revision),
        (
            "time_ahead_seconds",
            "Seconds by which the time recorded in the cluster's state is ahead of the members' clocks",
            status.time_ahead_ms / 1e3,
        ),
        (
            "slots_short",
            "Placement slots (of 256) with too few complete replicas on reachable members",
            status.slots_short,
        ),
        (
            "forgotten_in_snapshots",
            "Permanently deleted versions that cannot be erased because snapshots still contain them",
            status.forgotten_in_snapshots,
        ),
        (
            "snapshot_overdue_seconds",
            "Seconds by which the next scheduled snapshot is late, if more than a minute",
            status.snapshot_overdue_ms / 1e3,
        ),
        (
            "cluster_size_bytes",
            "Capacity of the cluster for large files, not counting additional replicas",
            status.total_bytes,
        ),
        (
            "cluster_free_bytes",
            "Free capacity of the cluster for large files, not counting additional replicas",
            status.free_bytes,
        ),
        (
            "rollback_timestamp_seconds",
            "Time at which this node last detected a start from an older copy of its data directory; 0 if never",
            (node.rollback_ms or 0) / 1e3,
        ),
    ):
        if value is not None:
            yield GaugeMetricFamily(f"raftfs_{name}", text, value=value)
    yield from _disk_metrics(node)
    checks = GaugeMetricFamily("raftfs_check_ok", "1 if the readiness check (see /readyz) passes", labels=["check"])
    for check in node.checks:
        checks.add_metric([check.name], check.ok)
    yield checks


def _disk_metrics(node: models.NodeReport) -> Iterator[Metric]:
    metadata_disk = next((disk for disk in node.disks if disk.kind == "metadata"), node)
    for name, text, value in (
        (
            "disk_free_bytes",
            "Free space available to this node on its disk; with two disks, on the chunk disk",
            node.free_bytes,
        ),
        ("disk_size_bytes", "Size of this node's disk; with two disks, of the chunk disk", node.total_bytes),
        (
            "disk_reserve_bytes",
            "Free space that this node reserves so that it can keep running when the disk is full",
            node.reserve_bytes,
        ),
        (
            "metadata_disk_free_bytes",
            "Free space available to this node on the disk with its Raft log, database and small files",
            metadata_disk.free_bytes,
        ),
        (
            "metadata_disk_size_bytes",
            "Size of the disk with this node's Raft log, database and small files",
            metadata_disk.total_bytes,
        ),
        ("has_chunk_disk", "1 if this node stores its chunks on a separate disk", bool(node.disks)),
        ("disk_full", "1 if a disk of this node accepts no new data because only its reserve is left", node.full),
    ):
        yield GaugeMetricFamily(f"raftfs_{name}", text, value=value)


def _member_metrics(status: models.ClusterStatus) -> Iterator[Metric]:
    """Yield the metrics that have one series per cluster member, omitting values that this node does not know."""
    text = "Seconds by which the member's clock is ahead of the cluster time"
    clocks = GaugeMetricFamily("raftfs_member_clock_ahead_seconds", text, labels=["member"])
    for member in status.members:
        if member.clock_ahead_ms is not None:
            clocks.add_metric([member.id], member.clock_ahead_ms / 1000)
    yield clocks
    text = "1 if this node is rejecting a running clone of the member"
    clones = GaugeMetricFamily("raftfs_member_cloned", text, labels=["member"])
    for member in status.members:
        clones.add_metric([member.id], member.clone_host is not None)
    yield clones
    text = "1 while the member has yet to erase the data of permanently deleted versions"
    erasing = GaugeMetricFamily("raftfs_member_erasing", text, labels=["member"])
    for member in status.members:
        erasing.add_metric([member.id], member.erasing is not None)
    yield erasing
    text = "1 if the member's writes of chunks or packs fail or stall; the label `cause` says how"
    faults = GaugeMetricFamily("raftfs_member_storage_fault", text, labels=["member", "cause"])
    for member in status.members:
        faults.add_metric([member.id, member.storage_fault or ""], member.storage_fault is not None)
    yield faults
    for name, text, field in (
        ("format_version_max", "Newest data format version that the member's release supports", "formats"),
        ("lag_entries", "Raft log entries by which the member is behind the commit index", "lag"),
        ("missing_chunks", "Chunks that the member has yet to fetch", "under_replicated_chunks"),
        ("missing_bytes", "Bytes of the chunks that the member has yet to fetch", "under_replicated_bytes"),
        ("unchecked_chunks", "New chunks whose arrival the member has not checked yet", "unchecked_chunks"),
        ("lost_chunks", "Chunks missing on the member for which no member has an intact replica", "lost_chunks"),
        ("damaged_contents", "Corrupt small files that the member could not repair", "damaged_contents"),
        ("state_differs", "1 if the member's state has diverged from that of this node", "differs"),
        (
            "erasure_blocked",
            "1 if the member cannot erase permanently deleted versions without action by an operator",
            "erasure_blocked",
        ),
        ("reachable", "1 if this node can reach the member", "reachable"),
    ):
        family = GaugeMetricFamily(f"raftfs_member_{name}", text, labels=["member"])
        for member in status.members:
            if (value := getattr(member, field)) is not None:
                family.add_metric([member.id], value.max if field == "formats" else value)
        yield family


def _witness_metrics(witness: models.WitnessReport | None, node_id: str) -> Iterator[Metric]:
    if witness is None or witness.free_bytes is None:
        return
    for name, text, value in (
        ("is_witness", "1 if this node is the witness", witness.id == node_id),
        ("witness_free_bytes", "Space that the witness has left for large files during an outage", witness.free_bytes),
        ("witness_standing_in", "1 while writes of large files need the witness", bool(witness.stands_in_for)),
        (
            "witness_outage_seconds",
            "Estimated time for which the witness can stand in for a data node, at the write rate of the last hour",
            math.inf if witness.outage_s is None else witness.outage_s,
        ),
    ):
        yield GaugeMetricFamily(f"raftfs_{name}", text, value=value)


def _replication_lag_metrics(service: Service, *, shows_standbys: bool) -> Iterator[Metric]:
    """Yield metrics for the lag of asynchronous replication, with one series per pair of source and target."""
    text = "1 if this cluster is a read-only standby of another cluster"
    yield GaugeMetricFamily("raftfs_follow_read_only", text, value=service.reader.run_query(is_standby_read_only))
    reports, now_ms = (
        service.reader.run_query(read_lag_reports) if shows_standbys else [],
        service.access.lease_time_ms(),
    )
    for name, text, values in (
        (
            "lag_seconds",
            "Age of the oldest change not yet replicated to the target",
            [one.lag.ms / 1000 for one in reports],
        ),
        (
            "lag_revisions",
            "Revisions of the source not yet replicated to the target",
            [one.lag.revisions for one in reports],
        ),
        ("lag_bytes", "Total size of the files not yet replicated to the target", [one.lag.size for one in reports]),
        ("failed_files", "Files that replication has skipped", [one.lag.failed_files for one in reports]),
        ("diverged", "1 if the source has lost changes that the target has", [one.lag.is_diverged for one in reports]),
        (
            "report_age_seconds",
            "Seconds since a replicator last reported the replication lag",
            [(now_ms - one.time_ms) / 1000 for one in reports],
        ),
    ):
        family = GaugeMetricFamily(f"raftfs_follow_{name}", text, labels=["source", "target"])
        for one, value in zip(reports, values, strict=True):
            family.add_metric([one.source, one.target], value)
        yield family


def _lifecycle_metric(service: Service) -> Metric:
    overdue_ms = service.reader.run_query(longest_overdue_ms, service.context.consensus.clocks.time_ms())
    text = "Seconds by which the most delayed pass of lifecycle rules is overdue; 0 if none is"
    return GaugeMetricFamily("raftfs_lifecycle_overdue_seconds", text, value=overdue_ms / 1000)


def _fsync_latency_histogram() -> Metric:
    """Return the histogram of fsync latency, which covers the whole process."""
    counts, sum_s = fsync.latencies.counts_and_sum()
    bounds = [*map(floatToGoString, fsync.LATENCY_BUCKETS_S), "+Inf"]
    buckets = list(zip(bounds, map(float, itertools.accumulate(counts)), strict=True))
    return HistogramMetricFamily("raftfs_fsync_seconds", "Latency of fsync calls", buckets=buckets, sum_value=sum_s)
