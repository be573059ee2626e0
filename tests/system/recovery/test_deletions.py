"""S3 reads after the recovery from a mass deletion, and after a failback."""

from __future__ import annotations

from typing import Any

import pytest
from botocore.exceptions import ClientError

from raftfs import LocalCluster
from tests.support.clusters import run_raftfs
from tests.system.recovery.s3_applications import AccessKey
from tests.system.recovery.sites import empty_cluster


def replicate(verb: str, source: LocalCluster | None, target: LocalCluster, *words: str) -> str:
    origin = [] if source is None else ["--from", source.url]
    to = ["--to", target.url, "--to-token", f"@{target.token}"]
    result = run_raftfs(source or target, "replicate", verb, *origin, *to, *words)
    assert result.returncode == 0, result.stderr
    return result.stdout


def describe(s3: Any) -> dict[str, Any]:
    listing = s3.list_object_versions(Bucket="docs")
    found = {name: listing.get(name) for name in ("Versions", "DeleteMarkers")}
    found["Contents"] = s3.list_objects_v2(Bucket="docs").get("Contents")
    found["current"] = [read(s3, one["Key"]) for one in found["Contents"] or ()]
    found["by ID"] = [read(s3, one["Key"], VersionId=one["VersionId"]) for one in found["Versions"] or ()]
    return found


def read(s3: Any, key: str, **options: str) -> bytes:
    return s3.get_object(Bucket="docs", Key=key, **options)["Body"].read()


def test_a_wipe_is_undone_and_a_failback_revives_nothing(tmp_path):
    with empty_cluster(tmp_path / "a") as first, empty_cluster(tmp_path / "b") as second, first.client() as root:
        key, stolen = (AccessKey(name, root.token_create(name, ["admin:/"], s3=True)) for name in ("owner", "stolen"))
        s3 = key.client(first.url_of("s3"))
        s3.create_bucket(Bucket="docs")
        s3.put_bucket_versioning(Bucket="docs", VersioningConfiguration={"Status": "Enabled"})
        for name in ("contract", "plans/2026", "plans/2026", "deleted"):
            s3.put_object(Bucket="docs", Key=name, Body=name.encode())
        s3.delete_object(Bucket="docs", Key="deleted")
        s3.create_bucket(Bucket="people")
        s3.put_bucket_versioning(Bucket="people", VersioningConfiguration={"Status": "Enabled"})
        erased, lagging, kept = (s3.put_object(Bucket="people", Key="cv", Body=b"cv")["VersionId"] for _ in range(3))
        before = describe(s3)
        replicate("run", first, second, "--once")
        for one in before["DeleteMarkers"] + before["Versions"]:
            s3.delete_object(Bucket="docs", Key=one["Key"], VersionId=one["VersionId"])
        s3.delete_bucket(Bucket="docs")
        replicate("run", first, second, "--once")
        root.token_revoke("stolen")
        s3.delete_object(Bucket="people", Key="cv", VersionId=lagging)

        replicate("promote", None, second)
        assert replicate("restore-withheld", None, second) == "restored 5 withheld versions\n"
        promoted = key.client(second.url_of("s3"))
        assert describe(promoted) == before

        promoted.delete_object(Bucket="people", Key="cv", VersionId=erased)
        assert "NOT merged: 1 version (/people/cv at revision" in replicate("failback", second, first, "--once")
        replicate("promote", second, first)
        for cluster in (first, second):
            with pytest.raises(ClientError, match="InvalidAccessKeyId"):
                read(stolen.client(cluster.url_of("s3")), "contract")
        with pytest.raises(ClientError, match="NoSuchVersion"):
            s3.get_object(Bucket="people", Key="cv", VersionId=erased)
        assert s3.get_object(Bucket="people", Key="cv", VersionId=kept)["Body"].read() == b"cv"
        assert describe(s3) == before
