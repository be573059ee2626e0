"""Records all that S3 shows of a store: each bucket's configuration, its listings, and every version."""

import json
from collections.abc import Sequence
from typing import Any
from urllib.parse import quote

from botocore.exceptions import ClientError

from tests.support.http_requests import send
from tests.system.recovery.responses import Responses, fingerprint
from tests.system.recovery.s3_applications import AccessKey

_BUCKET_OPERATIONS = (
    "get_bucket_versioning",
    "get_object_lock_configuration",
    "get_bucket_lifecycle_configuration",
    "get_bucket_policy",
    "get_bucket_tagging",
    "get_bucket_cors",
    "get_bucket_notification_configuration",
    "get_public_access_block",
)


def record_s3(responses: Responses, url: str, key: AccessKey) -> None:
    recorder = _Recorder(responses, url, key)
    for bucket in recorder.call("list_buckets")["Buckets"]:
        recorder.record_bucket(bucket["Name"])


def record_current_objects(responses: Responses, url: str, key: AccessKey) -> None:
    """Record what does not depend on version IDs, or on positions in a listing."""
    recorder = _Recorder(responses, url, key)
    s3 = key.client(url)
    for bucket in s3.list_buckets()["Buckets"]:
        for listed in s3.list_objects_v2(Bucket=bucket["Name"]).get("Contents", ()):
            if not listed["Key"].endswith("/"):
                recorder.call("get_object", "current", Bucket=bucket["Name"], Key=listed["Key"])
                recorder.call("get_object_tagging", "current", Bucket=bucket["Name"], Key=listed["Key"])


def record_buckets(url: str, key: AccessKey, buckets: Sequence[str], suffix: str = "") -> Responses:
    """Record the buckets whose names end with ``suffix`` as if they did not."""
    responses = Responses()
    recorder = _Recorder(responses, url, key)
    for bucket in buckets:
        recorder.record_bucket(bucket + suffix)
    responses.by_request = {
        request.replace(suffix, ""): {
            name: value.replace(suffix, "") if isinstance(value, str) else value for name, value in fields.items()
        }
        for request, fields in responses.by_request.items()
    }
    return responses


class _Recorder:
    def __init__(self, responses: Responses, url: str, key: AccessKey) -> None:
        self._responses = responses
        self._url = url
        self._s3 = key.client(url)

    def call(self, operation: str, label: str = "S3", **arguments: Any) -> dict[str, Any]:
        """Record and return a response, which may be an error."""
        try:
            response = getattr(self._s3, operation)(**arguments)
        except ClientError as error:
            response = {
                "Error": error.response["Error"]["Code"],
                "ResponseMetadata": error.response["ResponseMetadata"],
            }
        if "Body" in response:
            response["Body"] = fingerprint(response["Body"].read())
        if "Policy" in response:
            response["Policy"] = json.loads(response["Policy"])
        metadata = response.pop("ResponseMetadata")
        response["status"] = metadata["HTTPStatusCode"]
        response["headers"] = metadata["HTTPHeaders"]
        self._responses.add(" ".join([label, operation, *map(str, arguments.values())]), response)
        return response

    def record_bucket(self, bucket: str) -> None:
        for operation in _BUCKET_OPERATIONS:
            self.call(operation, Bucket=bucket)
        self.call("list_objects_v2", Bucket=bucket)
        self.call("list_objects_v2", Bucket=bucket, Delimiter="/")
        self._record_anonymous(bucket)

        listing = self.call("list_object_versions", Bucket=bucket)
        assert not listing["IsTruncated"]
        for version in [*listing.get("Versions", []), *listing.get("DeleteMarkers", [])]:
            self._record_version(Bucket=bucket, Key=version["Key"], VersionId=version["VersionId"])
            if version["IsLatest"]:
                self.call("head_object", Bucket=bucket, Key=version["Key"])
                self._record_anonymous(f"{bucket}/{version['Key']}")

    def _record_version(self, **address: str) -> None:
        found = self.call("get_object", **address)
        if "TagCount" in found:
            self.call("get_object_tagging", **address)
        if "ObjectLockMode" in found:
            self.call("get_object_retention", **address)
        if "-" in found.get("ETag", ""):
            self.call("head_object", **address, PartNumber=2)

    def _record_anonymous(self, path: str) -> None:
        response = send(self._url, "GET", f"/{quote(path)}")
        recorded: dict[str, Any] = {"status": response.status}
        if response.status == 200:
            recorded["Body"] = fingerprint(response.body)
        self._responses.add(f"S3 anonymous {path}", recorded)
