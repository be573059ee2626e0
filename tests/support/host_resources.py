"""Inspects memory, file descriptors, chunk files and uploads, and skips tests that this machine cannot run."""

import os
import sqlite3
import sys
import sysconfig
import threading
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import NoReturn, Self

import pytest

from raftfs.testing import LocalCluster

MIB = 1024 * 1024
_SAMPLE_S = 0.05


def memory_bytes(pid: int, field: str) -> int:
    """Return a field of /proc/PID/status in bytes: VmRSS (current) or VmHWM (peak)."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith(field + ":"):
            return int(line.split()[1]) * 1024
    raise ProcessLookupError(f"process {pid} has no {field}")


def fill_disk(directory: Path) -> Path:
    """Fill the disk that holds ``directory`` with a ballast file, and return that file."""
    ballast = directory / "ballast"
    fd = os.open(ballast, os.O_WRONLY | os.O_CREAT)
    for size in (MIB, 4096):
        with suppress(OSError):  # until a piece of this size no longer fits
            while os.write(fd, os.urandom(size)):  # zeros might take no space
                pass
    os.close(fd)
    return ballast


def server_pids(cluster: LocalCluster) -> dict[str, int]:
    pids = {name: cluster.pid(name) for name in [*cluster.nodes, "frontend"]}
    return {name: pid for name, pid in pids.items() if pid is not None}


class MemorySampler:
    """Samples the resident memory of all servers during a ``with`` block. ``peak`` is the kernel's high-water mark."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._pids = server_pids(cluster)
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._sample, daemon=True)
        self.samples = 0
        self.sampled = dict.fromkeys(self._pids, 0)
        self.peak: dict[str, int] = {}

    def _sample(self) -> None:
        while not self._stop.wait(_SAMPLE_S):
            for name, pid in self._pids.items():
                self.sampled[name] = max(self.sampled[name], memory_bytes(pid, "VmRSS"))
            self.samples += 1

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stop.set()
        self._thread.join()
        self.peak = {name: memory_bytes(pid, "VmHWM") for name, pid in self._pids.items()}

    def __str__(self) -> str:
        parts = [f"{name} {self.peak[name] / MIB:.0f} (sampled {self.sampled[name] / MIB:.0f})" for name in self.peak]
        return f"peak memory in MiB, {self.samples} samples: {', '.join(parts)}"


def chunk_files(data_dir: Path) -> dict[str, Path]:
    """Return the chunk files of one node by hexadecimal digest."""
    return {path.name: path for path in (data_dir / "chunks").glob("[0-9a-f][0-9a-f]/*")}


def temporary_files(data_dir: Path) -> list[str]:
    """Return the chunk store's temporary files, and all other files named ``*.tmp``."""
    return sorted(str(p) for p in [*(data_dir / "chunks" / "tmp").iterdir(), *data_dir.rglob("*.tmp")])


def count_open_uploads(data_dir: Path) -> int:
    with closing(sqlite3.connect(f"file:{data_dir / 'state.db'}?mode=ro", uri=True)) as db:
        return int(db.execute("SELECT COUNT(*) FROM upload").fetchone()[0])


def count_open_files(pid: int) -> int:
    return len(os.listdir(f"/proc/{pid}/fd"))


@dataclass(frozen=True)
class ResourceUsage:
    """The resources of each server that must not leak."""

    chunks: dict[str, frozenset[str]]
    temporary: dict[str, list[str]]
    uploads: dict[str, int]
    files: dict[str, int]

    @classmethod
    def measure(cls, cluster: LocalCluster) -> ResourceUsage:
        dirs = {node: cluster.data_dir(node) for node in cluster.nodes}
        return cls(
            chunks={node: frozenset(chunk_files(path)) for node, path in dirs.items()},
            temporary={node: temporary_files(path) for node, path in dirs.items()},
            uploads={node: count_open_uploads(path) for node, path in dirs.items()},
            files={name: count_open_files(pid) for name, pid in server_pids(cluster).items()},
        )

    def __str__(self) -> str:
        counts = {node: len(names) for node, names in self.chunks.items()}
        return (
            f"chunk files {counts}, temporary files {sum(map(len, self.temporary.values()))}, "
            f"upload records {self.uploads}, open file descriptors {self.files}"
        )


def skip_unsupported(what: str) -> NoReturn:
    """Skip the test with a prominent message, or fail it if RAFTFS_TEST_ALL is 1, as in CI with root."""
    if os.environ.get("RAFTFS_TEST_ALL") == "1":
        pytest.fail(f"NOT SHOWN: {what}")
    pytest.skip(f"NOT SHOWN: {what}")


def require_libpython() -> None:
    """Skip even in CI, because conda-forge's Python 3.15 has no such library, and no package provides it."""
    library = Path(sysconfig.get_config_var("LIBDIR"), sysconfig.get_config_var("INSTSONAME"))
    if not library.exists():
        pytest.skip(f"NOT SHOWN: PyInstaller needs {library}, which this build of Python lacks")


def require_aws() -> None:
    """Require this environment's ``aws`` command. An older one ignores AWS_ENDPOINT_URL and would contact Amazon."""
    if not (Path(sys.executable).parent / "aws").exists():
        skip_unsupported("there is no aws command in this environment (make test-cluster brings it)")
