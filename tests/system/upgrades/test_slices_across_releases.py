"""Slices of renamed files, between this release and the real code of releases that confused the kinds of revisions."""

import random
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from raftfs import Client, Progress, Slice, errors, limits
from raftfs.testing import LocalCluster
from tests.support.next_release import Release
from tests.support.releases import extract_release
from tests.system.upgrades.gateway_clients import s3_client

OLD = random.Random(1).randbytes(limits.CHUNK_BYTES) * (limits.CLIENT_COMPARED_BYTES_MIN // limits.CHUNK_BYTES)
NEW = OLD[::-1]


@pytest.fixture(scope="module", params=[5, pytest.param(4, marks=pytest.mark.deep)])
def old(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Release:
    return extract_release(request.param, tmp_path_factory.mktemp("old"))


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, dir=tmp_path / "cluster", s3=True) as started:
        yield started


def replace_by_rename(fs: Client, path: str, old: bytes, new: bytes) -> None:
    fs.write(path, old, parents=True)
    fs.write(f"{path}.tmp", new)
    fs.rename(f"{path}.tmp", path, replace=True)


def test_old_client_and_gateway_never_store_the_replaced_file(
    old: Release, cluster: LocalCluster, tmp_path: Path
) -> None:
    def run_old(*arguments: str) -> bytes:
        return subprocess.run([*old.program, "-e", cluster.url, *arguments], capture_output=True, check=True).stdout

    with cluster.client() as fs:
        replace_by_rename(fs, "/image", OLD, NEW)
        (tmp_path / "image").write_bytes(NEW + b"changed")
        run_old("put", str(tmp_path / "image"), "/image")
        assert fs.read("/image", stop=100) == NEW[:100]
        assert fs.read("/image") == NEW + b"changed"

        replace_by_rename(fs, "/bucket/conf", b"old", b"new")
        assert run_old("cat", "/bucket/conf", "--revision", str(fs.stat("/bucket/conf").revision)) == b"old"
        cluster.stop("s3")
        cluster.start("s3", program=old.program)
        s3 = s3_client(cluster)
        with pytest.raises(ClientError, match="ambiguous"):
            s3.copy_object(Bucket="bucket", Key="copy", CopySource="bucket/conf")
        assert not fs.exists("/bucket/copy")
        fs.write("/bucket/conf", b"newer")
        s3.copy_object(Bucket="bucket", Key="copy", CopySource="bucket/conf")
        assert fs.read("/bucket/copy") == b"newer"


def test_new_client_checks_versions_itself_for_an_old_server(old: Release, tmp_path: Path) -> None:
    cluster = LocalCluster(nodes=1, dir=tmp_path / "cluster")
    try:
        for name in (*cluster.nodes, "frontend"):
            cluster.start(name, wait=False, program=old.program)
        cluster.wait_ready()
        with cluster.client() as fs:
            replace_by_rename(fs, "/conf", b"old", b"new")
            version = fs.stat("/conf").revision
            with pytest.raises(errors.Conflict, match=f"expects version {version}"):
                fs.compose("/copy", [Slice("/conf", revision=version, version=version)])
            assert not fs.exists("/copy")
            with fs.transaction() as tx:
                tx.compose("/copy", [Slice("/conf", version=version)])
            assert fs.read("/copy") == b"new"

            replace_by_rename(fs, "/image", OLD, NEW)
            fs.admin.cluster.wait(timeout=60)  # a delta upload needs a leader that has checked its chunks
            (tmp_path / "image").write_bytes(NEW + b"changed")
            reports: list[Progress] = []
            fs.put(tmp_path / "image", "/image", progress=reports.append)
            assert fs.read("/image", stop=100) == NEW[:100]
            assert fs.read("/image") == NEW + b"changed"
            assert reports[-1].resumed_bytes == len(NEW)
    finally:
        cluster.down()
