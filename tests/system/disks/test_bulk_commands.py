"""The log does not wait for the disk reads of a bulk command, and no request waits for those of a follower."""

import hashlib
import os
import resource
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import urllib3

import raftfs
from raftfs import limits
from raftfs.common.buckets import BucketConfiguration
from raftfs.common.disk import portability
from raftfs.common.disk.cache_probe import sample_uncached_pages
from raftfs.common.http import header_names
from raftfs.server.state import commands as c
from raftfs.server.state.rehearsal import Rehearser
from raftfs.testing import LocalCluster
from tests.fault_injection.slow_disk import CLOUD_VOLUME, FAST, HARD_DISK, SlowDisk
from tests.server.state.driver import Driver
from tests.support.clusters import NO_ELECTIONS
from tests.support.polling import wait_for
from tests.support.slow_disks import run_cluster_on_slow_disks, slow_disk

PATHS = [f"/b/{hashlib.sha256(str(number).encode()).hexdigest()}" for number in range(3000)]
METADATA = {"note": "x" * 900}
YEAR_MS = 365 * 86_400_000

Setup = tuple[LocalCluster, dict[str, SlowDisk]]


def deletion_of(paths: list[str], **options: str) -> c.DeleteKeys:
    return c.DeleteKeys([c.KeyDeletion(path, **options) for path in paths])


def test_rehearsed_command_is_applied_from_the_cache(tmp_path: Path) -> None:
    with slow_disk(tmp_path / "disk") as disk, Driver(disk.path / "state.db") as driver:
        for first in range(3):
            writes = [c.CommitFile(path, 0, b"", metadata=METADATA, parents=True) for path in PATHS[first::3]]
            driver.do(c.Transaction([], writes))

        def check(command: c.Command) -> None:
            driver.reopen()  # empties SQLite's cache
            driver.do(c.Transaction([], []))
            rehearser = Rehearser.open(driver.path)
            database, _ = driver.machine.descriptors
            portability.drop_page_cache(database)
            os.posix_fadvise(database, 0, 0, os.POSIX_FADV_RANDOM)  # readahead would load all of a small database
            assert sample_uncached_pages(driver.machine.descriptors)
            envelope = c.encode(c.Envelope(command, driver.now_ms))
            before = disk.counters()
            rehearser.rehearse(envelope, lambda: False)
            assert (disk.counters() - before).reads > 10
            blocks = resource.getrusage(resource.RUSAGE_THREAD).ru_inblock
            (result,) = driver.apply_entry(envelope)
            assert result.code is c.Code.OK
            read_bytes = 512 * (resource.getrusage(resource.RUSAGE_THREAD).ru_inblock - blocks)
            assert read_bytes <= 4 * 4096  # the file system reads its own blocks when the WAL grows

        check(deletion_of(PATHS[0::50]))
        check(c.Transaction([], [c.Rename(path, f"{path}.old") for path in PATHS[1::50]]))
        check(c.Transaction([], [c.Undelete(path) for path in PATHS[0::100]]))
        driver.now_ms += YEAR_MS
        check(c.Prune())
        driver.do(c.ConfigureBucket("/b", ["versioning"], BucketConfiguration(versioning="Enabled")))
        check(deletion_of(PATHS[2::50]))
        check(deletion_of([f"{path}.missing" for path in PATHS[3::50]]))
        check(deletion_of(PATHS[4::50], version_id="null"))


@pytest.fixture(scope="module")
def filled(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Setup]:
    with run_cluster_on_slow_disks(tmp_path_factory.mktemp("bulk"), **NO_ELECTIONS) as (cluster, disks):
        with cluster.client() as fs:
            for first in range(6):
                with fs.transaction() as transaction:
                    for path in PATHS[first::6]:
                        transaction.write(path, b"", metadata=METADATA, parents=True)
            fs.write("/other", b"", ack="all")
        yield cluster, disks


def delete_keys(cluster: LocalCluster, paths: list[str], key: str, timeout_s: float = 60) -> urllib3.BaseHTTPResponse:
    url = f"{cluster.url_of(cluster.leader())}/v1/delete-keys"
    body = {"keys": [{"path": path} for path in paths]}
    headers = {"Idempotency-Key": key, "Raftfs-Timeout": str(timeout_s)}
    return urllib3.request("POST", url, json=body, headers=headers, retries=False, timeout=90)


def count_keys_per_command(cluster: LocalCluster) -> int:
    missing = [f"/b/missing{number}" for number in range(100)]
    return len(delete_keys(cluster, missing, str(time.monotonic())).json()["results"])


def cache_all_databases(cluster: LocalCluster, disks: dict[str, SlowDisk]) -> None:
    for node, disk in disks.items():
        disk.set_model(FAST)
        for path in cluster.data_dir(node).glob("state.db*"):
            path.read_bytes()
        disk.set_model(HARD_DISK)
    wait_for(lambda: count_keys_per_command(cluster) == 100)


def drop_cached_pages(cluster: LocalCluster, node: str) -> None:
    for name in ("state.db", "state.db-wal"):
        with (cluster.data_dir(node) / name).open("rb") as file:
            os.fsync(file.fileno())
            portability.drop_page_cache(file.fileno())


def evict_database(cluster: LocalCluster, leader: str) -> None:
    cold_keys = limits.DELETED_COLD_KEYS_MAX
    wait_for(lambda: drop_cached_pages(cluster, leader) or count_keys_per_command(cluster) == cold_keys)
    drop_cached_pages(cluster, leader)
    assert exists_on(cluster, leader, "/other")


def exists_on(cluster: LocalCluster, node: str, path: str) -> bool:
    status = urllib3.request("HEAD", f"{cluster.url_of(node)}/v1/files{path}", timeout=30).status
    assert status in (200, 404)
    return status == 200


def test_leader_proposes_nothing_until_it_has_the_pages(filled: Setup) -> None:
    cluster, disks = filled
    leader = cluster.leader()
    paths = PATHS[0::30]
    cache_all_databases(cluster, disks)
    evict_database(cluster, leader)
    with disks[leader].hold("read"):
        response = delete_keys(cluster, paths, "retried", timeout_s=1)
        assert (response.status, response.json()["outcome"]) == (503, "not_applied")
        assert exists_on(cluster, leader, "/other")
    assert exists_on(cluster, leader, paths[0])

    results = delete_keys(cluster, paths, "retried").json()["results"]
    cache_all_databases(cluster, disks)
    assert delete_keys(cluster, paths, "retried").json()["results"] == results
    assert [path for path in paths if exists_on(cluster, leader, path)] == paths[len(results) :]


def test_uncached_cloud_volume_is_not_cold(filled: Setup) -> None:
    cluster, disks = filled
    leader = cluster.leader()
    cache_all_databases(cluster, disks)
    evict_database(cluster, leader)
    disks[leader].set_model(CLOUD_VOLUME)
    wait_for(lambda: drop_cached_pages(cluster, leader) or count_keys_per_command(cluster) == 100)


def test_no_request_waits_for_a_cold_follower(filled: Setup) -> None:
    cluster, disks = filled
    follower = next(node for node in cluster.nodes if node != cluster.leader())
    url = cluster.url_of(follower)
    paths = PATHS[1::30]
    cache_all_databases(cluster, disks)
    cluster.stop(follower)  # empties SQLite's cache
    cluster.start(follower)
    with cluster.client() as fs:
        fs.admin.cluster.wait(timeout=60)
        fs.write("/other", b"old", ack="all")
        assert urllib3.request("GET", f"{url}/v1/files/other").data == b"old"
        drop_cached_pages(cluster, follower)
        with disks[follower].hold("read"):
            assert len(delete_keys(cluster, paths, "late").json()["results"]) == len(paths)
            fs.write("/other", b"new")
            fs.mkdir("/empty")
            fs.rename("/empty", "/renamed")

            def get(target: str, **headers: str) -> urllib3.BaseHTTPResponse:
                return urllib3.request("GET", url + target, headers=headers, retries=False, timeout=60)

            assert get("/v1/files/other").data == b"new"
            assert get(f"/v1/files{paths[0]}").status == 404
            assert get("/v1/dirs/renamed").status == 200
            with raftfs.Client([url]) as only_follower:
                assert {only_follower.read("/other") for _ in range(50)} == {b"new"}  # also in frames
            # Frontends, gateways and watchers have other nodes to try.
            assert get("/v1/files/other", **{str(header_names.FORWARDED): "1"}).status == 503
            assert get("/v1/local-reads/barrier").status == 503
            assert get("/v1/watch").status == 503
    wait_for(lambda: get("/v1/files/other", **{str(header_names.FORWARDED): "1"}).data == b"new")
