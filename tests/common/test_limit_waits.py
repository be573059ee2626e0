"""The time that work waits at a limit."""

import asyncio

import pytest
from prometheus_client.parser import text_string_to_metric_families

from raftfs.common.http.monitoring.metrics import HttpMetrics
from raftfs.common.limit_waits import LimitWaits, wait_totals_s, waits_at
from raftfs.common.net.semaphore import WeightedSemaphore


class Clock:
    now_s = 100.0

    def __call__(self):
        return self.now_s


def test_waits_add_up_while_they_last():
    clock = Clock()
    waits = LimitWaits(clock)
    with waits.measure():
        clock.now_s += 2
        assert waits.total_s() == 2
        with waits.measure():
            clock.now_s += 3
    clock.now_s += 60
    assert waits.total_s() == 8


async def test_semaphore_counts_only_the_time_in_its_queue():
    clock = Clock()
    waits = LimitWaits(clock)
    semaphore = WeightedSemaphore(1, waits=waits)
    await semaphore.acquire(1)
    clock.now_s += 60
    admitted = asyncio.create_task(semaphore.acquire(1))
    cancelled = asyncio.create_task(semaphore.acquire(1))
    await asyncio.sleep(0)
    clock.now_s += 1
    cancelled.cancel()
    await asyncio.wait([cancelled])
    clock.now_s += 2
    semaphore.release(1)
    await admitted
    clock.now_s += 60
    assert waits.total_s() == 4


async def test_scrape_reports_the_total_of_each_limit():
    metrics = HttpMetrics()
    for _ in range(2):
        with waits_at("example").measure():
            await asyncio.sleep(0.001)
        families = text_string_to_metric_families(bytes(metrics.scrape_response().body).decode())
        [family] = [family for family in families if family.name == "raftfs_limit_wait_seconds"]
        totals = {sample.labels["limit"]: sample.value for sample in family.samples}
        assert 0 < totals["example"] == pytest.approx(wait_totals_s()["example"])
