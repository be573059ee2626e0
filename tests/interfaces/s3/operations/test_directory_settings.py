"""A directory keeps its settings when its last object is deleted."""

from typing import Any

import pytest

from raftfs import LifecycleRule
from tests.interfaces.s3.conftest import Endpoint


@pytest.mark.parametrize("name", ["", "file", "below/file"])
@pytest.mark.parametrize("way", ["single", "batch", "version"])
def test_settings_outlast_the_last_object(s3: Any, bucket: str, endpoint: Endpoint, way: str, name: str) -> None:
    admin = endpoint.fs.admin
    if way == "version":
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    keys = [f"{directory}/{name}" for directory in ("locked", "plain", "quota", "rules")]
    versions = {key: s3.put_object(Bucket=bucket, Key=key).get("VersionId", "null") for key in keys}
    admin.retention.enable(f"/{bucket}/locked")
    admin.quotas.set(f"/{bucket}/quota", bytes_max=10)
    admin.lifecycle.set(f"/{bucket}/rules", [LifecycleRule(id="day", expire_s=86_400)])
    for key, version in versions.items():
        if way == "batch":
            s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key}]})
        elif way == "version":
            s3.delete_object(Bucket=bucket, Key=key, VersionId=version)
        else:
            s3.delete_object(Bucket=bucket, Key=key)
    assert admin.retention.show(f"/{bucket}/locked") is not None
    assert admin.quotas.show(f"/{bucket}/quota").bytes_max == 10
    assert admin.lifecycle.show(f"/{bucket}/rules").rules

    remaining = [one["Key"] for one in s3.list_objects_v2(Bucket=bucket)["Contents"]]
    assert remaining == ["locked/", "quota/", "rules/"]
    for key in remaining:
        s3.delete_object(Bucket=bucket, Key=key)
    s3.delete_bucket(Bucket=bucket)
