"""The backups, standbys and bucket replicas of every release stay usable, without an intermediate release."""

import base64
import hashlib
import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftfs.client import AsyncClient
from raftfs.copying import backup
from raftfs.errors import Forbidden
from raftfs.testing import LocalCluster
from tests.copying.replication.fake_s3_provider import FakeS3Provider, S3Object, running_provider
from tests.support.clusters import run_raftfs
from tests.system.upgrades.crashed_clusters import (
    FIRST_FORMAT_WITH_REPLICATION,
    Recording,
    aws_environment,
    formats,
    print_logs,
    read_digests,
    source_cluster,
    standby_cluster,
    start_nodes,
)


@pytest.fixture
def recording(format: int, tmp_path: Path) -> Recording:
    return Recording.extract(format, tmp_path / "recording")


@pytest.fixture
def source(recording: Recording, tmp_path: Path) -> Iterator[LocalCluster]:
    """The recorded cluster, which has changed since its copies were made."""
    cluster = source_cluster(tmp_path / "source")
    recording.install("lagging", cluster)
    try:
        start_nodes(cluster, cluster.nodes)
        yield cluster
    finally:
        cluster.down()
        print_logs(cluster)


@pytest.fixture
def standby(recording: Recording, tmp_path: Path) -> Iterator[LocalCluster]:
    cluster = standby_cluster(tmp_path / "standby")
    recording.install("standby", cluster)
    try:
        cluster.start("n1")
        yield cluster
    finally:
        cluster.down()
        print_logs(cluster)


@pytest.fixture
def provider(recording: Recording, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeS3Provider]:
    with running_provider() as provider:
        for key, stored in json.loads((recording.folder / "bucket.json").read_text()).items():
            provider.objects[key] = S3Object(base64.b64decode(stored["data"]), stored["headers"], stored["etag"])
        for name, value in aws_environment(provider.url).items():
            monkeypatch.setenv(name, value)
        yield provider


def replicate(cluster: LocalCluster, *arguments: str) -> None:
    done = run_raftfs(cluster, "replicate", *arguments)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("format", formats())
async def test_backup_restores_and_its_directory_takes_further_ones(
    recording: Recording, source: LocalCluster, tmp_path: Path
) -> None:
    directory = recording.folder / "backup"
    async with AsyncClient(source.node_urls["n1"]) as client:
        await backup.create(client, directory, secrets=False)
    with closing(backup.open_source(directory)) as saved:
        assert backup.verify(saved).findings == []
        recorded_name = min(saved.names(), key=lambda name: int(name.rpartition("-r")[2]))
        (new_name,) = set(saved.names()) - {recorded_name}
        for name, moment in ((recorded_name, "copied"), (new_name, "lagging")):
            with LocalCluster(1, tmp_path / moment) as restored, restored.client() as fs:
                async with AsyncClient(restored.url) as client:
                    await backup.restore(client, saved, name=name, secrets=False)
                assert read_digests(fs) == recording.facts(moment)["digests"]
                assert fs.stat("/unchanged/chunk").metadata["name"] == "chunk"


@pytest.mark.parametrize("format", formats(in_ci=[4], first=FIRST_FORMAT_WITH_REPLICATION))
def test_standby_continues_where_it_stopped(recording: Recording, source: LocalCluster, standby: LocalCluster) -> None:
    url = standby.node_urls["n1"]
    with standby.client(url) as fs:
        assert read_digests(fs) == recording.facts("copied")["digests"]
        unchanged = fs.stat("/unchanged/chunk")
        replicate(source, "run", "--from", source.node_urls["n1"], "--to", url, "--once")
        assert read_digests(fs) == recording.facts("lagging")["digests"]
        assert fs.stat("/unchanged/chunk").contents_revision == unchanged.contents_revision


@pytest.mark.parametrize("format", formats(first=FIRST_FORMAT_WITH_REPLICATION))
def test_standby_is_promoted_without_its_source(recording: Recording, standby: LocalCluster) -> None:
    url = standby.node_urls["n1"]
    with standby.client(url) as fs:
        with pytest.raises(Forbidden, match="standby"):
            fs.write("/new", b"too early")
        replicate(standby, "promote", "--to", url)
        assert read_digests(fs) == recording.facts("copied")["digests"]
        fs.write("/new", b"promoted")


@pytest.mark.parametrize("format", formats(in_ci=[4], first=FIRST_FORMAT_WITH_REPLICATION))
def test_bucket_replica_continues_where_it_stopped(
    recording: Recording, source: LocalCluster, provider: FakeS3Provider
) -> None:
    for options in ([], ["--compare"]):
        replicate(source, "run", "--from", source.node_urls["n1"], "--to", "s3://copy", "--once", *options)
        digests = {path: hashlib.sha256(data).hexdigest() for path, data in provider.files.items()}
        assert digests == recording.facts("lagging")["digests"]
        assert [key for key, _ in provider.written if key.startswith("unchanged/")] == []
