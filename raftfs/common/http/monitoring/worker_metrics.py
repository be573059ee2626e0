"""The metrics of the processes of a server with several workers, under the names that a single process uses."""

from collections.abc import Callable, Iterable
from contextlib import suppress

from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric

from raftfs.common.http.monitoring.process_metrics import ProcessMetrics
from raftfs.common.workers import Gauge, WorkerGroup

_AGGREGATES: dict[str, Callable[[list[float]], float]] = {
    "process_virtual_memory_bytes": sum,
    "process_resident_memory_bytes": sum,
    "process_start_time_seconds": min,
    "process_open_fds": max,  # each process has its own limit
    "process_max_fds": max,
}


def collect_workers(group: WorkerGroup, cpu_s: float) -> Iterable[Metric]:
    """``cpu_s`` is the CPU time of all workers, including those that have exited."""
    accepting = sum(group.gauges[Gauge.IS_ACCEPTING])
    yield GaugeMetricFamily("raftfs_workers", "Number of worker processes that accept connections", accepting)
    restarts = sum(group.restarts)
    yield CounterMetricFamily("raftfs_worker_restarts", "Number of times that a worker was replaced", restarts)
    yield CounterMetricFamily("process_cpu_seconds", "Total user and system CPU time spent in seconds.", cpu_s)
    pids = [group.supervisor_pid, *filter(None, group.gauges[Gauge.PID])]
    families = [family for pid in pids for family in _collect_process(pid)]
    for name, aggregate in _AGGREGATES.items():
        found = [family for family in families if family.name == name]
        if found:
            values = [family.samples[0].value for family in found]
            yield GaugeMetricFamily(name, found[0].documentation, aggregate(values))


def _collect_process(pid: int) -> Iterable[Metric]:
    with suppress(OSError, IndexError, UnboundLocalError):  # the last two if the process exits while it is read
        return ProcessMetrics(pid=lambda: pid, registry=None).collect()
    return []
