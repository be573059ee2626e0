"""Enables versioning, and writes, reads and lists the versions of objects."""

from typing import Any

import pytest


@pytest.fixture
def versioned(s3: Any, bucket: str) -> str:
    set_versioning(s3, bucket, "Enabled")
    return bucket


def set_versioning(s3: Any, bucket: str, status: str) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})


def put(s3: Any, bucket: str, *bodies: str, key: str = "k") -> list[str]:
    """Put one version per body and return their ids."""
    return [s3.put_object(Bucket=bucket, Key=key, Body=body, Metadata={"is": body})["VersionId"] for body in bodies]


def read(s3: Any, bucket: str, key: str = "k", **which: str) -> str:
    got = s3.get_object(Bucket=bucket, Key=key, **which)
    body: str = got["Body"].read().decode()
    assert got["Metadata"] == {"is": body}
    return body


def list_history(s3: Any, bucket: str) -> list[tuple[str, str, bool]]:
    """Return (key, version id, is latest) for all versions, newest first. Delete marker ids get a "-" prefix."""
    found = s3.list_object_versions(Bucket=bucket)
    assert not found["IsTruncated"]
    every = [(one["LastModified"], one["Key"], one["VersionId"], one["IsLatest"]) for one in found.get("Versions", [])]
    every += [
        (one["LastModified"], one["Key"], "-" + one["VersionId"], one["IsLatest"])
        for one in found.get("DeleteMarkers", [])
    ]
    return [tuple(each[1:]) for each in sorted(every, reverse=True)]  # type: ignore[misc]
