"""``raftfs import`` from a real SeaweedFS and a real Garage."""

import asyncio
import io
import json
import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from raftfs import LocalCluster, limits
from raftfs.copying.migration import S3Source
from raftfs.copying.migration.listing import ListedVersion
from raftfs.copying.migration.report import NOT_IN_SOURCE
from raftfs.copying.migration.seaweedfs_listing import SeaweedfsListing
from tests.support.http_requests import send
from tests.system.recovery import programs
from tests.system.s3_clients import servers
from tests.system.s3_clients.migrations import ODD_KEYS, Migration, Minio, changes, gateway, in_days  # noqa: F401

# ruff: noqa: F811

CORS_RULES = [{"AllowedMethods": ["GET"], "AllowedOrigins": ["https://app.example.org"], "MaxAgeSeconds": 60}]
LIFECYCLE = {"Rules": [{"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 30}}]}


class Store:
    """A running server. ``s3`` is its client."""

    def __init__(self, name: str, options: dict[str, str], s3: Any, directory: Path) -> None:
        self.name = name
        self.url = options["endpoint_url"]
        self.key = (options["aws_access_key_id"], options["aws_secret_access_key"])
        self.s3 = s3
        self.directory = directory

    def migration(self, cluster: LocalCluster, gateway: Any, bucket: str) -> Migration:
        migration = Migration(Minio(self.url, self.s3, self.directory), cluster, gateway, f"{self.name}-{bucket}")
        migration.key = self.key
        return migration

    def run_command(self, cluster: LocalCluster, *options: str) -> None:
        """Import with the key alone: no region is set."""
        variables = {**cluster.environment, "AWS_ACCESS_KEY_ID": self.key[0], "AWS_SECRET_ACCESS_KEY": self.key[1]}
        done = programs.attempt(self.directory, variables, "raftfs", "import", self.url, *options)
        assert done.returncode == 0, done.stdout + done.stderr


@contextmanager
def running_store(server: Any, directory: Path) -> Iterator[Store]:
    config = Config(response_checksum_validation="when_required")  # Garage's fail for multipart uploads
    with servers.running(server, directory) as options, closing(boto3.client("s3", config=config, **options)) as s3:
        if server is servers.garage:  # it has no versioning, but returns an ID for each upload
            s3.meta.events.register("after-call.s3.PutObject", lambda parsed, **_: parsed.pop("VersionId"))
        yield Store(server.__name__, options, s3, directory)


@pytest.fixture(scope="module")
def seaweedfs(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    with running_store(servers.seaweedfs, tmp_path_factory.mktemp("seaweedfs")) as store:
        yield store


@pytest.fixture(scope="module")
def garage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    with running_store(servers.garage, tmp_path_factory.mktemp("garage")) as store:
        yield store


@pytest.fixture(params=["seaweedfs", "garage"])
def store(request: pytest.FixtureRequest) -> Store:
    return request.getfixturevalue(request.param)


def put_examples(migration: Migration) -> list[dict[str, str]]:
    """Write objects of each kind and the settings that both stores have. Return the addresses of the versions."""
    s3 = migration.old
    s3.put_bucket_cors(Bucket=migration.bucket, CORSConfiguration={"CORSRules": CORS_RULES})
    s3.put_bucket_lifecycle_configuration(Bucket=migration.bucket, LifecycleConfiguration=LIFECYCLE)
    s3.upload_fileobj(io.BytesIO(random.Random(1).randbytes(9 * 1024 * 1024)), migration.bucket, "multipart")
    return [
        {"Bucket": migration.bucket, "Key": "multipart"},
        migration.put("empty", b""),
        migration.put("näme/a b+c", ContentType="text/plain", CacheControl="no-cache", Metadata={"color": "red"}),
    ]


def assert_same_reads(migration: Migration, versions: list[dict[str, str]]) -> None:
    for version in versions:
        old = migration.old.get_object(**version)
        new = migration.new.get_object(**version)
        assert new["Body"].read() == old["Body"].read(), version
        for field in ("ETag", "LastModified", "CacheControl", "Metadata", "TagCount", "ObjectLockRetainUntilDate"):
            assert new.get(field) == old.get(field), (version, field)


def test_garage(garage: Store, cluster: LocalCluster, gateway: Any) -> None:
    migration = garage.migration(cluster, gateway, "site")
    migration.old.create_bucket(Bucket=migration.bucket)
    versions = put_examples(migration)
    garage.run_command(cluster)
    garage.run_command(cluster, "--verify")
    assert gateway.get_bucket_cors(Bucket=migration.bucket)["CORSRules"] == CORS_RULES
    assert gateway.get_bucket_lifecycle_configuration(Bucket=migration.bucket)["Rules"] == LIFECYCLE["Rules"]
    assert send(cluster.url_of("s3"), "GET", f"/{migration.bucket}/empty").status == 403
    assert_same_reads(migration, versions)


def test_seaweedfs(seaweedfs: Store, cluster: LocalCluster, gateway: Any) -> None:
    migration = seaweedfs.migration(cluster, gateway, "site")
    migration.create(versioning=True)
    versions = put_examples(migration)
    versions += [migration.put("public/page", data, Tagging="a=b") for data in (b"first", b"second")]
    versions.append(migration.put("deleted"))
    migration.delete("deleted")
    resource = f"arn:aws:s3:::{migration.bucket}/public/*"
    statement = {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject"], "Resource": [resource]}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    migration.old.put_bucket_policy(Bucket=migration.bucket, Policy=policy)
    seaweedfs.run_command(cluster)
    seaweedfs.run_command(cluster, "--verify")
    assert gateway.get_bucket_cors(Bucket=migration.bucket)["CORSRules"] == CORS_RULES
    statuses = [
        send(cluster.url_of("s3"), "GET", f"/{migration.bucket}/{key}").status for key in ("public/page", "empty")
    ]
    assert statuses == [200, 403]
    assert_same_reads(migration, versions)


@pytest.mark.deep
def test_changes_between_runs(store: Store, cluster: LocalCluster, gateway: Any) -> None:
    migration = store.migration(cluster, gateway, "changes")
    migration.old.create_bucket(Bucket=migration.bucket)
    versions = [migration.put(key, b"" if key.endswith("/") else key.encode()) for key in ODD_KEYS]
    migration.put("gone/deep/file")
    migration.run()
    assert migration.differences == {}
    migration.put("plain", b"changed")
    migration.delete("gone/deep/file")
    assert changes(migration.run(delete=True)) == (1, 0, 1)
    assert_settled(migration)
    assert_same_reads(migration, [version for version in versions if not version["Key"].endswith("/")])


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
    assert_same_reads(migration, versions[-2:])


@pytest.mark.deep
def test_locks_and_keys_below_a_deleted_key(seaweedfs: Store, cluster: LocalCluster, gateway: Any) -> None:
    migration = seaweedfs.migration(cluster, gateway, "locks")
    migration.create(object_lock=True)
    locked = migration.put("locked", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=in_days(1))
    versions = [locked, migration.put("t")]
    migration.delete("t")
    versions.append(migration.put("t/a"))
    migration.run()
    assert_settled(migration)
    with pytest.raises(ClientError, match="AccessDenied"):
        gateway.delete_object(**locked)
    assert_same_reads(migration, versions)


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
        assert_settled(migration)
    assert_same_reads(migration, versions)


def assert_settled(migration: Migration) -> None:
    """Check that the last run, a verification and another run find no difference."""
    assert migration.differences == {}
    migration.run(verify=True)
    assert migration.differences == {}
    assert changes(migration.run(delete=True)) == (0, 0, 0)
    assert migration.differences == {}
