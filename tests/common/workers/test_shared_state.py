"""Budgets, rate limits and metrics of several workers, whose roles this process takes in turn."""

import asyncio
from collections.abc import Sequence

import pytest

from raftfs import limits
from raftfs.client.http.uploading.upload_relay import RELAYED_PARTS_BYTES_MAX
from raftfs.common.http import HttpMetrics
from raftfs.common.http.rate_limits import AddressRateLimiter, RateLimiter
from raftfs.common.net.semaphore import WeightedSemaphore
from raftfs.common.workers import Budget, Gauge, Worker, WorkerGroup, per_worker
from raftfs.common.workers.group import running_as
from raftfs.common.workers.time_table import SharedTimeTable
from raftfs.errors import TooManyRequests
from raftfs.server.frontend.resumable_put import PARTS_BYTES_MAX
from raftfs_cli.process.resources import AUTOMATIC_WORKERS_MAX


def create_workers(count: int) -> Sequence[Worker]:
    group = WorkerGroup(count, [])
    return [Worker(group, number) for number in range(count)]


def test_single_process_has_whole_budgets() -> None:
    budget = Budget(Gauge.SPOOL_BYTES, 800)
    budget.report(500)
    assert budget.limit == 800
    assert per_worker(800) == 800


def test_greedy_workers_stay_within_the_total_and_each_keeps_its_reserve() -> None:
    budget = Budget(Gauge.SPOOL_BYTES, 800)
    workers = create_workers(4)
    taken = []
    for worker in workers:
        with running_as(worker):
            taken.append(budget.limit)
            budget.report(budget.limit)
    assert taken == [500, 100, 100, 100]
    workers[0].group.reset_gauges(0)  # it was killed
    with running_as(workers[1]):
        assert budget.limit == 500


def test_reserves_of_the_default_number_of_workers_fit_the_largest_requests() -> None:
    shares = 2 * AUTOMATIC_WORKERS_MAX
    assert limits.BUFFERED_BODIES_BYTES_MAX // shares >= limits.CHUNK_BYTES
    assert min(RELAYED_PARTS_BYTES_MAX, PARTS_BYTES_MAX) // shares >= limits.PART_BYTES_MIN


async def test_semaphore_counts_other_workers_but_never_waits_for_them() -> None:
    first, second = create_workers(2)
    with running_as(first):
        assert WeightedSemaphore(100, Gauge.S3_BODY_BYTES).try_acquire(75)
    with running_as(second):
        semaphore = WeightedSemaphore(100, Gauge.S3_BODY_BYTES)
        assert semaphore.try_acquire(20)
        assert not semaphore.try_acquire(10)
        larger_than_its_share = asyncio.create_task(semaphore.acquire(40))
        await asyncio.sleep(0)
        assert not larger_than_its_share.done()
        semaphore.release(20)
        await larger_than_its_share


def test_rate_limit_counts_the_requests_of_all_workers() -> None:
    table = SharedTimeTable(100)
    first = RateLimiter(100, table)
    second = RateLimiter(100, table)
    for limiter in (first, first, first, second):  # one worker may get more than an equal share
        limiter.take("a", "a", 4, now_s=10.0)
    for limiter in (first, second):
        with pytest.raises(TooManyRequests):
            limiter.take("a", "a", 4, now_s=10.0)
    second.take("b", "b", 4, now_s=10.0)
    second.take("a", "a", 4, now_s=10.25)


async def test_address_rate_limiter_of_a_worker_uses_the_shared_table() -> None:
    worker = create_workers(2)[1]
    with running_as(worker):
        AddressRateLimiter(1).count("192.0.2.1")
    assert worker.group.address_rates.get("192.0.2.1", 0.0) > 0


def test_crowd_of_addresses_does_not_evict_one_that_is_limited() -> None:
    table = SharedTimeTable(8)
    table["limited"] = 2.0
    for number in range(1000):
        table[number] = 1.0
    assert table.get("limited", 0.0) == 2.0


def test_every_worker_reports_the_sum_and_a_replacement_continues_the_counters() -> None:
    first, second = create_workers(2)
    processes = []
    for worker in (first, second, first):
        with running_as(worker):
            metrics = HttpMetrics()
        metrics.observe("files", "PUT", 201, 0.003, 10, 1)
        metrics.in_flight = 2
        metrics.publish()
        processes.append(metrics)
    labels = {"route": "files", "method": "PUT", "status": "201"}
    for metrics in processes[1:]:
        value_of = metrics.registry.get_sample_value
        assert value_of("raftfs_http_request_seconds_count", labels) == 3
        assert value_of("raftfs_http_request_seconds_bucket", labels | {"le": "0.0025"}) == 0
        assert value_of("raftfs_http_request_seconds_bucket", labels | {"le": "0.005"}) == 3
        assert value_of("raftfs_http_request_bytes_total", {"route": "files"}) == 30
        assert value_of("raftfs_http_requests_in_flight") == 4
