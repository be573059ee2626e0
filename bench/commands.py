"""Measures the elapsed time and CPU time of a command."""

import os
import resource
import time
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from bench import processes
from bench.machine import cpu_time_s
from raftfs.testing.processes import raftfs_command

_TIMEOUT_S: Final = 4 * 3600.0


class Cost(NamedTuple):
    """``cpu_s`` is the CPU time of the command and of the servers that it uses."""

    elapsed_s: float
    cpu_s: float


def time_raftfs(arguments: Sequence[object], pids: list[int], variables: Mapping[str, str] | None = None) -> Cost:
    return time_command([*raftfs_command(), *arguments], pids, variables)


def time_command(command: Sequence[object], pids: list[int], variables: Mapping[str, str] | None) -> Cost:
    def total_cpu_s() -> float:
        finished_children = resource.getrusage(resource.RUSAGE_CHILDREN)
        return cpu_time_s(pids) + finished_children.ru_utime + finished_children.ru_stime

    os.sync()
    cpu_before_s = total_cpu_s()
    started = time.perf_counter()
    processes.output(command, variables, timeout_s=_TIMEOUT_S)
    return Cost(time.perf_counter() - started, total_cpu_s() - cpu_before_s)
