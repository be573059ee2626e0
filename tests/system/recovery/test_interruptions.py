"""A backup, a restore, a standby and an import are complete when repeated after a kill or after a full disk."""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from raftfs import LocalCluster
from raftfs.common.net.tokens import HOLD_PREFIX
from tests.support.clusters import wait_until
from tests.support.counting_relay import CountingRelay
from tests.support.host_resources import MIB, fill_disk
from tests.support.issuer import Issuer
from tests.support.small_disks import DISK_BYTES, small_disk
from tests.system.recovery.exclusions import AFTER_BUCKET_RESTORE, AFTER_IMPORT, AFTER_RECOVERY
from tests.system.recovery.procedures import Command, Operator
from tests.system.recovery.responses import Responses
from tests.system.recovery.s3_applications import BUCKETS
from tests.system.recovery.s3_recording import record_buckets
from tests.system.recovery.sites import MinioSite, RaftfsSite, create_key, empty_cluster, minio_site, raftfs_site

pytestmark = pytest.mark.deep

ARCHIVE_KEYS = 60
FREE_BYTES = 16 * MIB  # about half of what is copied
REQUEST_BYTES = (2_000, 4_000, 5_000)
"""After how many bytes of requests each run of a backup is killed."""
UPLOAD_BYTES = (5_000, 100_000, 4 * MIB, 9 * MIB, 9 * MIB)
"""The same for the commands that write to a cluster."""


class Source(NamedTuple):
    site: RaftfsSite | MinioSite
    recorded: Responses


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory, issuer: Issuer) -> Iterator[Source]:
    with raftfs_site(tmp_path_factory.mktemp("source"), issuer) as site:
        site.first_round()
        site.application.write_archive(ARCHIVE_KEYS)
        site.second_round()
        yield Source(site, site.record(site.cluster))


@pytest.fixture(scope="module")
def minio(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Source]:
    with minio_site(tmp_path_factory.mktemp("source") / "minio") as site:
        site.first_round()
        site.application.write_archive(ARCHIVE_KEYS)
        site.second_round()
        yield Source(site, site.record(site.url))


@pytest.fixture
def target(tmp_path: Path, issuer: Issuer) -> Iterator[LocalCluster]:
    """An empty cluster on a small disk."""
    data = tmp_path / "target/n1/data"
    data.mkdir(parents=True)
    with small_disk(data, 2 * DISK_BYTES), empty_cluster(tmp_path / "target", issuer) as cluster:
        yield cluster


@pytest.fixture
def operator(tmp_path: Path) -> Iterator[Operator]:
    """An operator whose backups are on a small disk."""
    disk = tmp_path / "disk"
    disk.mkdir()
    with small_disk(disk, DISK_BYTES):
        yield Operator(disk / "operator")


def kill_after(budget: int, command: Command, cluster: LocalCluster) -> None:
    """Start the command, and kill it when it has sent ``budget`` bytes to the cluster."""
    log = command.home / "killed.log"
    with CountingRelay(cluster.url) as relay:
        relay.hold_after(budget)
        with command.through(relay.url, cluster).start(log) as process:
            try:
                wait_until("the command's requests", lambda: relay.held.is_set() or process.poll() is not None)
                assert process.poll() is None, f"it exited before {budget} bytes: {log.read_text()}"
            finally:
                process.kill()


@contextmanager
def nearly_full(directory: Path) -> Iterator[None]:
    ballast = fill_disk(directory)
    os.truncate(ballast, ballast.stat().st_size - FREE_BYTES)
    yield
    ballast.unlink()


def run_out_of_space(command: Command, cluster: LocalCluster) -> None:
    """Check that the command fails and names the cause, and then free the space."""
    with nearly_full(cluster.data_dir("n1")):
        done = command.attempt()
        assert done.returncode != 0, done.stdout
        assert "accepts no new data" in done.stderr, done.stderr
        assert "Traceback" not in done.stderr, done.stderr
    with cluster.client() as root:
        wait_until("the node to notice the free space", lambda: not root.admin.cluster.status().members[0].full)


def wait_for_space(command: Command, cluster: LocalCluster) -> None:
    """Check that a replicator names the cause, and finishes by itself once there is space."""
    log = command.home / "full.log"
    with ExitStack() as stack:
        with nearly_full(cluster.data_dir("n1")):
            process = stack.enter_context(command.start(log))
            stack.callback(process.kill)
            wait_until("the warning", lambda: "the target is full" in log.read_text() or process.poll() is not None)
            assert process.poll() is None, log.read_text()
        wait_until("the replicator to finish", lambda: process.poll() is not None)
    assert process.returncode == 0, log.read_text()


def expire_temporary_snapshots(cluster: LocalCluster) -> None:
    """A killed replicator leaves the snapshots that pin its revisions, which would expire after some minutes."""
    with cluster.client() as root:
        for snapshot in root.snapshots.list():
            if snapshot.name.startswith(HOLD_PREFIX):
                assert snapshot.expires_ms is not None
                root.snapshots.delete(snapshot.name)


def kill_halfway(command: Command, cluster: LocalCluster) -> None:
    for budget in UPLOAD_BYTES:
        kill_after(budget, command, cluster)


interruptions = pytest.mark.parametrize("interrupt", [kill_halfway, run_out_of_space])


@interruptions
def test_interrupted_backup_and_restore(source: Source, target: LocalCluster, operator: Operator, interrupt) -> None:
    create = operator.create_backup(source.site.cluster)
    disk = operator.backups.parent
    if interrupt is kill_halfway:
        for budget in REQUEST_BYTES:
            kill_after(budget, create, source.site.cluster)
    else:
        with nearly_full(disk):
            done = create.attempt()
            assert done.returncode != 0, done.stdout
            assert "no space left on the local disk" in done.stderr, done.stderr
            assert "Traceback" not in done.stderr, done.stderr
    assert operator.restore_backup(target).attempt().returncode != 0, "an unfinished backup was restored"
    create.run()
    operator.verify_backups().run()

    interrupt(operator.restore_backup(target), target)
    operator.restore_backup(target).run()
    operator.resume_rules(target).run()
    source.recorded.assert_same(source.site.record(target), AFTER_RECOVERY)


@interruptions
def test_interrupted_restore_of_buckets(source: Source, target: LocalCluster, operator: Operator, interrupt) -> None:
    site = source.site
    operator.create_backup(site.cluster).run()
    with target.client() as root:
        root.write("/other/file", b"stays", parents=True)
        owner = create_key(root, "owner", "admin:/")

    restore = operator.restore_buckets(target, BUCKETS)
    interrupt(restore, target)
    restore.run()
    operator.resume_rules(target).run()
    recorded = record_buckets(site.cluster.url_of("s3"), site.owner, BUCKETS)
    recorded.assert_same(record_buckets(target.url_of("s3"), owner, BUCKETS), AFTER_BUCKET_RESTORE)
    s3 = owner.client(target.url_of("s3"))
    assert s3.get_object(Bucket="other", Key="file")["Body"].read() == b"stays"
    for version in site.application.stored.values():
        assert s3.get_object(**version.address)["Body"].read() == version.data


@interruptions
def test_interrupted_standby(source: Source, target: LocalCluster, operator: Operator, interrupt) -> None:
    catch_up = operator.catch_up(source.site.cluster, target)
    if interrupt is kill_halfway:
        for budget in (*UPLOAD_BYTES[:-1], MIB):  # its parallel uploads leave less for the last run
            kill_after(budget, catch_up, target)
        expire_temporary_snapshots(target)
        catch_up.run()
    else:
        wait_for_space(catch_up, target)
    assert "not replicated" not in operator.promote(target).run()
    operator.detach(target).run()
    source.recorded.assert_same(source.site.record(target), AFTER_RECOVERY)


@interruptions
def test_interrupted_import(minio: Source, target: LocalCluster, operator: Operator, interrupt) -> None:
    verify = operator.import_buckets(minio.site.url, target, "--verify")
    interrupt(operator.import_buckets(minio.site.url, target), target)
    assert verify.attempt().returncode == 1
    operator.import_buckets(minio.site.url, target).run()
    verify.run()
    operator.create_key(target).run()
    operator.resume_rules(target).run()
    minio.recorded.assert_same(minio.site.record(target.url_of("s3")), AFTER_IMPORT)
