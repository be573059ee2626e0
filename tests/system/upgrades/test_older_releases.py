"""Data stored by the real code of older releases survives a rolling upgrade to this release."""

import asyncio
import os
import random
import secrets
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest
import urllib3

import raftfs
from raftfs import Slice
from raftfs.client import AsyncClient
from raftfs.client.gateway_client import GatewayClient
from raftfs.compatibility.formats import Since
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.copying import backup
from raftfs.copying.replication import follow
from raftfs.errors import NoSuchRoute, StorageFull, UpgradeUnfinished
from raftfs.testing import LocalCluster
from tests.copying.backup.builders import read_local_files
from tests.copying.portable.conftest import Clusters, clusters
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.support.clusters import NO_ELECTIONS, wait_caught_up, wait_until
from tests.support.http_requests import status_of
from tests.support.releases import RELEASES, extract_release
from tests.support.small_disks import DISK_BYTES, small_disk
from tests.support.stages import quick_first
from tests.system.upgrades.versioned_traffic import BUCKET, KEY_NAME, versioned_traffic

__all__ = ["clusters"]

FORMATS = [pytest.param(format, marks=pytest.mark.deep if format < 5 else ()) for format in RELEASES]
"""The formats of all releases. CI runs only those since 0.2.0."""
SHORT_PERIODS = {"collect_period_s": 2, "backfill_period_s": 1, "chunk_grace_s": 5}


async def delete_bucket_policy(fs) -> None:
    async with GatewayClient._from_options(fs.options) as store:
        await store.buckets.set_policy("bucket", None)


async def copy_through_old_frontend(url: str, folder: Path) -> None:
    """Backups, restores and replication continue without the features that the frontend cannot report."""
    async with (
        InProcessCluster(folder / "standby", nodes=1, cluster_id="standby") as other,
        AsyncClient(url) as source,
        AsyncClient(other.urls[0]) as target,
    ):
        await follow(source, target, ["/small"], extras=["settings"], once=True)
        assert await target.read("/small") == b"new"
        assert "the frontend is too old" in "".join((await backup.create(source, folder / "backup")).notes)
        with closing(backup.open_source(folder / "backup")) as saved:
            assert (await backup.restore_paths(source, saved, ["/small"])).same == 1


def check_old_nodes(fs, format: int) -> None:
    with pytest.raises(UpgradeUnfinished):  # a secret that looks generated would pass the checks of an older format
        fs.admin.tokens.create("chosen", s3=True, token="a1" * 20)
    for place in (fs.admin.cluster.placement, fs.admin.cluster.place) if format == 4 else ():
        with pytest.raises(UpgradeUnfinished):
            place(copies=2, witness="n3")


def check_old_frontend(fs, format: int, folder: Path) -> None:
    for report in (fs.admin.retention.show_all, fs.admin.lifecycle.list):
        with pytest.raises(UpgradeUnfinished, match="the frontend is too old"):
            report()
    with pytest.raises(UpgradeUnfinished, match="the frontend is too old"):
        asyncio.run(delete_bucket_policy(fs))
    if format == 4:
        asyncio.run(copy_through_old_frontend(fs.options.endpoints[0], folder))


def check_placement(fs, large: bytes, grown: bytes) -> None:
    assert fs.admin.cluster.place(copies=2).copies == 0  # so far, the upgrade has not changed the placement
    fs.admin.cluster.wait(timeout=60)
    assert (fs.read("/d/large"), fs.read("/copied/large"), fs.read("/grown")) == (large, large, grown)
    assert fs.admin.cluster.status().slots_short == 0


def check_forgetting(fs, newest: int) -> None:
    assert fs.history.delete("/small", newest).versions == [newest]
    assert fs.read("/small") == b"old"
    fs.write("/small", b"new", metadata={"by": "the first release"})
    written = fs.stat("/small")
    assert fs.set_metadata("/small", {"by": "this release"}).contents_revision == written.revision


def check_patches(fs, large: bytes, grown: bytes) -> None:
    for path, data in (("/d/large", large), ("/grown", grown)):  # patches over what the older release wrote
        fs.compose(path, [Slice(path, 0, 5), b"new", Slice(path, 8)])
        assert fs.read(path) == data[:5] + b"new" + data[8:]


@pytest.mark.parametrize("format", quick_first(1, reversed(RELEASES)))  # see also test_recorded_data.py
def test_data_of_an_older_release_is_intact_after_a_rolling_upgrade(format: int, tmp_path: Path) -> None:
    old = extract_release(format, tmp_path / "old")
    cluster = LocalCluster(nodes=3, dir=tmp_path / "cluster", **NO_ELECTIONS)
    large, grown = secrets.token_bytes(9_000_000), b"line\n" * 10_000
    try:
        for name in (*cluster.nodes, "frontend"):
            cluster.start(name, wait=False, program=old.program)
        cluster.wait_ready()
        with cluster.client() as fs, ExitStack() as upgrade:
            fs.write("/small", b"old")
            before = fs.write("/small", b"new", metadata={"by": "the first release"}).revision
            fs.write("/d/large", large, parents=True)
            for start in range(0, len(grown), 9_000):
                fs.append("/grown", grown[start : start + 9_000])
            fs.copy("/d", "/copied")
            fs.remove("/d/large")
            token = fs.admin.tokens.create("reader", ["reader:/"])
            first_attempt = commit_with_fixed_key(cluster)

            def check() -> None:
                if format >= 4:  # that format added a field to the fingerprint of transactions
                    assert commit_with_fixed_key(cluster) == first_attempt
                assert (fs.read("/small"), fs.read("/copied/large"), fs.read("/grown")) == (b"new", large, grown)
                assert fs.read("/small", revision=before - 1) == b"old"
                assert fs.stat("/small").metadata == {"by": "the first release"}
                listed = [entry.path for entry in fs.list("/", recursive=True) if BUCKET not in entry.path]
                assert listed == ["/copied", "/copied/large", "/d", "/grown", "/small"]
                assert [one.name for one in fs.admin.tokens.list() if one.name != KEY_NAME] == ["reader"]

            assert {status_of(url)["format"] for url in cluster.node_urls.values()} == {format}
            check()
            assert (fs.admin.retention.show_all(), fs.admin.lifecycle.list()) == ([], [])
            asyncio.run(delete_bucket_policy(fs))
            bookmark = fs.history.bookmark()
            assert (bookmark.timeline is None) == (format < 5)
            traffic = upgrade.enter_context(versioned_traffic(cluster, fs, old)) if format >= 5 else None
            for name in (*cluster.nodes, "frontend"):
                if name == "frontend":  # the nodes may use features that the old frontend cannot report
                    wait_until("the switch", lambda: fs.admin.cluster.status().format == FORMAT_VERSION)
                if traffic is not None:
                    traffic.write_through_both()
                elif name in cluster.nodes:
                    check_old_nodes(fs, format)
                else:
                    check_old_frontend(fs, format, tmp_path)
                cluster.stop(name)
                cluster.start(name)
                check()
                if name == "n2" and format < Since.FORGETTING:
                    with pytest.raises((UpgradeUnfinished, NoSuchRoute)):  # from a new leader, or an old one
                        fs.history.delete("/small", before)
            wait_until(
                "the switch",
                lambda: {status_of(url)["format"] for url in cluster.node_urls.values()} == {FORMAT_VERSION},
            )
            upgrade.close()  # checks every version ID
            assert fs.history.bookmark(bookmark).timeline is not None
            check_forgetting(fs, before)
            fs.trash.restore("/d/large")
            assert fs.read("/d/large") == large
            check_token(cluster, token)
            wait_caught_up(cluster)
            if format < 5:  # the placement has not changed since
                check_placement(fs, large, grown)
            check_patches(fs, large, grown)
    finally:
        cluster.down()


def commit_with_fixed_key(cluster: LocalCluster) -> int:
    """Return the transaction's revision. Each further call is a retry."""
    body = {"do": [{"op": "write", "path": "/once", "data": "eA=="}, {"op": "remove", "path": "/once"}]}
    response = urllib3.request(
        "POST",
        f"{cluster.url}/v1/transactions",
        json=body,
        headers={"Idempotency-Key": "once"},
        retries=urllib3.Retry(20, allowed_methods=None, status_forcelist=(502, 503, 504), backoff_factor=0.1),
    )
    assert response.status == 200, response.data
    return int(response.json()["revision"])


def check_token(cluster: LocalCluster, token: str) -> None:
    with raftfs.connect(cluster.url, token=token) as fs:
        assert fs.read("/small") == b"new"


@pytest.fixture(scope="module")
def current_cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1) as cluster:
        yield cluster


@pytest.mark.parametrize("format", FORMATS)
def test_command_of_an_older_release_works_with_this_release(
    format: int, current_cluster: LocalCluster, tmp_path: Path
) -> None:
    old = extract_release(format, tmp_path / "old")

    def run(*arguments: object) -> None:
        environment = {**os.environ, **current_cluster.environment}
        done = subprocess.run([*old.program, *map(str, arguments)], env=environment, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr

    path = f"/format-{format}"
    data = random.Random(format).randbytes(9_000_000)
    with current_cluster.client() as fs:
        fs.write(path, data)
        run("get", path, tmp_path / "file")
        assert (tmp_path / "file").read_bytes() == data
        changed = data[:5] + b"new" + data[8:]  # newer commands send only the changed chunk
        (tmp_path / "file").write_bytes(changed)
        run("put", tmp_path / "file", path)
        assert fs.read(path) == changed


@pytest.mark.parametrize("format", [one for one in FORMATS if one.values[0] < 6])  # later ones write the same format
async def test_backup_of_an_older_release_restores_and_its_prune_spares_newer_backups(
    format: int, tmp_path: Path, clusters: Clusters
) -> None:
    old = extract_release(format, tmp_path / "old")
    directory = tmp_path / "backups"
    first, second = (random.Random(seed).randbytes(100_000) for seed in (1, 2))

    async def run_old(*arguments: object) -> subprocess.CompletedProcess[str]:
        command = [*old.program, "backup", *map(str, arguments)]
        return await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, check=False)

    client = await clusters.start("a", auth=None)
    new = await clusters.start("b")
    await client.write("/docs/plan", first, parents=True)
    done = await run_old("create", directory, "--endpoint", client.options.endpoints[0])
    assert done.returncode == 0, done.stderr
    await client.buckets.set("docs", versioning="Enabled")
    for data in (second, b"third"):
        await client.write("/docs/plan", data)
    assert (await backup.create(client, directory)).new_bytes == len(second) + len(b"third")

    before = read_local_files(directory)
    done = await run_old("prune", directory, "--keep", 1)
    assert "has format 2" in done.stderr
    assert read_local_files(directory) == before
    with closing(backup.open_source(directory)) as source:
        assert backup.verify(source).findings == []
        await backup.restore(new, source, name=source.names()[0])
    assert await new.read("/docs/plan") == first


@pytest.mark.deep
def test_full_cluster_of_the_first_release_gains_capacity_after_the_upgrade(tmp_path: Path) -> None:
    """After the upgrade, each large file needs only two of the three full disks."""
    old, files = extract_release(1, tmp_path / "old"), dict[str, bytes]()
    with ExitStack() as stack:
        for node in ("n1", "n2", "n3"):
            folder = tmp_path / "cluster" / node / "data"
            folder.mkdir(parents=True)
            stack.enter_context(small_disk(folder, DISK_BYTES))
        cluster = LocalCluster(nodes=3, dir=tmp_path / "cluster", **SHORT_PERIODS, **NO_ELECTIONS)
        stack.callback(cluster.down)
        for name in (*cluster.nodes, "frontend"):
            cluster.start(name, wait=False, program=old.program)
        cluster.wait_ready()
        fs = stack.enter_context(cluster.client())

        def try_write_file() -> bool:
            path, data = f"/{len(files)}", secrets.token_bytes(4_000_000)
            with suppress(StorageFull):
                fs.write(path, data)
                files[path] = data
            return path in files

        def fill() -> int:
            while try_write_file():
                assert len(files) < 100
            return len(files)

        fill()
        for name in (*cluster.nodes, "frontend"):
            cluster.stop(name)
            cluster.start(name)
        wait_until(
            "the switch", lambda: {status_of(url)["format"] for url in cluster.node_urls.values()} == {FORMAT_VERSION}
        )
        before = fill()
        fs.admin.cluster.place(copies=2)

        def has_grown() -> bool:
            time.sleep(2)  # a rejected write may leave a chunk behind for the grace period
            return fill() >= 1.1 * before

        wait_until("much more fits", has_grown, 180)
        assert [path for path, data in files.items() if fs.read(path) != data] == []
