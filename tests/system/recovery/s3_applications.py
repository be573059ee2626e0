"""Applications that know only S3, so that they run on raftfs and on MinIO alike."""

import json
import math
import random
import tempfile
import time
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from tests.support.clusters import wait_until
from tests.support.host_resources import MIB
from tests.system.recovery import programs

BUCKETS = ("documents", "assets", "paused", "records")
"""Those of ``VersionedApplication``."""
ODD_KEY = "odd näme/b c+d&e%20.txt"
_PUBLIC_READ = {
    "Effect": "Allow",
    "Principal": {"AWS": ["*"]},
    "Action": ["s3:GetObject"],
    "Resource": ["arn:aws:s3:::assets/public/*"],
}
_RULES = [
    {"ID": "drafts", "Status": "Enabled", "Filter": {"Prefix": "drafts/"}, "Expiration": {"Days": 30}},
    {
        "ID": "old-versions",
        "Status": "Enabled",
        "Filter": {"Prefix": "contract"},
        "NoncurrentVersionExpiration": {"NoncurrentDays": 90},
    },
    {"ID": "unused", "Status": "Disabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 1}},
]


class AccessKey(NamedTuple):
    id: str
    secret: str

    def client(self, url: str) -> Any:
        return boto3.client(
            "s3",
            endpoint_url=url,
            region_name="us-east-1",
            aws_access_key_id=self.id,
            aws_secret_access_key=self.secret,
            config=Config(signature_version="s3v4", retries={"max_attempts": 0}),
        )

    def environment(self, url: str) -> dict[str, str]:
        return {
            "AWS_ENDPOINT_URL": url,
            "AWS_ACCESS_KEY_ID": self.id,
            "AWS_SECRET_ACCESS_KEY": self.secret,
            "AWS_DEFAULT_REGION": "us-east-1",
        }


@dataclass(frozen=True)
class StoredVersion:
    """What an application keeps in its own database about a version."""

    bucket: str
    key: str
    version_id: str
    etag: str
    data: bytes

    @property
    def address(self) -> dict[str, str]:
        return {"Bucket": self.bucket, "Key": self.key, "VersionId": self.version_id}


class VersionedApplication:
    """Stores documents and locked records with boto3, and serves public assets.

    Each of its two rounds writes every kind of version, and the second one also changes versions of the first. A copy
    that is made between the rounds therefore meets each kind both in its initial pass and in a later one.
    """

    def __init__(self, url: str, owner: AccessKey, writer: AccessKey) -> None:
        self._owner = owner
        self._writer = writer
        self._admin = owner.client(url)
        self._s3 = writer.client(url)
        self._random = random.Random(1)
        self.stored: dict[str, StoredVersion] = {}

    def first_round(self) -> None:
        for bucket in ("documents", "assets", "paused"):
            self._admin.create_bucket(Bucket=bucket)
        self._admin.create_bucket(Bucket="records", ObjectLockEnabledForBucket=True)
        self._s3.put_object(Bucket="documents", Key="contract-1", Body=b"from before versioning")
        self._set_versioning("documents", "Enabled")
        self._set_versioning("paused", "Enabled")
        self._put("before the suspension", "paused", "notes")
        self._set_versioning("paused", "Suspended")
        self._admin.put_bucket_lifecycle_configuration(Bucket="documents", LifecycleConfiguration={"Rules": _RULES})
        self._admin.put_bucket_tagging(Bucket="documents", Tagging=_tag_set(team="legal"))
        self._write_documents(1)
        self._write_records(1)
        self._write_unversioned(1)

    def second_round(self) -> None:
        policy = {"Version": "2012-10-17", "Statement": [_PUBLIC_READ]}
        self._admin.put_bucket_policy(Bucket="assets", Policy=json.dumps(policy))
        self._write_documents(2)
        self._write_records(2)
        self._write_unversioned(2)
        self._put("later", "documents", "contract-1")
        self._s3.put_object_tagging(**self.stored["draft 1"].address, Tagging=_tag_set(scan="infected"))
        self._admin.put_object_legal_hold(**self.stored["compliance 1"].address, LegalHold={"Status": "ON"})
        longer = {"Mode": "GOVERNANCE", "RetainUntilDate": _in_days(20)}
        self._admin.put_object_retention(**self.stored["governance 1"].address, Retention=longer)
        self._admin.delete_object(**self.stored.pop("signed 1").address)
        self._s3.delete_object(Bucket="assets", Key="public/logo-1.svg")

    def write_archive(self, keys: int) -> None:
        """Add enough data for a copy to be interrupted in the middle of it."""
        for number in range(2 * keys):
            size = 3 * MIB if number % keys < 3 else 4096
            self._put(f"archive {number}", "documents", f"archive/{number % keys:04}", size)

    def check_continues(self, url: str) -> None:
        """Check that stored IDs and ETags still work at ``url``, and that versioning and locks are still in force."""
        s3 = self._writer.client(url)
        latest = self.stored["later"]
        written = s3.put_object(Bucket=latest.bucket, Key=latest.key, Body=b"afterwards", IfMatch=latest.etag)
        assert written["VersionId"] not in {"null", *(one.version_id for one in self.stored.values())}
        for name in ("compliance 1", "compliance 2", "hold 1", "hold 2"):
            with pytest.raises(ClientError, match="AccessDenied"):
                self._owner.client(url).delete_object(**self.stored[name].address, BypassGovernanceRetention=True)
        for name, version in self.stored.items():
            found = s3.get_object(**version.address)
            assert (found["ETag"], found["Body"].read()) == (version.etag, version.data), name

    def _write_documents(self, number: int) -> None:
        contract = f"contract-{number}"
        headers = {"ContentType": "application/pdf", "CacheControl": "no-cache", "ContentDisposition": "attachment"}
        self._put(f"draft {number}", "documents", contract, Metadata={"state": "draft"}, Tagging="scan=due", **headers)
        self._s3.delete_object(Bucket="documents", Key=contract)
        self._put(f"signed {number}", "documents", contract, Metadata={"state": "signed"})
        self._put(f"final {number}", "documents", contract, 100_000, Tagging="scan=clean&year=2024")

        self._put(f"odd {number}", "documents", ODD_KEY)
        self._put(f"empty {number}", "documents", "drafts/empty", 0)
        self._put_multipart(f"video {number}", "documents", "video")
        self._put(f"deleted {number}", "documents", f"deleted-{number}/file")
        for _ in range(2):
            self._s3.delete_object(Bucket="documents", Key=f"deleted-{number}/file")

        erased = self._s3.put_object(Bucket="documents", Key=f"erased-{number}", Body=b"personal data")
        self._s3.delete_object(Bucket="documents", Key=f"erased-{number}")
        self._admin.delete_object(Bucket="documents", Key=f"erased-{number}", VersionId=erased["VersionId"])

    def _write_records(self, number: int) -> None:
        key = f"ledger-{number}"
        for mode in ("compliance", "governance"):
            retention = {"ObjectLockMode": mode.upper(), "ObjectLockRetainUntilDate": _in_days(10)}
            self._put(f"{mode} {number}", "records", key, **retention)
        self._put(f"hold {number}", "records", key, ObjectLockLegalHoldStatus="ON")
        self._put(f"unlocked {number}", "records", key)

    def _write_unversioned(self, number: int) -> None:
        for key in (f"public/logo-{number}.svg", "public/style.css", "private/key"):
            self._s3.put_object(Bucket="assets", Key=key, Body=self._random.randbytes(50), ContentType="text/plain")
        self._s3.put_object(Bucket="assets", Key=f"folder-{number}/", Body=b"")
        # MinIO ignores this ACL, and raftfs honors it.
        self._admin.put_object(Bucket="assets", Key=f"avatar-{number}", Body=b"face", ACL="public-read")
        self._s3.put_object(Bucket="paused", Key="notes", Body=self._random.randbytes(50))

    def _put(self, name: str, bucket: str, key: str, size: int = 100, **options: Any) -> None:
        data = self._random.randbytes(size)
        written = self._s3.put_object(Bucket=bucket, Key=key, Body=data, **options)
        self.stored[name] = StoredVersion(bucket, key, written["VersionId"], written["ETag"], data)

    def _put_multipart(self, name: str, bucket: str, key: str) -> None:
        upload = {"Bucket": bucket, "Key": key}
        upload["UploadId"] = self._s3.create_multipart_upload(**upload, ContentType="video/mp4")["UploadId"]
        pieces = [self._random.randbytes(size) for size in (5 * MIB, 1000)]
        parts = []
        for number, piece in enumerate(pieces, 1):
            etag = self._s3.upload_part(**upload, PartNumber=number, Body=piece)["ETag"]
            parts.append({"PartNumber": number, "ETag": etag})
        written = self._s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
        self.stored[name] = StoredVersion(bucket, key, written["VersionId"], written["ETag"], b"".join(pieces))

    def _set_versioning(self, bucket: str, status: str) -> None:
        self._admin.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})


class ResticUser:
    """Backs up into a bucket with a compliance retention. In the second round, its key deletes the repository."""

    def __init__(self, url: str, owner: AccessKey, writer: AccessKey, home: Path) -> None:
        self._url = url
        self._owner = owner
        self._writer = writer
        self._home = home
        self._data = random.Random(2).randbytes(200_000)
        self._intact_at_s = 0

    def first_round(self) -> None:
        admin = self._owner.client(self._url)
        admin.create_bucket(Bucket="vault", ObjectLockEnabledForBucket=True)
        default = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 7}}}
        admin.put_object_lock_configuration(Bucket="vault", ObjectLockConfiguration=default)
        (self._home / "thesis").write_bytes(self._data)
        self._restic(f"s3:{self._url}/vault", "init")
        self._restic(f"s3:{self._url}/vault", "backup", "thesis")
        self._intact_at_s = math.ceil(time.time())

    def second_round(self) -> None:
        wait_until("a later second", lambda: time.time() > self._intact_at_s + 1)
        s3 = self._writer.client(self._url)
        for version in s3.list_object_versions(Bucket="vault")["Versions"]:
            s3.delete_object(Bucket="vault", Key=version["Key"])
            with pytest.raises(ClientError):
                s3.delete_object(Bucket="vault", Key=version["Key"], VersionId=version["VersionId"])
        assert s3.list_objects_v2(Bucket="vault")["KeyCount"] == 0

    def check_continues(self, url: str) -> None:
        """Recover the repository from its locked versions at ``url``, and restore the backup."""
        repository = tempfile.mkdtemp(dir=self._home)
        moment = datetime.fromtimestamp(self._intact_at_s, UTC).isoformat()
        options = ["--s3-provider=Other", "--s3-env-auth", f"--s3-endpoint={url}", f"--s3-version-at={moment}"]
        programs.run(self._home, self._writer.environment(url), "rclone", "copy", *options, ":s3:vault", repository)
        self._restic(repository, "restore", "latest", "--no-lock", "--target", f"{repository}/restored")
        assert Path(repository, "restored", "thesis").read_bytes() == self._data

        s3 = self._writer.client(url)
        s3.put_object(Bucket="vault", Key="afterwards", Body=b"x")
        assert s3.head_object(Bucket="vault", Key="afterwards")["ObjectLockMode"] == "COMPLIANCE"

    def _restic(self, repository: str, *arguments: str) -> None:
        variables = {**self._writer.environment(self._url), "RESTIC_PASSWORD": "password"}
        programs.run(self._home, variables, "restic", "--no-cache", "--repo", repository, *arguments)


def _tag_set(**tags: str) -> dict[str, Any]:
    return {"TagSet": [{"Key": key, "Value": value} for key, value in tags.items()]}


def _in_days(days: int) -> datetime:
    return datetime.now(UTC).replace(microsecond=0) + timedelta(days=days)
