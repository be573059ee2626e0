"""The rolling upgrade from the previous release, under that release's library, gateway, mount and replicator.

No other test runs an earlier release together with this one. Older ones are tested by their recorded data.
"""

import hashlib
import os
import random
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any

import boto3
import pytest

from raftfs.compatibility.version_numbers import FORMAT_VERSION, SERVED_FORMAT_MIN
from raftfs.copying import backup
from raftfs.errors import NotFound, Unavailable, UnknownOutcome
from raftfs.testing import LocalCluster
from raftfs_cli.terminal import exit_codes
from tests.interfaces.mount.conftest import skip_unless_mountable, wait_until_mounted
from tests.support.clusters import NO_ELECTIONS, WAIT_S_MAX, run_raftfs, wait_caught_up, wait_until
from tests.support.http_requests import status_of
from tests.support.next_release import Release
from tests.support.processes import background_process
from tests.support.releases import PREVIOUS, extract_release
from tests.system.upgrades.crashed_clusters import SHORT_LOG, TRANSFER_MESSAGE, print_logs, read_digests

PREVIOUS_CLIENT = Path(__file__).with_name("previous_client.py")
BUCKET = "versioned"
CHUNKED_BYTES = 200_000
FILLER_BYTES = 20_000  # small enough to be stored in the log
FILLERS_PER_ROUND = 30


def run_command(release: Release, *arguments: object) -> subprocess.CompletedProcess[str]:
    command = [*release.program, *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S_MAX, check=False)


def output_of(release: Release, *arguments: object) -> str:
    done = run_command(release, *arguments)
    assert done.returncode == 0, done.stderr
    return done.stdout


@contextmanager
def mounted(release: Release, url: str, directory: Path) -> Iterator[Path]:
    directory.mkdir()
    try:
        with background_process([*release.program, "mount", "--foreground", url, str(directory)]) as process:
            wait_until_mounted(directory, process)
            yield directory
    finally:
        subprocess.run(["fusermount3", "-uqz", directory], check=False)


class OldPrograms:
    """The previous release's programs, which are never restarted, and everything that they have written."""

    def __init__(self, release: Release, cluster: LocalCluster, standby_url: str, stack: ExitStack) -> None:
        secret = output_of(release, "token", "create", "app", "admin:/", "--s3", "--endpoint", cluster.url).strip()
        keys = {"aws_access_key_id": "app", "aws_secret_access_key": secret}
        s3 = boto3.client("s3", endpoint_url=cluster.url_of("s3"), region_name="us-east-1", **keys)
        self._s3: Any = stack.enter_context(closing(s3))
        self._s3.create_bucket(Bucket=BUCKET)
        self._s3.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})

        self._mount = stack.enter_context(mounted(release, cluster.url, cluster.dir.parent / "mount"))
        self._open_file = stack.enter_context((self._mount / "open").open("wb", buffering=0))

        replicate = [*release.program, "replicate", "run", "--from", cluster.url, "--to", standby_url]
        self.replicator = stack.enter_context(background_process(replicate))

        self._acknowledged = cluster.dir / "acknowledged"
        command = [sys.executable, "-P", str(PREVIOUS_CLIENT), cluster.url]
        output = stack.enter_context(self._acknowledged.open("w"))
        self._library = stack.enter_context(
            background_process(command, env=release.environment, stdin=subprocess.PIPE, stdout=output)
        )
        self._files: dict[str, bytes] = {"/open": b""}
        self._versions: dict[str, bytes] = {}

    def work(self, stage: str) -> None:
        """Write through each program, and read all versions so far."""
        data = random.Random(stage).randbytes(CHUNKED_BYTES)
        self._use_gateway(stage, data)
        self._use_mount(stage, data)
        goal = len(self._library_paths()) + 2
        wait_until("the library", lambda: len(self._library_paths()) >= goal or self._library.poll() is not None)
        assert self._library.poll() is None

    def _use_gateway(self, stage: str, data: bytes) -> None:
        key = {"Bucket": BUCKET, "Key": "dir/key"}
        self._versions[self._s3.put_object(**key, Body=data, IfNoneMatch="*")["VersionId"]] = data
        self._s3.copy_object(Bucket=BUCKET, Key=stage, CopySource=key)
        self._files[f"/{BUCKET}/{stage}"] = data
        upload = key | {"UploadId": self._s3.create_multipart_upload(**key)["UploadId"]}
        part = {"PartNumber": 1, "ETag": self._s3.upload_part(**upload, PartNumber=1, Body=data[::-1])["ETag"]}
        completed = self._s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
        self._versions[completed["VersionId"]] = data[::-1]
        self._s3.delete_object(**key)
        assert "CommonPrefixes" not in self._s3.list_objects_v2(Bucket=BUCKET, Delimiter="/")
        for version_id, expected in self._versions.items():
            assert self._s3.get_object(**key, VersionId=version_id)["Body"].read() == expected

    def _use_mount(self, stage: str, data: bytes) -> None:
        (self._mount / "draft").write_bytes(data)
        (self._mount / "draft").replace(self._mount / "saved")
        self._files["/saved"] = data
        self._open_file.write(stage.encode())
        os.fsync(self._open_file.fileno())
        self._files["/open"] += stage.encode()
        copy = self._mount / BUCKET / stage
        wait_until("the mount to see the gateway's file", copy.exists)
        assert copy.read_bytes() == data

    def _library_paths(self) -> list[str]:
        return self._acknowledged.read_text().splitlines()

    def stop_writing(self) -> dict[str, str]:
        """Return the digest of every file that must exist."""
        self._open_file.close()
        self._library.communicate(timeout=WAIT_S_MAX)
        assert self._library.returncode == 0
        files = self._files | {path: path.encode() for path in self._library_paths()}
        return {path: hashlib.sha256(data).hexdigest() for path, data in files.items()}


def restart_behind_the_log(cluster: LocalCluster, node: str, release: Release | None) -> None:
    """Restart a follower with ``release``, or else this code, after it has missed more than the leader's log holds."""
    cluster.stop(node)
    logged = len(cluster.log_path(node).read_text())
    journals = [cluster.data_dir(other) / "journal" for other in cluster.nodes if other != node]
    with cluster.client() as fs:
        fs.write("/filler", b"the first missed entry")
        needed = [segment for journal in journals for segment in journal.glob("*.segment")]

        def fill_log() -> bool:
            for _ in range(FILLERS_PER_ROUND):
                fs.write("/filler", os.urandom(FILLER_BYTES))
            return not any(segment.exists() for segment in needed)

        wait_until("the others to drop the missed entries", fill_log)
        fs.remove("/filler")
    cluster.start(node, program=release and release.program)
    wait_until("a state transfer", lambda: TRANSFER_MESSAGE in cluster.log_path(node).read_text()[logged:])


def upgrade(cluster: LocalCluster, name: str) -> None:
    cluster.stop(name)
    cluster.start(name)


def transfer_leadership(cluster: LocalCluster, target: str) -> None:
    def try_transfer() -> bool:
        with cluster.client() as fs, suppress(Unavailable, UnknownOutcome):
            fs.admin.cluster.transfer(target)
        return cluster.leader() == target

    wait_until(f"{target} to lead", try_transfer)


def active_formats(cluster: LocalCluster) -> set[int]:
    return {status_of(url)["format"] for url in cluster.node_urls.values()}


def wait_for_files(cluster: LocalCluster, node: str, digests: dict[str, str]) -> None:
    def has_files() -> bool:
        with suppress(NotFound):  # the replicator has removed a listed file
            return read_digests(fs) == digests
        return False

    with cluster.client(cluster.node_urls[node]) as fs:
        wait_until(f"all files on {node} of {cluster.dir.name}", has_files)


def test_nodes_serve_in_the_format_of_the_previous_release() -> None:
    assert SERVED_FORMAT_MIN == PREVIOUS, "after a release, raise it, and delete the comparisons with older formats"


@pytest.mark.skipif(FORMAT_VERSION == PREVIOUS, reason="the data format has not changed since the previous release")
def test_rolling_upgrade_under_the_programs_of_the_previous_release(tmp_path: Path) -> None:
    skip_unless_mountable()
    old = extract_release(PREVIOUS, tmp_path / "old")
    cluster = LocalCluster(3, tmp_path / "source", s3=True, **SHORT_LOG, **NO_ELECTIONS)
    standby = LocalCluster(1, tmp_path / "standby")
    standby_url = standby.node_urls["n1"]
    with ExitStack() as stack:
        for site, names in ((cluster, cluster.servers), (standby, standby.nodes)):
            stack.callback(print_logs, site)
            stack.callback(site.down)
            for name in names:
                site.start(name, wait=False, program=old.program)
        cluster.wait_ready()
        standby.wait_ready()
        programs = OldPrograms(old, cluster, standby_url, stack)
        programs.work("before")

        last = cluster.leader()
        first, second = (node for node in cluster.nodes if node != last)
        restart_behind_the_log(cluster, first, None)
        transfer_leadership(cluster, first)
        programs.work("new leader")
        upgrade(cluster, second)
        restart_behind_the_log(cluster, second, old)
        programs.work("downgraded follower")
        upgrade(cluster, second)
        assert active_formats(cluster) == {PREVIOUS}
        upgrade(cluster, last)
        wait_until("the switch", lambda: active_formats(cluster) == {FORMAT_VERSION})
        programs.work("new format")
        upgrade(cluster, "frontend")
        programs.work("new frontend")

        digests = programs.stop_writing()
        wait_caught_up(cluster)
        with cluster.client() as fs:
            assert read_digests(fs) == digests
        wait_for_files(standby, "n1", digests)

        upgrade(standby, "n1")
        with cluster.client() as fs:
            fs.remove("/saved")
        del digests["/saved"]
        wait_for_files(standby, "n1", digests)
        assert programs.replicator.poll() is None
        programs.replicator.terminate()
        done = run_raftfs(cluster, "replicate", "run", "--to", standby_url, "--once")
        assert done.returncode == 0, done.stderr

        output_of(old, "backup", "create", tmp_path / "backup", "--endpoint", cluster.url)
        with closing(backup.open_source(tmp_path / "backup")) as saved:
            report = backup.verify(saved)
        assert {one.kind for one in report.findings} == {"incomplete"}  # there is no key for the credentials
        assert [one.files for one in report.backups] == [len(digests)]

        cluster.stop(last)
        downgrade = run_command(old, "node", "run", "--config", cluster.dir / last / "raftfs.toml")
        assert downgrade.returncode == exit_codes.INCOMPATIBLE_FORMAT, downgrade.stderr
