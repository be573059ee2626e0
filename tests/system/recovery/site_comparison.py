"""Replicates to a standby, and describes a site's buckets for comparison."""

from typing import Any

from raftfs import LocalCluster
from tests.support.clusters import run_raftfs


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
