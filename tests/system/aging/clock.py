"""The simulated time of the test and of all processes that it starts. The machine's clock is never changed.

The wall clock and the monotonic clock advance together, as if the machine had been frozen. A step of the wall clock
alone would age nothing, because the cluster distrusts such a step and suspends its expiry.
"""

import mmap
import os
import struct
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

import psutil

from raftfs.testing.processes import thread_statuses

HOUR_S = 3600
DAY_S = 24 * HOUR_S

_FILE_VARIABLE = "AGING_CLOCK_FILE"
_QUIET_WAIT_S_MAX = 120.0
_OFFSET = struct.Struct("q")


def build_environment(folder: Path) -> dict[str, str]:
    """Compile ``clock.c`` into ``folder``, and return the environment for a process that uses the simulated time."""
    library = folder / "clock.so"
    source = Path(__file__).with_name("clock.c")
    subprocess.run(["gcc", "-O2", "-Wall", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    offset_file = folder / "clock-offset"
    offset_file.write_bytes(_OFFSET.pack(0))
    return {**os.environ, "LD_PRELOAD": str(library), _FILE_VARIABLE: str(offset_file)}


def cpu_time_s(pid: int) -> float:
    process_clock = (~pid << 3) | 2  # as clock_getcpuclockid computes it; /proc counts only in steps of 10 ms
    return time.clock_gettime(process_clock)


def _are_asleep(pids: Sequence[int]) -> bool:
    before_s = [cpu_time_s(pid) for pid in pids]
    if any(thread_statuses(pid) - {psutil.STATUS_SLEEPING, psutil.STATUS_DEAD} for pid in pids):
        return False
    return before_s == [cpu_time_s(pid) for pid in pids]


class SharedClock:
    """For a process that runs in the environment of ``build_environment``."""

    def __init__(self) -> None:
        with open(os.environ[_FILE_VARIABLE], "r+b") as file:
            self._offset_s = memoryview(mmap.mmap(file.fileno(), _OFFSET.size)).cast(_OFFSET.format)

    def advance(self, seconds: int, node_pids: Sequence[int]) -> None:
        """Wait for an instant in which no node has anything to do. A heartbeat that is in transit would arrive with the
        old time, which looks like a step of the wall clock."""
        deadline_s = time.monotonic() + _QUIET_WAIT_S_MAX
        while not _are_asleep(node_pids):
            assert time.monotonic() < deadline_s, f"the nodes were never idle within {_QUIET_WAIT_S_MAX:g} s"
            time.sleep(0.005)
        self._offset_s[0] += seconds

    def real_monotonic_s(self) -> float:
        return time.monotonic() - self._offset_s[0]
