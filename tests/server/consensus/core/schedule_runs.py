"""Selects the seeds of random schedules, and runs one."""

import logging
import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.server.consensus.harness.guarded_cluster import GuardedCluster
from tests.server.consensus.harness.plain_cluster import virtual_engine
from tests.server.consensus.harness.schedules import RandomSchedule
from tests.support.stages import seed_batches

STEPS = 1500
SEEDS_PER_TEST = 30


def ours(seeds: int) -> list[Any]:
    first, _, stop = os.environ.get("RAFTFS_SCHEDULES", f"0-{seeds}").partition("-")
    return seed_batches(range(int(first), int(stop)), SEEDS_PER_TEST)


@pytest.fixture(autouse=True)
def quiet() -> Iterator[None]:
    """Silence the errors that the schedules make PySyncObj log."""
    logging.disable(logging.CRITICAL)
    yield
    logging.disable(logging.NOTSET)


@contextmanager
def memory_directory() -> Iterator[Path]:
    """Yield a directory in memory if the system has one. Power failures are simulated, so fsync need not be real."""
    memory = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
    with tempfile.TemporaryDirectory(dir=memory) as directory:
        yield Path(directory)


def run_raftfs_schedule(seed: int, names: str = "abc", *, converge: bool = True, **options: Any) -> int:
    """Run one schedule and return the number of acknowledged proposals."""
    with virtual_engine(seed) as clock, memory_directory() as directory:
        cluster = GuardedCluster(
            names, clock, directory, lazy_disk=True, segment_bytes=4096, tail_bytes_max=1024, **options
        )
        try:
            schedule = RandomSchedule(cluster, seed, power=True)
            schedule.run(STEPS, converge=converge)
            return len(schedule.acknowledged_at)
        finally:
            cluster.close()
