"""rclone, mc and boto3 with their default settings on nested keys, against raftfs and MinIO."""

import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

import boto3
from botocore.exceptions import ClientError

from bench import processes, servers, trees
from bench.machine import cpu_time_s, main_thread_cpu_time_s
from bench.results import RAFTFS, Sample
from bench.run import Run, verify
from bench.s3_programs import S3Programs
from bench.signing import BUCKET
from bench.stores import PAGE_KEYS
from bench.workloads import KIB, MIB

_MINIO: Final = "MinIO"
_WARM_UP_PUTS: Final = 30
_RECURSIVE_LISTINGS: Final = 5


def measure(run: Run) -> None:
    with servers.minio(run.subdirectory("minio")) as minio, servers.raftfs_s3(run.directory / "raftfs") as raftfs:
        compare(run, {RAFTFS: raftfs, _MINIO: minio})


def compare(run: Run, endpoints: dict[str, servers.Endpoint], *, as_user: bool = False) -> None:
    run.result.peers = [_MINIO]
    run.result.versions |= {
        _MINIO: processes.version("minio"),
        "rclone": processes.version("rclone"),
        "mc": processes.version("mc"),
        "boto3": boto3.__version__,
    }
    systems = {}
    for name, endpoint in endpoints.items():
        programs = S3Programs(endpoint, run.subdirectory(f"{name}-user"))
        systems[name] = programs.as_new_user() if as_user else programs
        for number in range(_WARM_UP_PUTS):
            systems[name].s3.put_object(Bucket=BUCKET, Key=f"warm/{number}", Body=os.urandom(100))
    for number in run.rounds():
        content = _Content(run, f"round{number}")
        turns = [_Workloads(run, name, programs, content) for name, programs in systems.items()]
        if number % 2:  # a system may be slowed by the background work of the previous one
            turns.reverse()
        for step in _STEPS:
            for turn in turns:
                step(turn)


class _Content:
    """The data that all systems store in one round. All of it is new, so that nothing is deduplicated."""

    def __init__(self, run: Run, name: str) -> None:
        directory = run.subdirectory(name)
        self.prefix = name
        self.rclone_tree = trees.create_nested(directory / "rclone", run.options.tree_files)
        self.mc_tree = trees.create_nested(directory / "mc", run.options.tree_files)
        self.small = [os.urandom(4 * KIB) for _ in range(run.options.requests)]
        self.large = directory / "large"
        self.large.write_bytes(os.urandom(run.options.large_mib * MIB))


class _Workloads:
    """One system's part of a round. Each step uses what the earlier ones of ``_STEPS`` have stored."""

    def __init__(self, run: Run, system: str, programs: S3Programs, content: _Content) -> None:
        self._run = run
        self._system = system
        self._programs = programs
        self._s3 = programs.s3
        self._content = content
        self._files: int = run.options.tree_files
        self._requests: int = run.options.requests
        self._downloads = run.subdirectory(f"{content.prefix}-{system}")
        self._rclone_remote = f"store:{BUCKET}/{content.prefix}/rclone"
        self._mc_remote = f"store/{BUCKET}/{content.prefix}/mc"

    def rclone_upload(self) -> None:
        self._time_command("`rclone copy`, upload", "rclone", "copy", self._content.rclone_tree, self._rclone_remote)

    def rclone_sync(self) -> None:
        self._time_command("`rclone sync`, unchanged", "rclone", "sync", self._content.rclone_tree, self._rclone_remote)

    def rclone_download(self) -> None:
        target = self._downloads / "tree"
        self._time_command("`rclone copy`, download", "rclone", "copy", self._rclone_remote, target)
        verify(trees.digests(target) == trees.digests(self._content.rclone_tree), "rclone downloaded a different tree")

    def rclone_delete(self) -> None:
        self._time_command("`rclone delete`", "rclone", "delete", self._rclone_remote)
        self._list("rclone/", expected_keys=0)

    def mc_mirror(self) -> None:
        self._time_command("`mc mirror`, upload", "mc", "mirror", self._content.mc_tree, self._mc_remote)

    def list_recursively(self) -> None:
        keys = min(self._files, PAGE_KEYS)
        with self._timed(f"boto3: list {keys:,} nested keys", "/s", _RECURSIVE_LISTINGS):
            for _ in range(_RECURSIVE_LISTINGS):
                self._list("mc/", expected_keys=keys)

    def mc_remove(self) -> None:
        self._time_command("`mc rm -r`", "mc", "rm", "-r", "--force", self._mc_remote)
        self._list("mc/", expected_keys=0)

    def put_small(self) -> None:
        self._time_puts("put 4 KiB", "flat/{}", self._content.small)

    def put_under_new_prefix(self) -> None:
        bodies = [os.urandom(4 * KIB) for _ in range(self._requests)]
        self._time_puts("put 4 KiB under a new prefix", "uploads/{}/a.jpg", bodies, ContentType="image/jpeg")

    def put_medium(self) -> None:
        self._time_puts("put 100 KiB", "flat/medium{}", [os.urandom(100 * KIB) for _ in range(self._requests)])

    def get(self) -> None:
        self._time_requests("get 4 KiB", lambda number: self._get(f"flat/{number}", self._content.small[number]))

    def head_missing(self) -> None:
        def head(number: int) -> None:
            try:
                response = self._s3.head_object(**self._object(f"flat/missing{number}"))
            except ClientError as error:
                response = error.response
            verify(response["ResponseMetadata"]["HTTPStatusCode"] == 404, "wrong status for a missing key")

        self._time_requests("head of a missing key", head)

    def list_one_key(self) -> None:
        self._time_requests("list one key", lambda number: self._list(f"uploads/{number}/", 1, Delimiter="/"))

    def copy(self) -> None:
        def copy(number: int) -> None:
            self._s3.copy_object(**self._object(f"flat/copy{number}"), CopySource=self._object(f"flat/{number}"))

        self._time_requests("copy 4 KiB", copy)
        self._get("flat/copy0", self._content.small[0])

    def delete_last_key(self) -> None:
        def delete(number: int) -> None:
            self._s3.delete_object(**self._object(f"uploads/{number}/a.jpg"))

        self._time_requests("delete the last key of a prefix", delete)
        self._list("uploads/", expected_keys=0)

    def upload_large(self) -> None:
        size = self._content.large.stat().st_size
        with self._timed(f"boto3: multipart upload of {size // MIB} MiB", "MB/s", size / 1e6):
            self._s3.upload_file(Filename=str(self._content.large), **self._object("large"))

    def download_large(self) -> None:
        size = self._content.large.stat().st_size
        target = self._downloads / "large"
        with self._timed(f"boto3: download of {size // MIB} MiB", "MB/s", size / 1e6):
            self._s3.download_file(Filename=str(target), **self._object("large"))
        verify(target.read_bytes() == self._content.large.read_bytes(), "boto3 downloaded a different file")

    def _object(self, name: str) -> dict[str, str]:
        return {"Bucket": BUCKET, "Key": f"{self._content.prefix}/{name}"}

    def _get(self, name: str, expected: bytes) -> None:
        verify(self._s3.get_object(**self._object(name))["Body"].read() == expected, f"wrong content for {name}")

    def _list(self, prefix: str, expected_keys: int, **options: str) -> None:
        page = self._s3.list_objects_v2(Bucket=BUCKET, Prefix=f"{self._content.prefix}/{prefix}", **options)
        verify(page["KeyCount"] == expected_keys, f"{self._system} lists {page['KeyCount']} keys under {prefix}")

    def _time_command(self, workload: str, *command: object) -> None:
        with self._timed(workload, "files/s", self._files):
            self._programs.run(*command)

    def _time_puts(self, workload: str, name_format: str, bodies: list[bytes], **options: str) -> None:
        def put(number: int) -> None:
            self._s3.put_object(**self._object(name_format.format(number)), Body=bodies[number], **options)

        self._time_requests(workload, put)
        self._get(name_format.format(0), bodies[0])

    def _time_requests(self, workload: str, request: Callable[[int], None]) -> None:
        with self._timed(f"boto3: {workload}", "/s", self._requests):
            for number in range(self._requests):
                request(number)

    @contextmanager
    def _timed(self, workload: str, unit: str, amount: float) -> Iterator[None]:
        """Record the rate of a block that handles ``amount`` files, requests or MB, and the CPU time for each."""
        pids = self._programs.endpoint.pids
        leader = self._programs.endpoint.leader_pid
        os.sync()
        loop_before_s = main_thread_cpu_time_s(leader) if leader else 0.0
        cpu_before_s = cpu_time_s(pids)
        started = time.perf_counter()
        yield
        rate = amount / (time.perf_counter() - started)
        cpu_ms = (cpu_time_s(pids) - cpu_before_s) * 1000 / amount
        sample = Sample(rate, cpu_ms=cpu_ms)
        if leader:
            sample.leader_loop_ms = (main_thread_cpu_time_s(leader) - loop_before_s) * 1000 / amount
        self._run.record(workload, unit, self._system, sample)


_STEPS: Final = (
    _Workloads.rclone_upload,
    _Workloads.rclone_sync,
    _Workloads.rclone_download,
    _Workloads.mc_mirror,
    _Workloads.list_recursively,
    _Workloads.mc_remove,
    _Workloads.rclone_delete,
    _Workloads.put_small,
    _Workloads.put_under_new_prefix,
    _Workloads.put_medium,
    _Workloads.get,
    _Workloads.head_missing,
    _Workloads.list_one_key,
    _Workloads.copy,
    _Workloads.delete_last_key,
    _Workloads.upload_large,
    _Workloads.download_large,
)
