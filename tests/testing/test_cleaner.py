"""The store that ``raftfs_store`` provides is empty for every interface, or else the cluster is reset."""

import io
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import boto3
import pytest

from raftfs import Client, LocalCluster, errors
from raftfs.testing.cleaner import StoreCleaner

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, s3=True, tls=True, auth=True) as running:
        yield running


@pytest.fixture(scope="module")
def cleaner(cluster: LocalCluster) -> Iterator[StoreCleaner]:
    with closing(StoreCleaner(cluster)) as made:
        made.record_as_empty()
        yield made


@pytest.fixture
def fs(cluster: LocalCluster, cleaner: StoreCleaner) -> Iterator[Client]:
    assert cleaner.try_to_empty()
    with cluster.client() as client:
        yield client


@pytest.fixture
def s3(cluster: LocalCluster) -> Iterator[Any]:
    found = cluster.s3_environment
    client = boto3.client(
        "s3",
        endpoint_url=found["AWS_ENDPOINT_URL"],
        aws_access_key_id=found["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=found["AWS_SECRET_ACCESS_KEY"],
        region_name=found["AWS_REGION"],
        verify=found["AWS_CA_BUNDLE"],
    )
    with closing(client):
        yield client


def test_files_and_what_refers_to_them_are_deleted(cleaner: StoreCleaner, fs: Client) -> None:
    fs.write("/d/e/f", b"x", parents=True)
    fs.write("/.hidden", b"x", public=True)
    fs.snapshots.create("before")
    fs.shares.create("/d")
    fs.shares.create("/d/e", public=True)
    fs.admin.quotas.set("/", files_max=2)
    fs.admin.quotas.set("/d", files_max=1)
    lease = fs.leases.acquire("/job", ttl_s=60)

    assert cleaner.try_to_empty()
    assert (
        list(fs.list("/"))
        == fs.snapshots.list()
        == fs.shares.list()
        == fs.admin.quotas.list()
        == fs.leases.list()
        == []
    )
    assert fs.leases.acquire("/job", ttl_s=60).token > lease.token
    for name in "abc":
        fs.write(f"/d/e/{name}", b"x", parents=True)
    assert fs.admin.quotas.show("/").files == 3


@pytest.mark.parametrize("deletes_its_bucket", [False, True])
def test_a_bucket_of_the_same_name_inherits_nothing(
    cleaner: StoreCleaner, fs: Client, s3: Any, deletes_its_bucket: bool
) -> None:
    fs.write("/photos/unversioned", b"x", parents=True)
    assert cleaner.try_to_empty()
    s3.create_bucket(Bucket="photos")
    s3.put_bucket_versioning(Bucket="photos", VersioningConfiguration={"Status": "Enabled"})
    rule = {"ID": "old", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
    s3.put_bucket_lifecycle_configuration(Bucket="photos", LifecycleConfiguration={"Rules": [rule]})
    assert s3.list_object_versions(Bucket="photos").get("Versions") is None
    old = [s3.put_object(Bucket="photos", Key=key, Body=b"old")["VersionId"] for key in ("a", "a", "d/b")]
    s3.delete_object(Bucket="photos", Key="d/b")
    upload = s3.create_multipart_upload(Bucket="photos", Key="large")["UploadId"]
    s3.upload_part(Bucket="photos", Key="large", UploadId=upload, PartNumber=1, Body=io.BytesIO(b"part"))
    fs.shares.create("/photos", public=True)
    if deletes_its_bucket:
        fs.buckets.delete("photos", force=True)

    assert cleaner.try_to_empty()
    assert s3.list_buckets()["Buckets"] == []
    s3.create_bucket(Bucket="photos")
    assert "Status" not in s3.get_bucket_versioning(Bucket="photos")
    assert "Uploads" not in s3.list_multipart_uploads(Bucket="photos")
    assert fs.admin.lifecycle.list() == fs.admin.history_policies.list() == fs.shares.list() == []
    s3.put_bucket_versioning(Bucket="photos", VersioningConfiguration={"Status": "Enabled"})
    new = s3.put_object(Bucket="photos", Key="a", Body=b"new")["VersionId"]
    listed = s3.list_object_versions(Bucket="photos")
    assert [version["VersionId"] for version in listed["Versions"]] == [new]
    assert "DeleteMarkers" not in listed
    assert fs.admin.quotas.show("/photos").kept_files == 0
    with pytest.raises(s3.exceptions.ClientError, match="NoSuchVersion"):
        s3.get_object(Bucket="photos", Key="a", VersionId=old[0])


def test_more_entries_than_fit_into_a_transaction(cleaner: StoreCleaner, fs: Client) -> None:
    for batch in range(2):
        with fs.transaction() as tx:
            for number in range(600):
                tx.mkdir(f"/{batch}-{number}")
    assert cleaner.try_to_empty()
    assert list(fs.list("/")) == []


def test_what_cannot_be_deleted_calls_for_a_reset(cluster: LocalCluster, cleaner: StoreCleaner, fs: Client) -> None:
    fs.admin.tokens.create("left", ["reader:/"])
    assert not cleaner.try_to_empty()
    fs.admin.tokens.revoke("left")
    assert cleaner.try_to_empty()

    fs.admin.cluster.set_cors(["https://app.example.org"])
    assert not cleaner.try_to_empty()
    fs.admin.cluster.set_cors([])
    assert cleaner.try_to_empty()

    cluster.pause("s3")
    assert not cleaner.try_to_empty()
    cluster.resume("s3")

    fs.buckets.create("vault", object_lock=True)
    fs.write("/vault/f", b"x")
    fs.admin.retention.hold("/vault/f", True)
    with pytest.raises(errors.ObjectLocked):
        fs.remove("/vault", recursive=True)
    assert not cleaner.try_to_empty()
    cluster.reset()  # as ``raftfs_client`` does, without telling the cleaner
    assert cleaner.try_to_empty()
