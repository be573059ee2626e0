"""Ordinary programs on a FUSE mount, compared with GlusterFS if it is installed and the benchmark runs as root."""

import importlib.metadata
import os
import random
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from pathlib import Path
from typing import Final

from bench import gluster, mounts, processes, trees
from bench.results import RAFTFS, Sample
from bench.run import Run, verify
from bench.workloads import MIB
from raftfs.testing import LocalCluster

_BLOCK_BYTES: Final = 4096
_GLUSTERFS: Final = "GlusterFS"
_LARGE_OBJECTS: Final = 5  # the large file's size in large objects; by default it exceeds the mount's read cache
_PACKAGES: Final = ("sympy", "mpmath")  # a large package, and its dependency
_REPETITIONS: Final = 5


def measure(run: Run) -> None:
    with ExitStack() as stack:
        cluster = stack.enter_context(LocalCluster(nodes=3, dir=run.directory / "raftfs"))
        systems: dict[str, Callable[[Path], AbstractContextManager[None]]] = {
            RAFTFS: partial(mounts.mounted, cluster.url)
        }
        if gluster.is_available():
            run.result.peers = [_GLUSTERFS]
            run.result.versions[_GLUSTERFS] = processes.version("glusterfs")
            stack.enter_context(gluster.running_volume(run.subdirectory("gluster")))
            systems[_GLUSTERFS] = gluster.mounted
        mount_point = run.subdirectory("mount")
        run.result.versions["SymPy"] = importlib.metadata.version("sympy")
        for mounted in systems.values():
            with mounted(mount_point):
                _install_packages(mount_point / "packages")
        for number in run.rounds():
            programs = _Programs(run, f"round{number}")
            cache = run.subdirectory(f"cache{number}")
            with_disk_cache = systems | {RAFTFS: partial(mounts.mounted, cluster.url, options=f"cache_dir={cache}")}
            for step in programs.steps():
                uses_disk_cache = step in (programs.warm_disk_cache, programs.repeat_random_reads)
                for system, mounted in (with_disk_cache if uses_disk_cache else systems).items():
                    os.sync()  # otherwise one system would wait for the disk writes of the other
                    with mounted(mount_point):  # a new mount has nothing cached in memory
                        step(system, mount_point)
            with mounts.mounted(cluster.url, mount_point, options="writeback"):
                programs.extract("raftfs, `-o writeback`", mount_point / f"writeback{number}")


def _install_packages(directory: Path) -> None:
    """Copy the packages without their tests, and import them once, which writes their bytecode."""
    for name in _PACKAGES:
        source = Path(str(importlib.metadata.distribution(name).locate_file(name)))
        ignored = shutil.ignore_patterns("tests", "benchmarks", "__pycache__")
        shutil.copytree(source, directory / name, ignore=ignored)
    _time_import(directory)


def _time_import(directory: Path) -> float:
    # -S hides the installed packages, so that the import can only use the mount.
    program = f"import sys; sys.path.insert(0, {str(directory)!r}); import sympy"
    return _time_command(sys.executable, "-S", "-c", program)


class _Programs:
    """The workloads of one round, which use the directory ``name`` on each mount."""

    def __init__(self, run: Run, name: str) -> None:
        self._run, self._name, self._local = run, name, run.subdirectory(name)
        self._tree = trees.create(self._local / "tree", trees.small_sizes(run.options.tree_files))
        processes.output(["tar", "--create", "--file", self._local / "tree.tar", "--directory", self._tree, "."])
        self._large = os.urandom(_LARGE_OBJECTS * run.options.large_mib * MIB)

    def steps(self) -> list[Callable[[str, Path], None]]:
        """Return the steps in order. Each takes a system's name and its mount point."""
        reads = [self.find, self.import_package, self.warm_servers, self.read_sequentially]
        return [self.write, *reads, self.warm_disk_cache, self.repeat_random_reads, self.access_randomly]

    def extract(self, system: str, target: Path) -> None:
        target.mkdir(parents=True)
        files = self._run.options.tree_files
        started = time.perf_counter()
        processes.output(["tar", "--extract", "--file", self._local / "tree.tar", "--directory", target])
        _fsync_directory(target)  # saves what ``-o writeback`` has deferred
        seconds = time.perf_counter() - started
        self._run.record(f"`tar x` of {files:,} small files", "files/s", system, Sample(files / seconds))
        verify(trees.digests(target) == trees.digests(self._tree), "tar extracted a different tree")

    def write(self, system: str, mount_point: Path) -> None:
        directory = mount_point / self._name
        self.extract(system, directory / "tree")
        git = ["git", f"--git-dir={self._local / system}.git", f"--work-tree={directory / 'tree'}"]
        processes.output([*git, "init", "--quiet"])
        processes.output([*git, "add", "."])
        status = [*git, "status", "--short"]
        self._run.record("`git status` of them", "s", system, Sample(_time_command(*status)))
        self._run.record("Repeated `git status`", "s", system, Sample(_time_repeatedly(*status)))
        started = time.perf_counter()
        mounts.write_sequentially(directory / "large", self._large)
        self._record_transfer("Sequential write", system, time.perf_counter() - started)

    def find(self, system: str, mount_point: Path) -> None:
        """Search by size, which needs the attributes of each file."""
        command = ["find", mount_point / self._name / "tree", "-type", "f", "-size", "+0"]
        found = processes.output(command).splitlines()
        verify(len(found) == self._run.options.tree_files, "find missed files")
        self._run.record("Repeated `find` of the small files", "s", system, Sample(_time_repeatedly(*command)))

    def import_package(self, system: str, mount_point: Path) -> None:
        for workload in ("`import sympy`", "Repeated `import sympy`"):
            self._run.record(workload, "s", system, Sample(_time_import(mount_point / "packages")))

    def warm_servers(self, system: str, mount_point: Path) -> None:
        """Read the large file once, so that the servers of both systems have it in their page cache."""
        verify((mount_point / self._name / "large").read_bytes() == self._large, f"{system} stored different content")

    def read_sequentially(self, system: str, mount_point: Path) -> None:
        path = mount_point / self._name / "large"
        started = time.perf_counter()
        subprocess.run(["cat", path], stdout=subprocess.DEVNULL, check=True)
        self._record_transfer("Sequential read", system, time.perf_counter() - started)
        verify(path.read_bytes() == self._large, "the large file has different content")

    def warm_disk_cache(self, system: str, mount_point: Path) -> None:
        self._read_randomly("First random 4 KiB reads, raftfs with `-o cache_dir`", system, mount_point)
        self.warm_servers(system, mount_point)  # a short run has not read every chunk

    def repeat_random_reads(self, system: str, mount_point: Path) -> None:
        self._read_randomly("Repeated random 4 KiB reads, raftfs with `-o cache_dir`", system, mount_point)

    def _read_randomly(self, workload: str, system: str, mount_point: Path) -> None:
        with (mount_point / self._name / "large").open("rb", buffering=0) as file:

            def read(offset: int) -> None:
                data = os.pread(file.fileno(), _BLOCK_BYTES, offset)
                verify(data == self._large[offset : offset + _BLOCK_BYTES], "a block has different content")

            self._record_blocks(workload, system, read)

    def access_randomly(self, system: str, mount_point: Path) -> None:
        self._read_randomly("Random 4 KiB reads", system, mount_point)
        path = mount_point / self._name / "large"
        written: dict[int, bytes] = {}
        with path.open("r+b", buffering=0) as file:

            def write(offset: int) -> None:
                written[offset] = os.urandom(_BLOCK_BYTES)
                os.pwrite(file.fileno(), written[offset], offset)
                os.fsync(file.fileno())

            self._record_blocks("Random 4 KiB writes with fsync", system, write)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            for offset, data in written.items():
                verify(os.pread(file.fileno(), _BLOCK_BYTES, offset) == data, "a written block has different content")

    def _record_transfer(self, workload: str, system: str, seconds: float) -> None:
        name = f"{workload} of {len(self._large) // MIB} MiB"
        self._run.record(name, "MB/s", system, Sample(len(self._large) / 1e6 / seconds))

    def _record_blocks(self, workload: str, system: str, access: Callable[[int], None]) -> None:
        """Access distinct blocks in random order, until the blocks or the time run out."""
        offsets = range(0, len(self._large), _BLOCK_BYTES)
        shuffled, count, started = random.sample(offsets, len(offsets)), 0, time.perf_counter()
        while shuffled and time.perf_counter() - started < self._run.options.seconds:
            access(shuffled.pop())
            count += 1
        self._run.record(workload, "/s", system, Sample(count / (time.perf_counter() - started)))


def _time_repeatedly(*command: object) -> float:
    return statistics.median(_time_command(*command) for _ in range(_REPETITIONS))


def _time_command(*command: object) -> float:
    started = time.perf_counter()
    processes.output(command)
    return time.perf_counter() - started


def _fsync_directory(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
