"""``raftfs import`` and the peculiarities of SeaweedFS and Garage. test_conformance.py has what all stores share."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from raftfs import LocalCluster, limits
from raftfs.copying.migration import S3Source
from raftfs.copying.migration.listing import ListedVersion
from raftfs.copying.migration.report import NOT_IN_SOURCE
from raftfs.copying.migration.seaweedfs_listing import SeaweedfsListing
from tests.system.recovery import programs
from tests.system.s3_clients import servers
from tests.system.s3_clients.migrations import changes, gateway, in_days  # noqa: F401
from tests.system.s3_clients.stores import Store, running_store

# ruff: noqa: F811


@pytest.fixture(scope="module")
def seaweedfs(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    with running_store("seaweedfs", tmp_path_factory.mktemp("seaweedfs")) as store:
        yield store


@pytest.fixture(scope="module")
def garage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    with running_store("garage", tmp_path_factory.mktemp("garage")) as store:
        yield store


def test_command_finds_the_region_of_garage(garage: Store, cluster: LocalCluster, gateway: Any, tmp_path: Path) -> None:
    migration = garage.migration(cluster, gateway, "region")
    migration.old.create_bucket(Bucket=migration.bucket)
    migration.put("key")
    variables = {**cluster.environment, "AWS_ACCESS_KEY_ID": garage.key[0], "AWS_SECRET_ACCESS_KEY": garage.key[1]}
    done = programs.attempt(tmp_path, variables, "raftfs", "import", garage.url, migration.bucket)
    assert done.returncode == 0, done.stdout + done.stderr
    assert migration.read("key") == b"data"


def test_versions_of_seaweedfs_are_listed_completely(seaweedfs: Store) -> None:
    async def list_all(page_size: int) -> list[list[ListedVersion]]:
        async with S3Source(seaweedfs.url, access_key=servers.KEY, secret=servers.SECRET) as source:
            return [versions async for versions in SeaweedfsListing(source, "split", page_size=page_size).list_keys()]

    s3 = seaweedfs.s3
    s3.create_bucket(Bucket="split")
    unversioned = ["b", "folder/", "n"]
    versioned = [
        "a/1",
        "a/2 +%ä/x",
        "a/2 +%ä/y",
        "a/3",
        "a-0/x",
        "a-0-1",
        "a-1",
        "a-2",
        "a0",
        "b",
        "b",
        "b",
        "b-1",
        "b-1-1",
        "b-2",
        "b.txt",
        "folder/1",
        "folder/2",
        "folder/3",
        "gone/file",
        "n-1",
        "n-2",
    ]
    deleted = ["b", "gone/file"]
    for key in unversioned:
        s3.put_object(Bucket="split", Key=key, Body=b"")
    s3.put_bucket_versioning(Bucket="split", VersioningConfiguration={"Status": "Enabled"})
    for key in versioned:
        s3.put_object(Bucket="split", Key=key, Body=b"")
    for key in deleted:
        s3.delete_object(Bucket="split", Key=key)

    whole = asyncio.run(list_all(limits.S3_KEYS_MAX))
    assert [version.key for versions in whole for version in versions] == sorted(unversioned + versioned + deleted)
    (versions_of_b,) = [versions for versions in whole if versions[0].key == "b"]
    assert (versions_of_b[0].id, versions_of_b[-1].is_marker) == ("null", True)
    for page_size in (2, 3, 4, 7):
        assert asyncio.run(list_all(page_size)) == whole, page_size


@pytest.mark.deep
@pytest.mark.parametrize(("name", "versioning"), [("garage", False), ("seaweedfs", False), ("seaweedfs", True)])
def test_listings_of_several_pages(
    name: str, versioning: bool, cluster: LocalCluster, gateway: Any, request: pytest.FixtureRequest
) -> None:
    migration = request.getfixturevalue(name).migration(cluster, gateway, f"pages-{int(versioning)}")
    migration.create(versioning=versioning)
    # The directory a comes before a-1 in a file system, and after it in S3.
    keys = [*(f"a/{number} +%ä" for number in range(limits.S3_KEYS_MAX + 2)), "a-1", "a-2"]
    with ThreadPoolExecutor(8) as pool:
        versions = list(pool.map(lambda key: migration.put(key, b""), keys))
    assert changes(migration.run()) == (len(keys), 0, 0)
    assert migration.differences == {}
    migration.old.delete_object(**versions.pop())
    migration.run(verify=True)
    assert list(migration.differences.values()) == [NOT_IN_SOURCE]
    migration.assert_same_reads(versions[-2:])


@pytest.mark.deep
def test_locks_and_keys_below_a_deleted_key(seaweedfs: Store, cluster: LocalCluster, gateway: Any) -> None:
    migration = seaweedfs.migration(cluster, gateway, "locks")
    migration.create(object_lock=True)
    locked = migration.put("locked", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=in_days(1))
    versions = [locked, migration.put("t")]
    migration.delete("t")
    versions.append(migration.put("t/a"))
    migration.run()
    migration.assert_settled()
    with pytest.raises(ClientError, match="AccessDenied"):
        gateway.delete_object(**locked)
    migration.assert_same_reads(versions)


@pytest.mark.deep
def test_versioning_changes_between_runs(seaweedfs: Store, cluster: LocalCluster, gateway: Any) -> None:
    migration = seaweedfs.migration(cluster, gateway, "suspended")
    migration.create()
    migration.put("folder/", b"")
    for key in ("folder/a", "folder/b"):
        migration.put(key, b"before versioning")
    migration.run()
    versions = []
    for status in ("Enabled", "Suspended", "Enabled"):
        migration.old.put_bucket_versioning(Bucket=migration.bucket, VersioningConfiguration={"Status": status})
        versions.append({"VersionId": "null", **migration.put("folder/a", status.encode())})
        migration.delete("folder/b")
        migration.run(delete=True)
        migration.assert_settled()
    migration.assert_same_reads(versions)
