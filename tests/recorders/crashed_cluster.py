"""Records a crashed cluster, its backup, its standby and its replica in an S3 bucket, all written by the code of a
release. ``tests/system/upgrades/crashed_clusters.py`` describes the archive.

usage: python -m tests.recorders.crashed_cluster FORMAT...
"""

import base64
import hashlib
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from raftfs.testing import LocalCluster
from tests.copying.replication.fake_s3_provider import S3Request, running_provider
from tests.recorders.release_data import without_owner
from tests.support.clusters import wait_caught_up, wait_until
from tests.support.http_requests import status_of
from tests.support.next_release import Release
from tests.support.releases import extract_release
from tests.system.upgrades.crashed_clusters import (
    FIRST_FORMAT_WITH_REPLICATION,
    archive_path,
    aws_environment,
    source_cluster,
    standby_cluster,
)

OLD_CLIENT = Path(__file__).with_name("old_client.py")
# Release 0.3.0 needs this constant, which some builds of Python lack.
_SOCKET_OPTION = "import socket\nsocket.TCP_NOTSENT_LOWAT = 25\n"


@contextmanager
def running(cluster: LocalCluster, release: Release, format: int) -> Iterator[LocalCluster]:
    try:
        for node in cluster.nodes:
            cluster.start(node, wait=False, program=release.program)
        cluster.wait_ready()
        urls = cluster.node_urls.values()
        wait_until("the release's format", lambda: all(status_of(url)["format"] == format for url in urls))
        yield cluster
    finally:
        cluster.down()


@contextmanager
def paused(cluster: LocalCluster, node: str) -> Iterator[Path]:
    """Yield the data directory in the state that a crash would leave."""
    cluster.pause(node)
    try:
        yield cluster.data_dir(node)
    finally:
        cluster.resume(node)


def copy_data_directory(source: Path, target: Path, *omitted: str) -> None:
    """The reserve is only allocated space, which a node allocates again."""
    shutil.copytree(source, target, ignore=shutil.ignore_patterns("reserve", *omitted), dirs_exist_ok=True)


def add_missing_digest(request: S3Request) -> None:
    """The provider requires a header that release 0.1.2 does not send."""
    if "Content-MD5" not in request.headers:
        request.headers["Content-MD5"] = base64.b64encode(hashlib.md5(request.body).digest()).decode()


class Recorder:
    def __init__(self, release: Release, cluster: LocalCluster, client: subprocess.Popen[str], output: Path) -> None:
        self._release = release
        self._cluster = cluster
        self._client = client
        self._output = output

    def write(self, step: str) -> dict[str, Any]:
        print(step, file=self._client.stdin, flush=True)
        return json.loads(self._client.stdout.readline())

    def run_command(self, *arguments: object, **variables: str) -> None:
        environment = os.environ | {"RAFTFS_ENDPOINTS": self._cluster.node_urls["n1"]} | variables
        subprocess.run([*self._release.program, *map(str, arguments)], env=environment, check=True)

    def record_standby(self, standby: LocalCluster) -> None:
        self.run_command("follow", "--to", standby.node_urls["n1"], "--once")
        standby.kill("n1")
        copy_data_directory(standby.data_dir("n1"), self._output / "standby/n1")

    def record_bucket(self) -> None:
        with running_provider() as provider:
            provider.rule = add_missing_digest
            self.run_command("follow", "--to", "s3://copy", "--once", **aws_environment(provider.url))
        objects = {
            key: {"data": base64.b64encode(stored.data).decode(), "headers": stored.headers, "etag": stored.etag}
            for key, stored in provider.objects.items()
        }
        (self._output / "bucket.json").write_text(json.dumps(objects, indent=1))

    def record_power_cut(self, image: str, steps: tuple[str, str]) -> dict[str, Any]:
        """A node syncs its log, but not its database, so a power cut takes the database back to an earlier commit. That
        of n1 loses both steps, and that of n2 the second."""
        survivors = ("n1", "n2")
        for node, step in zip(survivors, steps, strict=True):
            with paused(self._cluster, node) as data_dir:
                (self._output / image / node).mkdir(mode=0o700, parents=True)
                for item in data_dir.glob("state.db*"):
                    item.copy_into(self._output / image / node, preserve_metadata=True)
            facts = self.write(step)
        for node in survivors:
            with paused(self._cluster, node) as data_dir:
                copy_data_directory(data_dir, self._output / image / node, "state.db*")
        copy_data_directory(self._cluster.data_dir("n3"), self._output / image / "n3")
        return facts


def record(format: int, folder: Path) -> Path:
    release = extract_release(format, folder / "release")
    (release.folder / "sitecustomize.py").write_text(_SOCKET_OPTION)
    output = folder / "output"
    output.mkdir()
    with ExitStack() as stack:
        cluster = stack.enter_context(running(source_cluster(folder / "source"), release, format))
        command = [sys.executable, "-P", OLD_CLIENT, cluster.node_urls["n1"]]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        client = stack.enter_context(subprocess.Popen(command, env=release.environment, text=True, **pipes))
        recorder = Recorder(release, cluster, client, output)
        facts = {"copied": recorder.write("begin")}
        recorder.run_command("backup", "create", output / "backup")
        if format >= FIRST_FORMAT_WITH_REPLICATION:
            with running(standby_cluster(folder / "standby"), release, format) as standby:
                recorder.record_standby(standby)
            recorder.record_bucket()
        wait_caught_up(cluster)
        cluster.kill("n3")
        facts["lagging"] = recorder.record_power_cut("lagging", ("a", "b"))
        recorder.write("fill")
        facts["compacted"] = recorder.record_power_cut("compacted", ("c", "d"))
    (output / "facts.json").write_text(json.dumps(facts, indent=1))
    return output


def main() -> None:
    for format in map(int, sys.argv[1:]):
        with tempfile.TemporaryDirectory() as name:
            output = record(format, Path(name))
            with tarfile.open(archive_path(format), "x:xz") as archive:
                for item in sorted(output.iterdir()):
                    archive.add(item, item.name, filter=without_owner)


if __name__ == "__main__":
    main()
