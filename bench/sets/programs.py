"""rclone, restic and a Parquet query against raftfs, MinIO, SeaweedFS and Garage, each with its default settings."""

import os
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

import pyarrow
import pyarrow.compute
import pyarrow.fs
import pyarrow.parquet

from bench import processes, servers, trees
from bench.machine import cpu_time_s
from bench.results import Sample
from bench.run import Run, verify
from bench.signing import BUCKET, REGION
from bench.workloads import MIB

_PARQUET_PATH: Final = f"{BUCKET}/table.parquet"
_COLUMNS: Final = 16
_QUERIED_COLUMNS: Final = ["column3", "column11"]
_ROW_GROUP_ROWS: Final = 8192  # 64 KiB per column and row group


def measure(run: Run) -> None:
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    run.result.versions |= {
        "rclone": processes.version("rclone"),
        "restic": processes.version("restic", "version"),
        "pyarrow": pyarrow.__version__,
    }
    rows = run.options.large_mib * MIB // (8 * _COLUMNS)
    table = pyarrow.table({f"column{number}": pyarrow.compute.random(rows) for number in range(_COLUMNS)})
    sizes = trees.mixed_sizes(run.options.tree_files)
    tree = f"{len(sizes):,} files, {sum(sizes) / 1e6:.0f} MB"
    with servers.s3_systems(run) as systems:
        users = {name: _User(endpoint, run.subdirectory(f"{name}-user"), table) for name, endpoint in systems.items()}
        for number in run.rounds():
            source = trees.create(run.directory / f"tree{number}", sizes)  # new content, so nothing is deduplicated
            for workload, program in {
                f"`rclone copy`, upload ({tree})": partial(_User.upload, source=source),
                "`rclone copy`, download": partial(_User.download, source=source),
                "`restic backup` of the same tree": partial(_User.back_up, source=source),
                f"Parquet query, 2 of {_COLUMNS} columns of {run.options.large_mib} MiB": _User.query,
            }.items():
                for name, user in users.items():
                    run.record(workload, "s", name, program(user))
        for user in users.values():
            user.verify_backup(source)


class _User:
    """Runs the programs against one system."""

    def __init__(self, endpoint: servers.Endpoint, home: Path, table: pyarrow.Table) -> None:
        self._pids, self._home, self._expected = endpoint.pids, home, table.select(_QUERIED_COLUMNS)
        self._environment = {
            "HOME": str(home),
            "AWS_ACCESS_KEY_ID": endpoint.access_key,
            "AWS_SECRET_ACCESS_KEY": endpoint.secret_key,
            "AWS_DEFAULT_REGION": REGION,
            "AWS_EC2_METADATA_DISABLED": "true",
            "RCLONE_CONFIG_STORE_TYPE": "s3",
            "RCLONE_CONFIG_STORE_PROVIDER": "Other",
            "RCLONE_CONFIG_STORE_ENDPOINT": endpoint.url,
            "RCLONE_CONFIG_STORE_REGION": REGION,
            "RCLONE_CONFIG_STORE_ACCESS_KEY_ID": endpoint.access_key,
            "RCLONE_CONFIG_STORE_SECRET_ACCESS_KEY": endpoint.secret_key,
            "RESTIC_REPOSITORY": f"s3:{endpoint.url}/{BUCKET}/restic",
            "RESTIC_PASSWORD": "benchmark",
        }
        self._run("restic", "init")
        self._s3 = pyarrow.fs.S3FileSystem(
            access_key=endpoint.access_key,
            secret_key=endpoint.secret_key,
            region=REGION,
            endpoint_override=endpoint.url,
        )
        pyarrow.parquet.write_table(
            table, _PARQUET_PATH, filesystem=self._s3, row_group_size=_ROW_GROUP_ROWS, use_dictionary=False
        )

    def upload(self, source: Path) -> Sample:
        return self._time(lambda: self._run("rclone", "copy", source, f"store:{BUCKET}/{source.name}"))

    def download(self, source: Path) -> Sample:
        target = self._home / source.name
        sample = self._time(lambda: self._run("rclone", "copy", f"store:{BUCKET}/{source.name}", target))
        verify(trees.digests(target) == trees.digests(source), "rclone downloaded a different tree")
        return sample

    def back_up(self, source: Path) -> Sample:
        return self._time(lambda: self._run("restic", "backup", source))

    def verify_backup(self, source: Path) -> None:
        target = self._home / "restored"
        self._run("restic", "restore", "latest", "--target", target)
        restored = target / source.relative_to("/")
        verify(trees.digests(restored) == trees.digests(source), "restic restored a different tree")

    def query(self) -> Sample:
        def query() -> None:
            table = pyarrow.parquet.read_table(_PARQUET_PATH, filesystem=self._s3, columns=_QUERIED_COLUMNS)
            verify(table.equals(self._expected), "the Parquet query returned different values")

        return self._time(query)

    def _run(self, *command: object) -> None:
        processes.output(command, self._environment)

    def _time(self, program: Callable[[], None]) -> Sample:
        os.sync()
        cpu_before_s, started = cpu_time_s(self._pids), time.perf_counter()
        program()
        return Sample(time.perf_counter() - started, cpu_ms=(cpu_time_s(self._pids) - cpu_before_s) * 1000)
