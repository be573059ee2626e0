"""Chooses the number of workers from the CPUs and memory that this process may use, which in a container or a systemd
unit can be a small part of the machine."""

import math
import os
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path, PurePosixPath
from typing import Final

from raftfs import limits
from raftfs.common.workers import WORKERS_VARIABLE
from raftfs.errors import ConfigError

AUTOMATIC_WORKERS_MAX: Final = 8  # the default never exceeds this; the nodes are then the bottleneck
AUTOMATIC_WORKER_BYTES: Final = 512 * 1024 * 1024  # nor one worker for this much of the memory limit

_PROC_SELF: Final = Path("/proc/self")


def choose_worker_count(configured: int, environment: Mapping[str, str] = os.environ) -> int:
    """Return ``configured``, or if that is 0, RAFTFS_WORKERS, or else the automatic number. Raises ConfigError."""
    if configured:
        return configured
    text = environment.get(WORKERS_VARIABLE) or "0"
    if not text.isdecimal() or int(text) > limits.WORKERS_MAX:
        raise ConfigError(f"{WORKERS_VARIABLE}={text} is not a number from 1 to {limits.WORKERS_MAX}, or 0 (automatic)")
    return int(text) or _automatic_worker_count()


def _automatic_worker_count() -> int:
    if sys.platform == "linux":
        cpus = min(len(os.sched_getaffinity(0)), cgroup_cpus())
        memory_bytes = min(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"), cgroup_memory_bytes())
        return worker_count_for(cpus, memory_bytes)
    else:
        return 1  # some system libraries of macOS do not support forking, so that is left to the user's choice


def worker_count_for(cpus: float, memory_bytes: float) -> int:
    """Leave half of the CPUs to the workers' hashing threads, the kernel, and a node on the same machine."""
    affordable = min(cpus / 2, memory_bytes / AUTOMATIC_WORKER_BYTES, AUTOMATIC_WORKERS_MAX)
    return max(1, int(affordable))


def cgroup_cpus(proc: Path = _PROC_SELF) -> float:
    """Return the lowest CPU quota of this process's cgroups and their ancestors, in CPUs; infinite without one."""
    cpus = math.inf
    for directory in _cgroup_directories(proc, "cpu"):
        version_2 = _read(directory / "cpu.max").split()
        version_1 = [_read(directory / "cpu.cfs_quota_us"), _read(directory / "cpu.cfs_period_us")]
        match version_2 or version_1:
            case [quota, period] if quota.isdecimal() and period.isdecimal():  # "max" and -1 mean no quota
                cpus = min(cpus, int(quota) / int(period))
    return cpus


def cgroup_memory_bytes(proc: Path = _PROC_SELF) -> float:
    """Return the lowest memory limit of this process's cgroups and their ancestors; infinite without one."""
    names = ("memory.max", "memory.high", "memory.limit_in_bytes")
    values = [_read(directory / name) for directory in _cgroup_directories(proc, "memory") for name in names]
    return min((int(value) for value in values if value.isdecimal()), default=math.inf)


def _cgroup_directories(proc: Path, controller: str) -> Iterator[Path]:
    """Yield the directories of this process's cgroup and its visible ancestors, for both versions of cgroups."""
    cgroups = {}  # by file system type
    for line in _read(proc / "cgroup").splitlines():
        _, controllers, path = line.split(":", 2)
        if not controllers:
            cgroups["cgroup2"] = PurePosixPath(path)
        elif controller in controllers.split(","):
            cgroups["cgroup"] = PurePosixPath(path)
    for line in _read(proc / "mountinfo").splitlines():
        mount, _, file_system = line.partition(" - ")
        kind, *_, options = file_system.split(" ")
        if kind not in cgroups or (kind == "cgroup" and controller not in options.split(",")):
            continue
        root, mount_point = mount.split(" ")[3:5]
        inside = PurePosixPath()
        if cgroups[kind].is_relative_to(root):  # a container may have only its own cgroup mounted
            inside = cgroups[kind].relative_to(root)
        for cgroup in (inside, *inside.parents):
            yield Path(mount_point, cgroup)


def _read(file: Path) -> str:
    """Return a file's text, or nothing if this kernel or sandbox does not provide the file."""
    try:
        return file.read_text(encoding="utf-8", errors="replace").strip()
    except OSError:
        return ""
