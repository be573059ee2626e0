"""S3 reads after the recovery from a mass deletion, and after a failback."""

import pytest
from botocore.exceptions import ClientError

from tests.system.recovery.s3_applications import AccessKey
from tests.system.recovery.site_comparison import describe, read, replicate
from tests.system.recovery.sites import empty_cluster


def test_a_wipe_is_undone_and_a_failback_revives_nothing(tmp_path):
    with empty_cluster(tmp_path / "a") as first, empty_cluster(tmp_path / "b") as second, first.client() as root:
        key, stolen = (
            AccessKey(name, root.admin.tokens.create(name, ["admin:/"], s3=True)) for name in ("owner", "stolen")
        )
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
        root.admin.tokens.revoke("stolen")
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
