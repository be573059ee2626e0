"""S3, through boto3. Plain HTTP requests use presigned URLs."""

from collections.abc import Callable
from typing import Any, NamedTuple
from xml.etree import ElementTree

from botocore.exceptions import ClientError
from urllib3 import BaseHTTPResponse, PoolManager

from tests.system.interfaces.adapters.http import HttpInterface, expect_status
from tests.system.interfaces.model import BucketSettings

PART_BYTES_MIN = 5 * 1024**2
_CLIENT_METHODS = {"GET": "get_object", "HEAD": "head_object", "PUT": "put_object"}


class ListedVersion(NamedTuple):
    key: str
    version_id: str
    is_marker: bool
    is_latest: bool


class S3(HttpInterface):
    unavailable_statuses = (500, 503)  # S3 has no code for an unknown outcome, so the gateway reports InternalError

    def __init__(self, client: Any, pool: PoolManager, bucket: str) -> None:
        super().__init__(pool)
        self.client = client
        self.bucket = bucket

    def url(self, method: str, path: str) -> str:
        return self.client.generate_presigned_url(_CLIENT_METHODS[method], self._object(path))

    def read(self, path: str, **options: str) -> bytes | None:
        try:
            return self.client.get_object(**self._object(path), **options)["Body"].read()
        except self.client.exceptions.NoSuchKey:
            return None

    def sizes(self) -> dict[str, int]:
        objects = self.client.list_objects_v2(Bucket=self.bucket).get("Contents", [])
        return {found["Key"]: found["Size"] for found in objects if not found["Key"].endswith("/")}

    def write(self, path: str, content: bytes) -> None:
        self.client.put_object(**self._object(path), Body=content)

    def write_public(self, path: str, content: bytes) -> None:
        self.client.put_object(**self._object(path), Body=content, ACL="public-read")

    def set_public(self, path: str, *, is_public: bool) -> None:
        self.client.put_object_acl(**self._object(path), ACL="public-read" if is_public else "private")

    def get_anonymously(self, path: str) -> BaseHTTPResponse:
        return self.send("GET", f"{self.client.meta.endpoint_url}/{self.bucket}/{path}")

    def tags(self, path: str, version_id: str) -> dict[str, str]:
        return _from_tag_set(self.client.get_object_tagging(**self._object(path), VersionId=version_id))

    def set_tags(self, path: str, version_id: str, tags: dict[str, str]) -> None:
        self.client.put_object_tagging(**self._object(path), VersionId=version_id, Tagging=_to_tag_set(tags))

    def configure_bucket(self, settings: BucketSettings) -> None:
        """Set the tags and the CORS rule."""
        self.client.put_bucket_tagging(Bucket=self.bucket, Tagging=_to_tag_set(settings.tags))
        if settings.cors_origin is None:
            self.client.delete_bucket_cors(Bucket=self.bucket)
        else:
            rule = {"AllowedOrigins": [settings.cors_origin], "AllowedMethods": ["GET"]}
            self.client.put_bucket_cors(Bucket=self.bucket, CORSConfiguration={"CORSRules": [rule]})

    def bucket_settings(self) -> BucketSettings:
        status = self.client.get_bucket_versioning(Bucket=self.bucket).get("Status")
        tagging = self._optional_setting(self.client.get_bucket_tagging, "NoSuchTagSet")
        cors = self._optional_setting(self.client.get_bucket_cors, "NoSuchCORSConfiguration")
        origin = cors and cors["CORSRules"][0]["AllowedOrigins"][0]
        return BucketSettings(status == "Enabled", tagging and _from_tag_set(tagging), origin)

    def _optional_setting(self, get: Callable[..., Any], missing_code: str) -> Any:
        try:
            return get(Bucket=self.bucket)
        except ClientError as error:
            if error.response["Error"]["Code"] != missing_code:
                raise
            return None

    def copy(self, source: str, target: str, version_id: str | None = None) -> None:
        copied = self._object(source)
        if version_id is not None:
            copied["VersionId"] = version_id
        # S3 allows a copy onto itself only if it replaces the metadata.
        directive = "REPLACE" if source == target else "COPY"
        self.client.copy_object(**self._object(target), CopySource=copied, MetadataDirective=directive)

    def remove(self, path: str, **options: str) -> None:
        self.client.delete_object(**self._object(path), **options)

    def upload_parts(self, path: str, parts: list[bytes | dict[str, str]]) -> None:
        """Make a multipart upload. A part is data, or the arguments of UploadPartCopy."""
        upload = self._object(path)
        upload["UploadId"] = self.client.create_multipart_upload(**upload)["UploadId"]
        uploaded = []
        for number, part in enumerate(parts, start=1):
            if isinstance(part, bytes):
                result = self.client.upload_part(**upload, PartNumber=number, Body=part)
            else:
                result = self.client.upload_part_copy(**upload, PartNumber=number, **part)["CopyPartResult"]
            uploaded.append({"PartNumber": number, "ETag": result["ETag"]})
        self.client.complete_multipart_upload(**upload, MultipartUpload={"Parts": uploaded})

    def list_versions(self, page_size: int = 1000) -> list[ListedVersion]:
        """Return the versions and delete markers of files in the order of the XML documents, which boto3 loses."""
        listed = []
        parameters = {"Bucket": self.bucket, "MaxKeys": page_size}
        while True:
            url = self.client.generate_presigned_url("list_object_versions", parameters)
            page = ElementTree.fromstring(expect_status(self.send("GET", url), 200).data)
            for element in page:
                tag = element.tag.rpartition("}")[2]
                if tag in ("Version", "DeleteMarker"):
                    key = element.findtext("{*}Key")
                    is_latest = element.findtext("{*}IsLatest") == "true"
                    listed.append(ListedVersion(key, element.findtext("{*}VersionId"), tag != "Version", is_latest))
            if page.findtext("{*}IsTruncated") != "true":
                return [entry for entry in listed if not entry.key.endswith("/")]
            parameters["KeyMarker"] = page.findtext("{*}NextKeyMarker")
            parameters["VersionIdMarker"] = page.findtext("{*}NextVersionIdMarker")

    def _object(self, path: str) -> dict[str, str]:
        return {"Bucket": self.bucket, "Key": path}


def _to_tag_set(tags: dict[str, str]) -> dict[str, Any]:
    return {"TagSet": [{"Key": key, "Value": value} for key, value in tags.items()]}


def _from_tag_set(response: dict[str, Any]) -> dict[str, str]:
    return {tag["Key"]: tag["Value"] for tag in response["TagSet"]}
