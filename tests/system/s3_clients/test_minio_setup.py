"""A set-up script written for MinIO has the same results on raftfs. Differences are in docs/reference/s3.md."""

import json
import re
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from pathlib import Path
from urllib.parse import quote

import boto3
import urllib3

from tests.support.s3_errors import outcome
from tests.system.s3_clients import servers
from tests.system.s3_clients.client_setup import local_files, modes_and_mtimes, use_mc
from tests.system.s3_clients.conftest import FILES, MODE, MTIME, Shell

BUCKETS = ["assets", "drafts", "logs", "media", "records"]


def days_until(time: datetime) -> int:
    return round((time - datetime.now(UTC)).total_seconds() / 86_400)


def observe_bucket(s3, run: Shell, bucket: str) -> dict:
    lifecycle = outcome(s3.get_bucket_lifecycle_configuration, Bucket=bucket)
    if isinstance(lifecycle, dict):  # mc chooses random ids
        lifecycle = [{**rule, "ID": bool(rule["ID"])} for rule in lifecycle["Rules"]]
    return {
        "objects": {one["Key"]: one["Size"] for one in s3.list_objects_v2(Bucket=bucket)["Contents"]},
        "versioning": outcome(s3.get_bucket_versioning, Bucket=bucket),
        "lifecycle": lifecycle,
        "object lock": outcome(s3.get_object_lock_configuration, Bucket=bucket),
        "anonymous": json.loads(run(f"mc --json anonymous get store/{bucket}"))["permission"],
        "anonymous prefixes": run(f"mc anonymous list store/{bucket}"),
    }


def observe_object(s3, bucket: str, key: str) -> dict:
    found = s3.head_object(Bucket=bucket, Key=key)
    seen = {name: found.get(name) for name in ("ContentType", "ObjectLockMode", "ObjectLockLegalHoldStatus")}
    if until := found.get("ObjectLockRetainUntilDate"):
        seen["days locked"] = days_until(until)
    if expiration := re.search(r'expiry-date="(.*?)"', found.get("Expiration", "")):
        seen["expires in a week"] = days_until(parsedate_to_datetime(expiration[1])) in (7, 8)
    return seen


def observe_deletion(s3, bucket: str, key: str) -> dict:
    target = {"Bucket": bucket, "Key": key}
    version = {**target, "VersionId": s3.head_object(**target)["VersionId"]}
    seen = {"delete marker": s3.delete_object(**target)["DeleteMarker"]}
    for name, is_bypass in (("survives deletion", False), ("survives bypass", True)):
        outcome(s3.delete_object, **version, BypassGovernanceRetention=is_bypass)
        seen[name] = isinstance(outcome(s3.head_object, **version), dict)
    return seen


def set_up_and_observe(run: Shell, server, directory: Path) -> dict:
    directory.mkdir()
    with servers.running(server, directory) as options:
        url, s3 = options["endpoint_url"], boto3.client("s3", **options)
        run.environment |= {
            "AWS_ENDPOINT_URL": url,
            "AWS_ACCESS_KEY_ID": servers.KEY,
            "AWS_SECRET_ACCESS_KEY": servers.SECRET,
        }
        for _ in range(2):  # such scripts run at each start of the application
            run('bash -e "$JOBS/setup.sh"')
        seen = {"buckets": [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]]}
        seen |= {bucket: observe_bucket(s3, run, bucket) for bucket in BUCKETS}
        for path in ("assets/a", "logs/app/a", "logs/index", "records/x/large", "drafts/a", "drafts/empty"):
            seen[path] = observe_object(s3, *path.split("/", 1))
        for path in (
            "",
            "assets",
            "assets/a",
            "assets/missing",
            f"assets/{quote('odd näme/b c+d&e%20.txt')}",
            "logs/index",
            "media",
            "media/public/a",
            "media/private/a",
            "media?prefix=private/",
            "media?prefix=public",
        ):
            seen[f"anonymous GET /{path}"] = urllib3.request("GET", f"{url}/{path}").status
        for method in ("PUT", "DELETE"):
            seen[f"anonymous {method}"] = urllib3.request(method, f"{url}/assets/a").status
        s3.put_object(Bucket="assets", Key="private", Body=b"x", ACL="private")
        seen["anonymous GET with a private ACL"] = urllib3.request("GET", f"{url}/assets/private").status
        run(f"mc mirror --preserve store/records '{directory}/back'")
        seen["mirrored"] = local_files(directory / "back") == FILES, modes_and_mtimes(directory / "back")
        for path in ("records/a", "drafts/a", "drafts/empty", "drafts/x/large"):
            seen[f"deleting {path}"] = observe_deletion(s3, *path.split("/", 1))
        seen["deleting a locked bucket"] = outcome(s3.delete_bucket, Bucket="records")
        return seen


def test_setup_script_has_the_same_results_as_on_minio(run: Shell, tmp_path: Path) -> None:
    use_mc(run)
    expected = set_up_and_observe(run, servers.minio, tmp_path / "minio")
    assert (expected["buckets"], expected["mirrored"]) == (BUCKETS, (True, {(MODE, MTIME)}))
    assert (expected["anonymous GET /media/public/a"], expected["anonymous GET /media/private/a"]) == (200, 403)
    assert expected["logs/app/a"]["expires in a week"]
    assert expected["deleting records/a"]["survives bypass"]
    assert not expected["deleting drafts/a"]["survives bypass"]
    assert set_up_and_observe(run, servers.raftfs, tmp_path / "raftfs") == expected
