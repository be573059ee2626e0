"""Prometheus metrics of HTTP requests. Each server has its own registry, so several servers can run in one process.

The labels are route, method and status. A path is never a label, because there would be one series per file.
"""

import time
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from itertools import accumulate

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from raftfs.common.http.monitoring.counter_table import CounterTable, Row
from raftfs.common.http.monitoring.process_metrics import ProcessMetrics
from raftfs.common.http.monitoring.traffic import TrafficCounters
from raftfs.common.http.monitoring.worker_metrics import collect_workers
from raftfs.common.http.response import Response
from raftfs.common.limit_waits import wait_totals_s
from raftfs.common.net.tls import Credentials
from raftfs.common.workers import Gauge, current_worker

_BUCKETS_S = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 120.0)
_BUCKET_LABELS = (*map(str, _BUCKETS_S), "+Inf")
_LATENCY_SUM = len(_BUCKET_LABELS)  # its position in a row, after the buckets
_TEXT_FORMAT_VERSIONS = ("0.0.4", "1.0.0")  # the first is the default
_METHODS = frozenset({"GET", "HEAD", "PUT", "POST", "PATCH", "DELETE"})


class HttpMetrics(Collector):
    """The request metrics of one HTTP server; in a worker, a scrape returns those of all workers. Other collectors can
    be added to ``registry``. ``traffic`` also counts the requests that a node serves itself; it is None on a frontend.
    """

    def __init__(self, traffic: TrafficCounters | None = None) -> None:
        self.traffic = traffic
        self.registry = CollectorRegistry()
        self.in_flight = 0
        self.certificates: Sequence[Credentials] = ()
        self._worker = current_worker()
        self._counters = CounterTable(self._worker)
        # The rows of ``_counters`` that requests update.
        self._latencies: dict[tuple[str, str, int], Row] = {}  # route, method, status → count per bucket, then the sum
        self._body_bytes: dict[str, Row] = {}  # route → bytes received, bytes sent
        if self._worker is None:
            ProcessMetrics(registry=self.registry)
        self.registry.register(self)

    def observe(self, route: str, method: str, status: int, seconds: float, bytes_in: int, bytes_out: int) -> None:
        """Record one request. Unknown methods are labelled OTHER, so that malformed requests create no new series."""
        if method not in _METHODS:
            method = "OTHER"
        histogram = self._latencies.get((route, method, status))
        if histogram is None:
            histogram = self._counters.row("latency", route, method, str(status))
            self._latencies[route, method, status] = histogram
        histogram[bisect_left(_BUCKETS_S, seconds)] += 1
        histogram[_LATENCY_SUM] += seconds
        sizes = self._body_bytes.get(route)
        if sizes is None:
            sizes = self._body_bytes[route] = self._counters.row("bytes", route)
        sizes[0] += bytes_in
        sizes[1] += bytes_out

    def publish(self) -> None:
        """Record the values that are not updated by requests, where other workers can read them."""
        for each in self.certificates:
            self._counters.record_process_total(each.reload_failures, "reload_failures", each.name)
        for limit, total_s in wait_totals_s().items():
            self._counters.record_process_total(total_s, "limit_waits", limit)
        if self._worker is not None:
            self._counters.record_process_total(time.process_time(), "cpu")
            self._worker.publish(Gauge.REQUESTS_IN_FLIGHT, self.in_flight)

    def collect(self) -> Iterable[Metric]:
        self.publish()
        in_flight = self.in_flight
        if self._worker is not None:
            in_flight += sum(self._worker.peer_values(Gauge.REQUESTS_IN_FLIGHT))
            yield from collect_workers(self._worker.group, cpu_s=self._counters.totals("cpu")[()][0])
        yield GaugeMetricFamily("raftfs_http_requests_in_flight", "Number of HTTP requests in progress", in_flight)
        yield from self._collect_requests()
        yield self._collect_limit_waits()
        yield from self._collect_certificates()

    def _collect_requests(self) -> Iterable[Metric]:
        seconds = HistogramMetricFamily(
            "raftfs_http_request_seconds",
            "Request latency, from receiving the headers to the end of the response; the count is the number of "
            "requests",
            labels=["route", "method", "status"],
        )
        for labels, histogram in self._counters.totals("latency").items():
            buckets = zip(_BUCKET_LABELS, accumulate(histogram[:_LATENCY_SUM]), strict=True)
            seconds.add_metric(labels, list(buckets), histogram[_LATENCY_SUM])
        received = CounterMetricFamily(
            "raftfs_http_request_bytes", "Bytes received in request bodies", labels=["route"]
        )
        text = "Bytes sent in responses (for short responses, only the body is counted)"
        sent = CounterMetricFamily("raftfs_http_response_bytes", text, labels=["route"])
        for labels, sizes in self._counters.totals("bytes").items():
            received.add_metric(labels, sizes[0])
            sent.add_metric(labels, sizes[1])
        return [seconds, received, sent]

    def _collect_limit_waits(self) -> Metric:
        text = "Time that requests and their chunks have waited at this limit; its rate is the mean number that wait"
        waits = CounterMetricFamily("raftfs_limit_wait_seconds", text, labels=["limit"])
        for labels, row in self._counters.totals("limit_waits").items():
            waits.add_metric(labels, row[0])
        return waits

    def _collect_certificates(self) -> Iterable[Metric]:
        text = "Expiry time of the TLS certificate of new connections or of its CA, in seconds since the Unix epoch"
        expiry = GaugeMetricFamily("raftfs_certificate_expiry_timestamp_seconds", text, labels=["listener"])
        text = "Time from which the expiry of that certificate deserves a warning, in seconds since the Unix epoch"
        warning = GaugeMetricFamily("raftfs_certificate_warning_timestamp_seconds", text, labels=["listener"])
        text = "Number of times that changed certificate files failed to load, leaving the previous certificate in use"
        failures = CounterMetricFamily("raftfs_certificate_reload_failures", text, labels=["listener"])
        text = "1 while the server rejects its certificate files for this cause, and keeps the previous certificate"
        rejected = GaugeMetricFamily("raftfs_certificate_rejected", text, labels=["listener", "cause"])
        for each in self.certificates:
            cause = each.reload_problem
            rejected.add_metric([each.name, cause or ""], cause is not None)
            if each.expires_ms is not None:
                expiry.add_metric([each.name], each.expires_ms / 1000)
            if each.warning_ms is not None:
                warning.add_metric([each.name], each.warning_ms / 1000)
        for labels, row in self._counters.totals("reload_failures").items():
            failures.add_metric(labels, row[0])
        return [expiry, warning, failures, rejected]

    def scrape_response(self, accept: str = "") -> Response:
        """Return all metrics in the Prometheus text format, in the version that the Accept header requests."""
        content_type = f"text/plain; version={_negotiate_text_version(accept)}; charset=utf-8"
        return Response(generate_latest(self.registry), headers={"Content-Type": content_type})


def _negotiate_text_version(accept: str) -> str:
    """Return the text format version to declare. The output is the same, but a scraper may insist on a version."""
    for media_range in accept.lower().split(","):
        kind, *parameters = (part.strip() for part in media_range.split(";"))
        for version in _TEXT_FORMAT_VERSIONS:
            if kind == "text/plain" and f"version={version}" in parameters:
                return version
    return _TEXT_FORMAT_VERSIONS[0]
