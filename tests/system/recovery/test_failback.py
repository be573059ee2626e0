"""Applications that continued at the promoted site find their buckets unchanged after a failback."""

import json
from collections.abc import Iterator
from typing import NamedTuple

import pyarrow
import pytest
from deltalake import DeltaTable, QueryBuilder, write_deltalake

from raftfs import LocalCluster
from tests.system.recovery.s3_applications import AccessKey
from tests.system.recovery.site_comparison import describe, replicate
from tests.system.recovery.sites import empty_cluster


class Sites(NamedTuple):
    old: LocalCluster
    new: LocalCluster
    key: AccessKey

    def fail_back(self, *options: str) -> str:
        return replicate("failback", self.new, self.old, "--once", *options)


@pytest.fixture
def sites(tmp_path) -> Iterator[Sites]:
    with empty_cluster(tmp_path / "a") as old, empty_cluster(tmp_path / "b") as new, old.client() as root:
        yield Sites(old, new, AccessKey("owner", root.admin.tokens.create("owner", ["admin:/"], s3=True)))


class Lake:
    """The Delta tables in the bucket "lake" of one site."""

    def __init__(self, cluster: LocalCluster, key: AccessKey) -> None:
        self._options = {
            "AWS_ENDPOINT_URL": cluster.url_of("s3"),
            "AWS_REGION": "us-east-1",
            "AWS_ACCESS_KEY_ID": key.id,
            "AWS_SECRET_ACCESS_KEY": key.secret,
            "AWS_ALLOW_HTTP": "true",
            "conditional_put": "etag",
        }

    def open(self, table: str) -> DeltaTable:
        return DeltaTable(f"s3://lake/{table}", storage_options=self._options)

    def append(self, table: str, *words: str) -> None:
        for word in words:
            rows = pyarrow.table({"word": [word]})
            write_deltalake(f"s3://lake/{table}", rows, mode="append", storage_options=self._options)

    def read(self, table: str) -> list[str]:
        query = QueryBuilder().register("words", self.open(table))
        return query.execute("select word from words order by word").read_all()["word"].to_pylist()


def test_delta_tables_keep_their_rows(sites):
    old = Lake(sites.old, sites.key)
    new = Lake(sites.new, sites.key)
    sites.key.client(sites.old.url_of("s3")).create_bucket(Bucket="lake")
    for table in ("compacted", "overtaken", "idle"):
        old.append(table, "a", "b")
    replicate("run", sites.old, sites.new, "--once")
    old.open("compacted").optimize.compact()
    old.open("compacted").vacuum(retention_hours=0, dry_run=False, enforce_retention_duration=False)
    old.append("overtaken", "lag 1", "lag 2")
    old.open("overtaken").create_checkpoint()
    old.append("idle", "lag")
    replicate("promote", None, sites.new)
    for table in ("compacted", "overtaken"):
        new.append(table, "new")

    assert "would NOT merge the file /lake/idle/_delta_log/" in sites.fail_back("--dry-run")
    assert "NOT merged: " in sites.fail_back()
    assert new.read("idle") == ["a", "b"]
    sites.fail_back("--merge", "/lake/idle")
    for lake in (new, old):
        assert lake.read("compacted") == lake.read("overtaken") == ["a", "b", "new"]
        assert lake.read("idle") == ["a", "b", "lag"]

    sites.fail_back("--merge", "/")  # shows that these changes are harmful
    assert "new" not in new.read("overtaken")
    with pytest.raises(Exception, match="not found"):
        new.read("compacted")


def test_a_partly_replicated_wipe_stays_undone(sites):
    old = sites.key.client(sites.old.url_of("s3"))
    new = sites.key.client(sites.new.url_of("s3"))
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::docs/a*"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    rule = {"ID": "tmp", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 1}}
    old.create_bucket(Bucket="docs")
    old.put_bucket_versioning(Bucket="docs", VersioningConfiguration={"Status": "Enabled"})
    old.put_bucket_policy(Bucket="docs", Policy=policy)
    old.put_bucket_lifecycle_configuration(Bucket="docs", LifecycleConfiguration={"Rules": [rule]})
    with sites.old.client() as root:
        root.admin.quotas.set("/docs", files_max=100)
    for name in ("a", "b", "b", "c/d"):
        old.put_object(Bucket="docs", Key=name, Body=name.encode())
    before = describe(old)
    replicate("run", sites.old, sites.new, "--once")
    for version in before["Versions"]:
        old.delete_object(Bucket="docs", Key=version["Key"], VersionId=version["VersionId"])
        if version["Key"] == "a":
            replicate("run", sites.old, sites.new, "--once")
    old.delete_bucket(Bucket="docs")
    replicate("promote", None, sites.new)
    replicate("restore-withheld", None, sites.new)

    sites.fail_back()
    for s3, cluster in ((new, sites.new), (old, sites.old)):
        assert describe(s3) == before
        assert s3.get_bucket_policy(Bucket="docs")["Policy"] == policy
        assert s3.get_bucket_lifecycle_configuration(Bucket="docs")["Rules"] == [rule]
        with cluster.client() as root:
            assert root.admin.quotas.show("/docs").files_max == 100


def test_a_directory_is_a_bucket_if_either_site_created_or_wrote_it_through_s3(sites):
    names = ("created", "created-there", "emptied", "written", "written-there", "plain")
    old = sites.key.client(sites.old.url_of("s3"))
    new = sites.key.client(sites.new.url_of("s3"))
    with sites.old.client() as root, sites.new.client() as promoted:
        creator = AccessKey("creator", root.admin.tokens.create("creator", ["create-bucket,list:/"], s3=True))
        creator.client(sites.old.url_of("s3")).create_bucket(Bucket="created")
        for name in names[2:]:  # like the buckets of release 0.4.0, these have no mark
            root.write(f"/{name}/file", b"", parents=True)
        old.put_object(Bucket="emptied", Key="object", Body=b"")
        replicate("run", sites.old, sites.new, "--once")
        replicate("promote", None, sites.new)
        for s3 in (old, new):
            s3.delete_object(Bucket="emptied", Key="object")
        old.put_object(Bucket="written", Key="deep/object", Body=b"")
        new.put_object(Bucket="written-there", Key="object", Body=b"")
        new.create_bucket(Bucket="created-there")
        for name in names:
            root.write(f"/{name}/late", b"", parents=True)

        assert json.loads(sites.fail_back("--dry-run", "--no-auto-merge", "--json"))["merged"] == 0
        sites.fail_back()
        assert [name for name in names if promoted.exists(f"/{name}/late")] == ["plain"]
