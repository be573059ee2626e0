"""The default number of workers, for the cgroup layouts of containers and systemd units."""

import math
from pathlib import Path

import pytest

from raftfs.errors import ConfigError
from raftfs_cli.process.resources import cgroup_cpus, cgroup_memory_bytes, choose_worker_count, worker_count_for

GIB = 1024**3


def write_files(root: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(f"{text}\n")


@pytest.mark.parametrize(
    ("cpus", "memory_bytes", "workers"),
    [(0.5, GIB, 1), (2, 64 * GIB, 1), (4, 64 * GIB, 2), (128, 64 * GIB, 8), (64, GIB / 2, 1), (64, 2 * GIB, 4)],
)
def test_default_follows_cpus_and_memory(cpus: float, memory_bytes: float, workers: int) -> None:
    assert worker_count_for(cpus, memory_bytes) == workers


def test_setting_overrides_the_variable_which_overrides_the_default() -> None:
    assert choose_worker_count(3, {"RAFTFS_WORKERS": "5"}) == 3
    assert choose_worker_count(0, {"RAFTFS_WORKERS": "11"}) == 11
    assert choose_worker_count(0, {"RAFTFS_WORKERS": "0"}) == choose_worker_count(0, {}) >= 1


@pytest.mark.parametrize("text", ["two", "-1", "1.5", "65"])
def test_invalid_variable_is_named(text: str) -> None:
    with pytest.raises(ConfigError, match=f"RAFTFS_WORKERS={text} is not a number"):
        choose_worker_count(0, {"RAFTFS_WORKERS": text})


def test_cgroup_v2_uses_the_lowest_limit_of_all_ancestors(tmp_path: Path) -> None:
    files = {
        "proc/cgroup": "0::/system.slice/raftfs-s3.service",
        "proc/mountinfo": f"35 24 0:30 / {tmp_path}/fs rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate",
        "fs/system.slice/cpu.max": "450000 100000",
        "fs/system.slice/memory.max": "max",
        "fs/system.slice/raftfs-s3.service/cpu.max": "max 100000",
        "fs/system.slice/raftfs-s3.service/memory.max": str(GIB),
        "fs/other.slice/cpu.max": "100000 100000",
    }
    write_files(tmp_path, files)
    assert cgroup_cpus(tmp_path / "proc") == 4.5
    assert cgroup_memory_bytes(tmp_path / "proc") == GIB


def test_cgroup_v1_of_a_container_is_mounted_at_the_top(tmp_path: Path) -> None:
    files = {
        "proc/cgroup": "5:memory:/docker/abc\n3:cpuset:/\n2:cpu,cpuacct:/docker/abc\n0::/",
        "proc/mountinfo": f"37 36 0:33 /docker/abc {tmp_path}/cpu ro - cgroup cgroup rw,cpu,cpuacct\n"
        f"40 36 0:36 /docker/abc {tmp_path}/memory ro - cgroup cgroup rw,memory\n"
        "41 36 0:37 / /mnt rw - tmpfs  rw",
        "cpu/cpu.cfs_quota_us": "150000",
        "cpu/cpu.cfs_period_us": "50000",
        "memory/memory.limit_in_bytes": str(2 * GIB),
    }
    write_files(tmp_path, files)
    assert cgroup_cpus(tmp_path / "proc") == 3
    assert cgroup_memory_bytes(tmp_path / "proc") == 2 * GIB
    write_files(tmp_path, {"cpu/cpu.cfs_quota_us": "-1"})
    assert cgroup_cpus(tmp_path / "proc") == math.inf


def test_system_without_cgroups_has_no_limits(tmp_path: Path) -> None:
    assert cgroup_cpus(tmp_path) == cgroup_memory_bytes(tmp_path) == math.inf
