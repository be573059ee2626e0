"""A valid request for every S3 operation, for tests of permissions. They send thousands, so they bypass boto3."""

import base64
import hashlib
import itertools
import re
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime, timedelta
from typing import NamedTuple
from urllib.parse import urlencode

import urllib3
from botocore.auth import S3SigV4Auth, S3SigV4PostAuth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

DENIED = "denied"
_REGION = "us-east-1"
_TAGS = "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>"
_SETTINGS = {  # subresource: the name in its operations, and a document
    "policy": (
        "BucketPolicy",
        '{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", '
        '"Resource": "arn:aws:s3:::BUCKET/public/*"}]}',
    ),
    "versioning": ("BucketVersioning", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"),
    "lifecycle": (
        "BucketLifecycleConfiguration",
        "<LifecycleConfiguration><Rule><ID>r</ID><Status>Enabled</Status><Filter><Prefix>never/</Prefix></Filter>"
        "<Expiration><Days>9</Days></Expiration></Rule></LifecycleConfiguration>",
    ),
    "notification": ("BucketNotificationConfiguration", "<NotificationConfiguration/>"),
    "tagging": ("BucketTagging", _TAGS),
    "cors": (
        "BucketCors",
        "<CORSConfiguration><CORSRule><AllowedOrigin>https://a.example</AllowedOrigin>"
        "<AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>",
    ),
    "object-lock": (
        "ObjectLockConfiguration",
        "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>",
    ),
    "ownershipControls": (
        "BucketOwnershipControls",
        "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>",
    ),
    "publicAccessBlock": ("PublicAccessBlock", "<PublicAccessBlockConfiguration/>"),
    "accelerate": ("BucketAccelerateConfiguration", "<AccelerateConfiguration/>"),
    "logging": ("BucketLogging", "<BucketLoggingStatus/>"),
    "requestPayment": (
        "BucketRequestPayment",
        "<RequestPaymentConfiguration><Payer>BucketOwner</Payer></RequestPaymentConfiguration>",
    ),
}
_ABSENT_SETTINGS = ("accelerate", "logging", "requestPayment", "encryption", "replication", "website")
_DELETABLE_SETTINGS = (
    "policy",
    "lifecycle",
    "tagging",
    "cors",
    "ownershipControls",
    "publicAccessBlock",
    *_ABSENT_SETTINGS[3:],
)
_numbers = itertools.count()
# MinIO closes some connections without notice after it has rejected a request.
_pool = urllib3.PoolManager(
    retries=urllib3.Retry(2, allowed_methods=None, respect_retry_after_header=False), timeout=30
)


class Request(NamedTuple):
    method: str
    target: str
    body: str = ""
    headers: Mapping[str, str] = {}
    form_key: str = ""  # of a POST form


class Key(NamedTuple):
    url: str
    id: str
    secret: str
    session_token: str | None = None

    def send(self, request: Request) -> urllib3.BaseHTTPResponse:
        credentials = Credentials(self.id, self.secret, self.session_token)
        url = self.url + request.target
        if request.form_key:
            return _post_form(credentials, url, request.form_key)
        body = request.body.encode()
        headers = dict(request.headers)
        if body:
            headers["Content-MD5"] = base64.b64encode(hashlib.md5(body).digest()).decode()
        signed = AWSRequest(request.method, url, headers, body)
        S3SigV4Auth(credentials, "s3", _REGION).add_auth(signed)
        return _pool.request(request.method, url, body=body or None, headers=dict(signed.headers))

    def outcome(self, request: Request) -> str:
        """Return DENIED, or the status and the error code, if any."""
        response = self.send(request)
        code = "".join(re.findall("<Code>(.*?)</Code>", response.data.decode()))
        if code == "AccessDenied" or (request.method == "HEAD" and response.status == 403):
            return DENIED
        return f"{response.status} {code}".strip()

    def must(self, method: str, target: str, body: str = "", **headers: str) -> urllib3.BaseHTTPResponse:
        response = self.send(Request(method, target, body, headers))
        assert response.status < 300, (method, target, response.data)
        return response

    def assume_role(self, policy: str | None = None) -> Key:
        form = {"Action": "AssumeRole", "Version": "2011-06-15"} | ({"Policy": policy} if policy else {})
        signed = AWSRequest(
            "POST", f"{self.url}/", {"Content-Type": "application/x-www-form-urlencoded"}, urlencode(form)
        )
        SigV4Auth(Credentials(self.id, self.secret), "sts", _REGION).add_auth(signed)
        response = _pool.request("POST", signed.url, body=signed.data, headers=dict(signed.headers))
        return Key(self.url, *(element(response, name) for name in ("AccessKeyId", "SecretAccessKey", "SessionToken")))


def element(response: urllib3.BaseHTTPResponse, name: str) -> str:
    found = re.search(f"<{name}>(.*?)</{name}>", response.data.decode())
    assert found is not None, response.data
    return found[1]


def _post_form(credentials: Credentials, url: str, key: str) -> urllib3.BaseHTTPResponse:
    conditions = [{"bucket": url.rpartition("/")[2]}, {"key": key}]
    form = AWSRequest("POST", url)
    form.context["s3-presign-post-fields"] = fields = {"key": key}
    form.context["s3-presign-post-policy"] = {"expiration": _in_hours(1), "conditions": conditions}
    S3SigV4PostAuth(credentials, "s3", _REGION).add_auth(form)
    return _pool.request("POST", url, fields={**fields, "file": ("name", b"data")})


def _in_hours(hours: int) -> str:
    return f"{datetime.now(UTC) + timedelta(hours=hours):%Y-%m-%dT%H:%M:%SZ}"


def deletion(bucket: str, key: str, version: str = "") -> Request:
    version_xml = version and f"<VersionId>{version}</VersionId>"
    return Request("POST", f"/{bucket}?delete", f"<Delete><Object><Key>{key}</Key>{version_xml}</Object></Delete>")


Preparation = Callable[[], Request]
"""Creates what a request needs, and returns the request."""


class ObjectRequests:
    """The operations on keys that start with ``prefix``, in a bucket with object lock. ``root`` prepares them.
    The object that they read, and its old version, are written with ``headers``."""

    def __init__(self, root: Key, bucket: str, prefix: str, **headers: str) -> None:
        self._root = root
        self._bucket = bucket
        self._prefix = prefix
        self._file = f"/{bucket}/{prefix}file"
        self._old_version = root.must("PUT", self._file, "old", **headers).headers["x-amz-version-id"]
        self._etag = root.must("PUT", self._file, "new", **headers).headers["ETag"]
        self._upload = self._new_upload()

    def _new_key(self) -> str:
        return f"{self._prefix}new-{next(_numbers)}"

    def _new_path(self) -> str:
        return f"/{self._bucket}/{self._new_key()}"

    def _new_version(self, suffix: str = "", **headers: str) -> tuple[str, str]:
        key = self._new_key() + suffix
        response = self._root.must("PUT", f"/{self._bucket}/{key}", "" if key.endswith("/") else "data", **headers)
        return key, response.headers.get("x-amz-version-id", "")

    def _existing_path(self, suffix: str = "") -> str:
        return f"/{self._bucket}/{self._new_version(suffix)[0]}"

    def _new_upload(self) -> str:
        path = self._new_path()
        return f"{path}?uploadId={element(self._root.must('POST', f'{path}?uploads'), 'UploadId')}"

    def _completion(self) -> Request:
        upload = self._new_upload()
        etag = self._root.must("PUT", f"{upload}&partNumber=1", "part").headers["ETag"]
        part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
        return Request("POST", upload, f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>")

    def _version_deletion(self, *, is_locked: bool = False) -> Request:
        key, version = self._new_version(**(_retention_headers() if is_locked else {}))
        headers = {"x-amz-bypass-governance-retention": "true"} if is_locked else {}
        return Request("DELETE", f"/{self._bucket}/{key}?versionId={version}", "", headers)

    def reads(self) -> dict[str, Request]:
        bucket, file, prefix = self._bucket, self._file, self._prefix
        old = f"{file}?versionId={self._old_version}"
        listed = urlencode({"prefix": prefix})
        return {
            "GetObject": Request("GET", file),
            "GetObject, range": Request("GET", file, "", {"Range": "bytes=1-", "If-Range": self._etag}),
            "GetObject, version": Request("GET", old),
            "GetObject, missing": Request("GET", f"{file}-missing"),
            "GetObject, directory": Request("GET", f"{file}-missing/"),
            "HeadObject": Request("HEAD", file),
            "HeadObject, version": Request("HEAD", old),
            "HeadObject, missing": Request("HEAD", f"{file}-missing"),
            "GetObjectAttributes": Request("GET", f"{file}?attributes", "", {"x-amz-object-attributes": "ETag"}),
            "GetObjectTagging": Request("GET", f"{file}?tagging"),
            "GetObjectTagging, version": Request("GET", f"{old}&tagging"),
            "GetObjectAcl": Request("GET", f"{file}?acl"),
            "GetObjectRetention": Request("GET", f"{file}?retention"),
            "GetObjectLegalHold": Request("GET", f"{file}?legal-hold"),
            "ListParts": Request("GET", self._upload),
            "ListObjects": Request("GET", f"/{bucket}?max-keys=1&{listed}"),
            "ListObjectsV2": Request("GET", f"/{bucket}?list-type=2&delimiter=%2F&max-keys=1&{listed}"),
            "ListObjectsV2, no keys": Request("GET", f"/{bucket}?list-type=2&max-keys=0&{listed}"),
            "ListObjectsV2, no slash": Request("GET", f"/{bucket}?list-type=2&max-keys=1&prefix={prefix[:1]}"),
            "ListObjectVersions": Request("GET", f"/{bucket}?versions&max-keys=1&{listed}"),
            "ListMultipartUploads": Request("GET", f"/{bucket}?uploads&max-uploads=1&{listed}"),
        }

    def writes(self) -> dict[str, Preparation]:
        bucket, new, existing = self._bucket, self._new_path, self._existing_path
        source = {"x-amz-copy-source": self._file}
        old_source = {"x-amz-copy-source": f"{self._file}?versionId={self._old_version}"}
        hold = {"x-amz-object-lock-legal-hold": "ON"}
        retention = f"<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>{_in_hours(9)}</RetainUntilDate></Retention>"
        no_hold = "<LegalHold><Status>OFF</Status></LegalHold>"
        return {
            "PutObject": lambda: Request("PUT", new(), "data"),
            "PutObject, new directory": lambda: Request("PUT", f"{new()}/file", "data"),
            "PutObject, directory": lambda: Request("PUT", f"{new()}/"),
            "PutObject, If-None-Match": lambda: Request("PUT", new(), "data", {"If-None-Match": "*"}),
            "PutObject, If-Match": lambda: Request("PUT", self._file, "new", {"If-Match": self._etag}),
            "PutObject, tags": lambda: Request("PUT", new(), "data", {"x-amz-tagging": "k=v"}),
            "PutObject, private": lambda: Request("PUT", new(), "data", {"x-amz-acl": "private"}),
            "PutObject, public": lambda: Request("PUT", new(), "data", {"x-amz-acl": "public-read"}),
            "PutObject, retention": lambda: Request("PUT", new(), "data", _retention_headers()),
            "PutObject, legal hold": lambda: Request("PUT", new(), "data", hold),
            "PostObject": lambda: Request("POST", f"/{bucket}", form_key=self._new_key()),
            "CopyObject": lambda: Request("PUT", new(), "", source),
            "CopyObject, version": lambda: Request("PUT", new(), "", old_source),
            "CreateMultipartUpload": lambda: Request("POST", f"{new()}?uploads"),
            "CreateMultipartUpload, legal hold": lambda: Request("POST", f"{new()}?uploads", "", hold),
            "UploadPart": lambda: Request("PUT", f"{self._upload}&partNumber=1", "part"),
            "UploadPartCopy": lambda: Request("PUT", f"{self._upload}&partNumber=2", "", source),
            "CompleteMultipartUpload": self._completion,
            "AbortMultipartUpload": lambda: Request("DELETE", self._new_upload()),
            "PutObjectTagging": lambda: Request("PUT", f"{self._file}?tagging", _TAGS),
            "DeleteObjectTagging": lambda: Request("DELETE", f"{self._file}?tagging"),
            "PutObjectAcl": lambda: Request("PUT", f"{self._file}?acl", "", {"x-amz-acl": "private"}),
            "PutObjectRetention": lambda: Request("PUT", f"{existing()}?retention", retention),
            "PutObjectLegalHold": lambda: Request("PUT", f"{self._file}?legal-hold", no_hold),
            "DeleteObject": lambda: Request("DELETE", existing()),
            "DeleteObject, missing": lambda: Request("DELETE", new()),
            "DeleteObject, directory": lambda: Request("DELETE", existing("/")),
            "DeleteObject, version": self._version_deletion,
            "DeleteObject, bypass": lambda: self._version_deletion(is_locked=True),
            "DeleteObjects": lambda: deletion(bucket, self._new_version()[0]),
            "DeleteObjects, version": lambda: deletion(bucket, *self._new_version()),
        }

    def __iter__(self) -> Iterator[tuple[str, Preparation]]:
        for name, request in self.reads().items():
            yield name, lambda request=request: request
        yield from self.writes().items()


def _retention_headers() -> dict[str, str]:
    return {"x-amz-object-lock-mode": "GOVERNANCE", "x-amz-object-lock-retain-until-date": _in_hours(9)}


def bucket_requests(root: Key, bucket: str, spare: str) -> Iterator[tuple[str, Preparation]]:
    """Yield the operations on a bucket with object lock. They create and delete ``spare`` and ``SPARE-locked``."""

    def without_spare(request: Request) -> Request:
        root.send(Request("DELETE", request.target))
        return request

    def with_spare(request: Request) -> Request:
        root.send(Request("PUT", request.target))
        return request

    with_lock = {"x-amz-bucket-object-lock-enabled": "true"}
    yield "CreateBucket", lambda: without_spare(Request("PUT", f"/{spare}"))
    yield "CreateBucket, existing", lambda: with_spare(Request("PUT", f"/{spare}"))
    yield "CreateBucket, object lock", lambda: without_spare(Request("PUT", f"/{spare}-locked", "", with_lock))
    yield "DeleteBucket", lambda: with_spare(Request("DELETE", f"/{spare}"))
    yield (
        "DeleteBucket, forced",
        lambda: with_spare(Request("DELETE", f"/{spare}", "", {"x-minio-force-delete": "true"})),
    )
    for name, request in setting_requests(bucket).items():
        yield name, lambda request=request: request


def setting_requests(bucket: str) -> dict[str, Request]:
    requests = {
        "ListBuckets": Request("GET", "/"),
        "HeadBucket": Request("HEAD", f"/{bucket}"),
        "GetBucketLocation": Request("GET", f"/{bucket}?location"),
        # A missing prefix lists the same keys, but on MinIO it matches no condition on s3:prefix, not even "*".
        "ListObjectsV2, bucket": Request("GET", f"/{bucket}?list-type=2&delimiter=%2F&prefix="),
        "ListObjectVersions, bucket": Request("GET", f"/{bucket}?versions&max-keys=1&prefix="),
        "PutBucketAcl": Request("PUT", f"/{bucket}?acl", "", {"x-amz-acl": "private"}),
        "GetBucketAcl": Request("GET", f"/{bucket}?acl"),
        "GetBucketPolicyStatus": Request("GET", f"/{bucket}?policyStatus"),
    }
    for subresource, (name, document) in _SETTINGS.items():
        requests[f"Put{name}"] = Request("PUT", f"/{bucket}?{subresource}", document.replace("BUCKET", bucket))
        if subresource not in _ABSENT_SETTINGS:
            requests[f"Get{name}"] = Request("GET", f"/{bucket}?{subresource}")
        if subresource in _DELETABLE_SETTINGS:
            requests[f"Delete{name.removesuffix('Configuration')}"] = Request("DELETE", f"/{bucket}?{subresource}")
    for subresource in _ABSENT_SETTINGS:
        requests[f"GET ?{subresource}"] = Request("GET", f"/{bucket}?{subresource}")
        if subresource in _DELETABLE_SETTINGS:
            requests[f"DELETE ?{subresource}"] = Request("DELETE", f"/{bucket}?{subresource}")
    return requests
