"""A small in-memory S3 provider with configurable quirks."""

import base64
import hashlib
import http.server
import threading
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from email.message import Message
from typing import NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit
from xml.sax.saxutils import escape

from raftfs.copying.replication.bucket import Bucket

MARKER = ".raftfs-follow.json"
_STORED_HEADER_PREFIXES = (
    "x-amz-meta-",
    "content-type",
    "content-disposition",
    "cache-control",
    "expires",
    "x-amz-tagging",
)


class S3Request(NamedTuple):
    method: str
    key: str
    query: dict[str, str]
    headers: Message
    body: bytes

    @property
    def origin(self) -> str | None:
        source = self.headers["x-amz-copy-source"]
        return source and unquote(source).lstrip("/").partition("/")[2]


class S3Object(NamedTuple):
    data: bytes
    headers: dict[str, str]
    etag: str


class S3Rejection(Exception):
    """An error response. The arguments are the HTTP status and the S3 error code."""


def etag_of(data: bytes) -> str:
    return f'"{hashlib.md5(data).hexdigest()}"'


class FakeS3Provider:
    """``conditions`` is "enforced", "ignored" or "rejected". ``rule`` sees each request first, and may raise
    S3Rejection. ``written`` lists every (key, bytes) that was ever visible to readers."""

    def __init__(self) -> None:
        self.conditions = "enforced"
        self.rule: Callable[[S3Request], object] = lambda _: None
        self.objects: dict[str, S3Object] = {}
        self.uploads: dict[str, tuple[dict[str, str], dict[int, bytes]]] = {}
        self.requests: list[S3Request] = []
        self.written: list[tuple[str, bytes]] = []
        self.url, self._lock = "", threading.Lock()

    def connect(self, **options) -> Bucket:
        keys = {"aws_access_key_id": "key", "aws_secret_access_key": "secret"}
        return Bucket("s3://copy", endpoint_url=self.url, region_name="us-east-1", **keys, **options)

    @property
    def files(self) -> dict[str, bytes]:
        return {f"/{key}": one.data for key, one in self.objects.items() if key != MARKER and not key.endswith("/")}

    @property
    def uploaded_bytes(self) -> int:
        return sum(len(one.body) for one in self.requests if one.method == "PUT" and one.key != MARKER)

    def respond(self, request: S3Request) -> tuple[int, bytes, dict[str, str]]:
        self.requests.append(request)
        try:
            self.rule(request)
            with self._lock:
                self._check_request(request)
                return (
                    self._handle_multipart(request)
                    if request.query.keys() & {"uploads", "uploadId"}
                    else self._handle_basic(request)
                )
        except S3Rejection as rejected:
            status, code = rejected.args
            return status, f"<Error><Code>{code}</Code><Message>rejected</Message></Error>".encode(), {}

    def _check_request(self, request: S3Request) -> None:
        headers, present = request.headers, self.objects.get(request.key)
        md5 = base64.b64encode(hashlib.md5(request.body).digest()).decode()
        if request.method == "PUT" and not request.origin and headers["Content-MD5"] != md5:
            raise S3Rejection(400, "InvalidDigest")
        if self.conditions == "rejected" and any(name.lower().endswith("-match") for name in headers):
            raise S3Rejection(501, "NotImplemented")
        expected = {
            "If-Match": present and present.etag,
            "If-None-Match": None if present else "*",
            "x-amz-copy-source-if-match": request.origin and self._find(request.origin).etag,
        }
        if self.conditions == "enforced" and any(headers[name] not in (None, one) for name, one in expected.items()):
            raise S3Rejection(412, "PreconditionFailed")

    def _find(self, key: str) -> S3Object:
        if key not in self.objects:
            raise S3Rejection(404, "NoSuchKey")
        return self.objects[key]

    def _store(self, key: str, stored: S3Object) -> None:
        self.objects[key] = stored
        self.written.append((key, stored.data))

    def _handle_basic(self, request: S3Request) -> tuple[int, bytes, dict[str, str]]:
        if not request.key:
            keys = [key for key in sorted(self.objects) if key.startswith(request.query.get("prefix", ""))]
            listed = "".join(f"<Contents><Key>{escape(key)}</Key></Contents>" for key in keys)
            return 200, f"<ListBucketResult>{listed}</ListBucketResult>".encode(), {}
        if request.method == "DELETE":
            self.objects.pop(request.key, None)
            return 204, b"", {}
        if request.method == "PUT":
            data = self._find(request.origin).data if request.origin else request.body
            self._store(request.key, S3Object(data, _stored_headers(request), etag_of(data)))
            return 200, b"<CopyObjectResult/>" * bool(request.origin), {"ETag": etag_of(data)}
        found = self._find(request.key)
        return 200, found.data, found.headers | {"ETag": found.etag}

    def _handle_multipart(self, request: S3Request) -> tuple[int, bytes, dict[str, str]]:
        if "uploads" in request.query:
            self.uploads[name := uuid.uuid4().hex] = _stored_headers(request), {}
            return 200, f"<Result><UploadId>{name}</UploadId></Result>".encode(), {}
        if (name := request.query["uploadId"]) not in self.uploads:
            raise S3Rejection(404, "NoSuchUpload")
        headers, parts = self.uploads[name]
        if request.method == "GET":
            listed = (f"<Part><PartNumber>{at}</PartNumber><ETag>{etag_of(parts[at])}</ETag></Part>" for at in parts)
            return 200, f"<Result>{''.join(listed)}</Result>".encode(), {}
        if request.method == "PUT":
            data = request.body
            if request.origin:
                first, last = request.headers.get("x-amz-copy-source-range", "bytes=0-0")[6:].split("-")
                data = self._find(request.origin).data[int(first) : int(last) + 1]
            parts[int(request.query["partNumber"])] = data
            result = f"<CopyPartResult><ETag>{etag_of(data)}</ETag></CopyPartResult>"
            return 200, result.encode() * bool(request.origin), {"ETag": etag_of(data)}
        del self.uploads[name]
        if request.method == "DELETE":
            return 204, b"", {}
        ordered = [parts[at] for at in sorted(parts)]
        etag = etag_of(b"".join(hashlib.md5(part).digest() for part in ordered))
        self._store(request.key, S3Object(b"".join(ordered), headers, f'{etag[:-1]}-{len(ordered)}"'))
        return 200, b"<Result/>", {}


def _stored_headers(request: S3Request) -> dict[str, str]:
    return {
        name.lower(): text for name, text in request.headers.items() if name.lower().startswith(_STORED_HEADER_PREFIXES)
    }


@contextmanager
def running_provider() -> Iterator[FakeS3Provider]:
    provider = FakeS3Provider()

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

        def respond(self) -> None:
            url, body = urlsplit(self.path), self.rfile.read(int(self.headers.get("Content-Length", 0)))
            key, query = unquote(url.path)[1:].partition("/")[2], dict(parse_qsl(url.query, keep_blank_values=True))
            status, data, headers = provider.respond(S3Request(self.command, key, query, self.headers, body))
            self.send_response(status)
            for name, text in (headers | {"Content-Length": str(len(data))}).items():
                self.send_header(name, text)
            self.end_headers()
            self.wfile.write(b"" if self.command == "HEAD" else data)

        do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = respond

        def log_message(self, *_) -> None:
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        provider.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield provider
        finally:
            server.shutdown()
