"""A source for ``raftfs import`` with AWS's ACLs, which MinIO lacks."""

import hashlib
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlsplit

from tests.system.exposure.documents import ALL_USERS

PRIVATE_KEY = "x"
PUBLIC_KEY = "d/x"
_DATA = "imported"
_ETAG = f'"{hashlib.md5(_DATA.encode()).hexdigest()}"'
_TIME = "2024-05-01T10:00:00.000Z"
_GRANTEE = '<Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type'
_OWNER = f'<Grant>{_GRANTEE}="CanonicalUser"><ID>owner</ID></Grantee><Permission>FULL_CONTROL</Permission></Grant>'
_EVERYONE = f'<Grant>{_GRANTEE}="Group"><URI>{ALL_USERS}</URI></Grantee><Permission>READ</Permission></Grant>'
_ERRORS_OF_ABSENT_SETTINGS = {
    "cors": "NoSuchCORSConfiguration",
    "encryption": "ServerSideEncryptionConfigurationNotFoundError",
    "lifecycle": "NoSuchLifecycleConfiguration",
    "object-lock": "ObjectLockConfigurationNotFoundError",
    "ownershipControls": "OwnershipControlsNotFoundError",
    "policy": "NoSuchBucketPolicy",
    "publicAccessBlock": "NoSuchPublicAccessBlockConfiguration",
    "replication": "ReplicationConfigurationNotFoundError",
    "tagging": "NoSuchTagSet",
    "website": "NoSuchWebsiteConfiguration",
}
Responses = dict[tuple[str, str], str]
"""The body for each path and subresource."""


def _acl(is_public: bool) -> str:
    grants = _OWNER + _EVERYONE if is_public else _OWNER
    owner = "<Owner><ID>owner</ID></Owner>"
    return f"<AccessControlPolicy>{owner}<AccessControlList>{grants}</AccessControlList></AccessControlPolicy>"


def bucket_responses(bucket: str, *, is_listable: bool, ignores_acls: bool, policy: str | None) -> Responses:
    """Describe a bucket with PRIVATE_KEY and PUBLIC_KEY. On AWS, the ACL of a bucket only makes it listable."""
    keys = sorted((PRIVATE_KEY, PUBLIC_KEY))
    details = f"<LastModified>{_TIME}</LastModified><ETag>{_ETAG}</ETag><Size>{len(_DATA)}</Size>"
    latest = "<VersionId>null</VersionId><IsLatest>true</IsLatest>"
    versions = "".join(f"<Version><Key>{key}</Key>{details}{latest}</Version>" for key in keys)
    contents = "".join(f"<Contents><Key>{key}</Key>{details}</Contents>" for key in keys)
    listed = f"<Bucket><Name>{bucket[1:]}</Name><CreationDate>{_TIME}</CreationDate></Bucket>"
    responses = {
        ("", ""): f"<ListAllMyBucketsResult><Buckets>{listed}</Buckets></ListAllMyBucketsResult>",
        (bucket, "acl"): _acl(is_listable),
        (bucket, "list-type"): f"<ListBucketResult><IsTruncated>false</IsTruncated>{contents}</ListBucketResult>",
        (bucket, "location"): "<LocationConstraint/>",
        (bucket, "logging"): "<BucketLoggingStatus/>",
        (bucket, "notification"): "<NotificationConfiguration/>",
        (bucket, "versioning"): "<VersioningConfiguration/>",
        (bucket, "versions"): f"<ListVersionsResult><IsTruncated>false</IsTruncated>{versions}</ListVersionsResult>",
    }
    if ignores_acls:
        block = "<IgnorePublicAcls>true</IgnorePublicAcls>"
        responses[bucket, "publicAccessBlock"] = (
            f"<PublicAccessBlockConfiguration>{block}</PublicAccessBlockConfiguration>"
        )
    if policy is not None:
        responses[bucket, "policy"] = policy
    for key in keys:
        responses[f"{bucket}/{key}", ""] = _DATA
        responses[f"{bucket}/{key}", "acl"] = _acl(key == PUBLIC_KEY)
        responses[f"{bucket}/{key}", "tagging"] = "<Tagging><TagSet/></Tagging>"
    return responses


class _Handler(BaseHTTPRequestHandler):
    def __init__(self, responses: Responses, *arguments: Any) -> None:
        self._responses = responses
        super().__init__(*arguments)

    def _find_response(self) -> tuple[int, str]:
        url = urlsplit(self.path)
        path = url.path.rstrip("/")
        for name in [*parse_qs(url.query, keep_blank_values=True), ""]:
            if (path, name) in self._responses:
                return 200, self._responses[path, name]
            if name in _ERRORS_OF_ABSENT_SETTINGS:
                return 404, f"<Error><Code>{_ERRORS_OF_ABSENT_SETTINGS[name]}</Code></Error>"
        return 404, "<Error><Code>NoSuchKey</Code></Error>"

    def do_GET(self) -> None:
        status, body = self._find_response()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", _ETAG)
        self.send_header("Last-Modified", "Wed, 01 May 2024 10:00:00 GMT")
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body.encode())

    do_HEAD = do_GET

    def log_message(self, *_: Any) -> None:
        pass


@contextmanager
def serving(responses: Responses) -> Iterator[str]:
    """Yield the URL of a server on loopback."""
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(_Handler, responses)) as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.02})
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()
