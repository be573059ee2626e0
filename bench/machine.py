"""Describes the machine on which a set runs, and reads the CPU time and memory of processes."""

import errno
import mmap
import os
import platform
import re
import statistics
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from datetime import date
from functools import partial
from pathlib import Path
from typing import Final

from bench.results import Machine

_PROBE_FILES: Final = 3
_PROBE_BLOCKS: Final = 16
_PROBE_BLOCK_BYTES: Final = 4 * 1024 * 1024


def describe(directory: Path) -> Machine:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return Machine(
        date=date.today().isoformat(),
        cpu=model[1] if model else platform.machine(),
        cores=len(os.sched_getaffinity(0)),
        memory_gib=round(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30),
        linux=platform.release().partition("-")[0],
        python=platform.python_version(),
        fsync_ms=_fsync_ms(directory),
        load_average=os.getloadavg()[0],
        write_mb_per_s=_write_mb_per_s(directory),
    )


def _fsync_ms(directory: Path) -> float:
    """Return the median latency of appending 4 KiB and syncing it."""
    latencies_s = []
    with (directory / "fsync-probe").open("wb", buffering=0) as file:
        for _ in range(100):
            started = time.perf_counter()
            file.write(os.urandom(4096))
            os.fdatasync(file.fileno())
            latencies_s.append(time.perf_counter() - started)
    return statistics.median(latencies_s) * 1000


def _write_mb_per_s(directory: Path) -> float | None:
    """Return the throughput of writing three large files at once, as three replicas on one disk do. Return None if the
    file system has no direct I/O."""
    with mmap.mmap(-1, _PROBE_BLOCK_BYTES) as block, ThreadPoolExecutor(_PROBE_FILES) as pool:
        block.write(os.urandom(_PROBE_BLOCK_BYTES))
        paths = [directory / f"write-probe{number}" for number in range(_PROBE_FILES)]
        started = time.perf_counter()
        try:
            written_bytes = sum(pool.map(partial(_write_directly, block), paths))
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
            return None
        return written_bytes / 1e6 / (time.perf_counter() - started)


def _write_directly(block: mmap.mmap, path: Path) -> int:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_DIRECT, 0o600)
    with open(descriptor, "wb", buffering=0) as file:
        written_bytes = sum(file.write(block) for _ in range(_PROBE_BLOCKS))
        os.fdatasync(descriptor)
    return written_bytes


def cpu_time_s(pids: Iterable[int]) -> float:
    """Return the user and system time that these processes have used together."""
    return sum(_cpu_time_s(Path(f"/proc/{pid}/stat")) for pid in pids)


def main_thread_cpu_time_s(pid: int) -> float:
    """Return the user and system time of a process's main thread, in which a node runs its event loop."""
    return _cpu_time_s(Path(f"/proc/{pid}/task/{pid}/stat"))


def _cpu_time_s(stat: Path) -> float:
    fields = stat.read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def with_children(pid: int) -> list[int]:
    """Return a process and its descendants, such as a gateway's workers."""
    lists = Path(f"/proc/{pid}/task").glob("*/children")
    children = [int(child) for path in lists for child in path.read_text().split()]
    return [pid, *(descendant for child in children for descendant in with_children(child))]


def peak_rss_bytes(pid: int) -> int:
    """Return the most resident memory that a process has had."""
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) * 1024
