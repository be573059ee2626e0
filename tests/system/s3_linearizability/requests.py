"""Sends the calls of the model with boto3, and translates the responses into its results."""

import hashlib
import random
from collections.abc import Sequence
from typing import Any

import boto3
from botocore.config import Config

from tests.system.s3_linearizability import model

_SIZES = (100,) * 8 + (40_000, 150_000)  # stored in the log, or as a chunk


def connect(url: str, key: str, secret: str) -> Any:
    """Return a client that never retries, because S3 would apply the repeated write a second time."""
    return boto3.client(
        "s3",
        endpoint_url=url,
        region_name="us-east-1",
        aws_access_key_id=key,
        aws_secret_access_key=secret,
        config=Config(retries={"total_max_attempts": 1}, proxies={}),
    )


class Requests:
    """The requests for the keys below ``prefix``. Errors are raised as boto3's exceptions."""

    def __init__(self, bucket: str, prefix: str) -> None:
        self._bucket = bucket
        self._prefix = prefix
        self._content_by_etag: dict[str, str] = {}
        self._upload_ids: dict[str, str] = {}
        self.version_ids: dict[str, str] = {}
        """By the name of an acknowledged put."""

    def send(self, s3: Any, call: model.Call) -> str:
        match call:
            case model.Put():
                self._put(s3, call)
            case model.Copy():
                return self._copy(s3, call)
            case model.Delete(key, if_match):
                s3.delete_object(**self._object(key), **self._etag_condition("IfMatch", if_match))
            case model.DeleteVersion(key, name):
                s3.delete_object(**self._object(key), VersionId=self.version_ids[name])
            case model.Complete(key, name, if_absent):
                parts = {"Parts": [{"PartNumber": 1, "ETag": _etag(self._body(name))}]}
                s3.complete_multipart_upload(**self._upload(key, name), MultipartUpload=parts, **_absence(if_absent))
            case model.Abort(key, name):
                s3.abort_multipart_upload(**self._upload(key, name))
            case model.ListParts(key, name):
                s3.list_parts(**self._upload(key, name))
            case model.Get(key):
                response = s3.get_object(**self._object(key))
                if self._content_by_etag.get(_etag(response["Body"].read())) != self._content_of(response):
                    return "BodyDiffersFromETag"
                return self._describe(response)
            case model.Head(key):
                return self._describe(s3.head_object(**self._object(key)))
            case model.List():
                return self._list(s3, call)
            case model.ListVersions(key):
                return self._list_versions(s3, key)
        return model.OK

    def delete_all(self, s3: Any, keys: Sequence[str]) -> list[str]:
        """Send a bulk delete, and return the result for each key."""
        objects = [{"Key": self._prefix + key} for key in keys]
        response = s3.delete_objects(Bucket=self._bucket, Delete={"Objects": objects})
        results = {entry["Key"]: model.OK for entry in response.get("Deleted", [])}
        results |= {entry["Key"]: entry["Code"] for entry in response.get("Errors", [])}
        return [results[self._prefix + key] for key in keys]

    def prepare_upload(self, s3: Any, key: str, name: str) -> None:
        """Create a multipart upload with one part."""
        body = self._body(name)
        self._content_by_etag[_etag(body)] = name
        self._content_by_etag[_etag(hashlib.md5(body).digest(), "-1")] = name
        self._upload_ids[name] = s3.create_multipart_upload(**self._object(key), Metadata={"name": name})["UploadId"]
        s3.upload_part(**self._upload(key, name), PartNumber=1, Body=body)

    def _put(self, s3: Any, call: model.Put) -> None:
        body = self._body(call.name)
        self._content_by_etag[_etag(body)] = call.name
        conditions = _absence(call.if_absent) | self._etag_condition("IfMatch", call.if_match)
        response = s3.put_object(**self._object(call.key), Body=body, Metadata={"name": call.name}, **conditions)
        if "VersionId" in response:
            self.version_ids[call.name] = response["VersionId"]

    def _copy(self, s3: Any, call: model.Copy) -> str:
        response = s3.copy_object(
            **self._object(call.key),
            CopySource=self._object(call.source),
            MetadataDirective="REPLACE",
            Metadata={"name": call.name},
            **self._etag_condition("CopySourceIfMatch", call.if_source_match),
        )
        return model.success([self._content_of(response["CopyObjectResult"])])

    def _list(self, s3: Any, call: model.List) -> str:
        page = s3.list_objects_v2(Bucket=self._bucket, Prefix=self._prefix + call.prefix, Delimiter=call.delimiter)
        entries = [f"{entry['Key']}={self._content_of(entry)}" for entry in page.get("Contents", [])]
        entries += [entry["Prefix"] for entry in page.get("CommonPrefixes", [])]
        return model.success(sorted(entry.removeprefix(self._prefix) for entry in entries))

    def _list_versions(self, s3: Any, key: str) -> str:
        page = s3.list_object_versions(Bucket=self._bucket, Prefix=self._prefix + key)
        versions = page.get("Versions", [])
        latest = ",".join(self._content_of(version) for version in versions if version["IsLatest"])
        return model.describe_versions(map(self._content_of, versions), latest, len(page.get("DeleteMarkers", [])))

    def _describe(self, response: dict[str, Any]) -> str:
        return model.success([self._content_of(response), response["Metadata"].get("name", "(no name)")])

    def _content_of(self, entry: dict[str, Any]) -> str:
        return self._content_by_etag.get(entry["ETag"], "(unwritten)")

    def _body(self, name: str) -> bytes:
        draw = random.Random(self._prefix + name)
        return draw.randbytes(draw.choice(_SIZES))

    def _etag_condition(self, parameter: str, content: str | None) -> dict[str, str]:
        return {} if content is None else {parameter: _etag(self._body(content))}

    def _object(self, key: str) -> dict[str, str]:
        return {"Bucket": self._bucket, "Key": self._prefix + key}

    def _upload(self, key: str, name: str) -> dict[str, str]:
        return {**self._object(key), "UploadId": self._upload_ids[name]}


def _etag(data: bytes, suffix: str = "") -> str:
    return f'"{hashlib.md5(data).hexdigest()}{suffix}"'


def _absence(if_absent: bool) -> dict[str, str]:
    return {"IfNoneMatch": "*"} if if_absent else {}
