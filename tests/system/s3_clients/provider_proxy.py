"""A proxy in front of an S3 server, and the rules with which it imitates providers that the tests cannot run."""

import http.client
import http.server
import re
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any
from urllib.parse import parse_qs, urlsplit

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

_HOP_HEADERS = ("connection", "content-length", "expect", "host", "transfer-encoding")
_SIGNATURE_HEADERS = ("authorization", "x-amz-date", "x-amz-content-sha256")
_UUID = "[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
_LONG_ID_PREFIX = "4_z" + "0123456789abcdef" * 3 + "_c004_v04020_"


@dataclass(frozen=True)
class Request:
    """The names of ``headers`` are in lower case."""

    method: str
    target: str
    headers: dict[str, str]
    body: bytes

    @property
    def bucket(self) -> str:
        return urlsplit(self.target).path.split("/")[1]

    @property
    def key(self) -> str:
        return urlsplit(self.target).path[1:].partition("/")[2]

    @property
    def parameters(self) -> set[str]:
        return set(parse_qs(urlsplit(self.target).query, keep_blank_values=True))

    @property
    def is_download(self) -> bool:
        return self.method == "GET" and bool(self.key) and self.parameters <= {"versionId"}


@dataclass(frozen=True)
class Response:
    status: int
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)


type Forward = Callable[[Request], Response]
type Rule = Callable[[Request, Forward], Response]


def error(status: int, code: str) -> Response:
    return Response(status, f"<Error><Code>{code}</Code><Message>imitated</Message></Error>".encode())


class Aws:
    """Encrypts every object, does not return those below ``archive/``, and has each transient failure once a bucket."""

    def __init__(self) -> None:
        self._failed = set[tuple[str, str]]()

    def __call__(self, request: Request, forward: Forward) -> Response:
        if request.is_download and request.key.startswith("archive/"):
            return error(403, "InvalidObjectState")
        if request.method == "GET" and "encryption" in request.parameters:
            rule = "<ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>"
            rule = f"<Rule>{rule}</ApplyServerSideEncryptionByDefault></Rule>"
            return Response(
                200, f"<ServerSideEncryptionConfiguration>{rule}</ServerSideEncryptionConfiguration>".encode()
            )
        failures = {
            "upload": (request.method == "PUT" and bool(request.key), error(409, "OperationAborted")),
            "copy": ("x-amz-copy-source" in request.headers, error(200, "InternalError")),
            "completion": (request.method == "POST" and "uploadId" in request.parameters, error(200, "InternalError")),
            "download": (request.is_download, error(400, "RequestTimeout")),
            "listing": (bool(request.parameters & {"list-type", "versions"}), error(503, "SlowDown")),
            "setting": (request.method == "GET" and "versioning" in request.parameters, error(200, "InternalError")),
        }
        for name, (applies, failure) in failures.items():
            if applies and (request.bucket, name) not in self._failed:
                self._failed.add((request.bucket, name))
                return failure
        response = _without_name(forward(request))
        if "etag" in response.headers:
            response.headers["x-amz-server-side-encryption"] = "AES256"
        return response


def ceph(request: Request, forward: Forward) -> Response:
    """Compares the If-Match of a write with the ETag without its quotes."""
    if request.method == "PUT" and request.headers.get("if-match", "").startswith('"'):
        return error(412, "PreconditionFailed")
    return _without_name(forward(request))


def backblaze(request: Request, forward: Forward) -> Response:
    """Has version IDs of 100 characters, and neither conditional writes nor tags."""
    if request.method != "GET" and request.headers.keys() & {"if-match", "if-none-match"}:
        return error(501, "NotImplemented")
    if "x-amz-tagging" in request.headers:
        return error(400, "InvalidArgument")
    prefix = _LONG_ID_PREFIX
    response = _without_name(forward(replace(request, target=request.target.replace(prefix, ""))))
    if "x-amz-version-id" in response.headers:
        response.headers["x-amz-version-id"] = prefix + response.headers["x-amz-version-id"]
    body = re.sub(f"(?<=VersionId>)(?={_UUID})|(?<=IdMarker>)(?={_UUID})".encode(), prefix.encode(), response.body)
    return replace(response, body=body)


def _without_name(response: Response) -> Response:
    """Clients must not recognize the MinIO server behind the proxy."""
    response.headers.pop("server", None)
    return replace(response, body=response.body.replace(b"<DisplayName>minio<", b"<DisplayName>owner<"))


def _forward(upstream: dict[str, str], request: Request) -> Response:
    """Sign the request again, because a rule may have changed it."""
    url = upstream["endpoint_url"]
    headers = {name: value for name, value in request.headers.items() if name not in _HOP_HEADERS + _SIGNATURE_HEADERS}
    signed = AWSRequest(request.method, url + request.target, headers, request.body)
    credentials = Credentials(upstream["aws_access_key_id"], upstream["aws_secret_access_key"])
    S3SigV4Auth(credentials, "s3", upstream["region_name"]).add_auth(signed)
    with closing(http.client.HTTPConnection(urlsplit(url).netloc, timeout=120)) as connection:
        connection.request(request.method, request.target, request.body, dict(signed.headers))
        response = connection.getresponse()
        return Response(response.status, response.read(), {name.lower(): text for name, text in response.getheaders()})


@contextmanager
def running_proxy(upstream: dict[str, str], rule: Rule) -> Iterator[dict[str, str]]:
    """``upstream`` and the result are arguments for ``boto3.client``."""

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def respond(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            headers = {name.lower(): value for name, value in self.headers.items()}
            response = rule(Request(self.command, self.path, headers, body), partial(_forward, upstream))
            is_head = self.command == "HEAD"
            self.send_response_only(response.status)
            for name, value in response.headers.items():
                if name not in _HOP_HEADERS:
                    self.send_header(name, value)
            length = response.headers.get("content-length", 0) if is_head else len(response.body)
            self.send_header("Content-Length", str(length))
            self.end_headers()
            self.wfile.write(b"" if is_head else response.body)

        do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = respond

    class Server(http.server.ThreadingHTTPServer):
        request_queue_size = 128

        def handle_error(self, request: Any, client_address: Any) -> None:
            if not isinstance(sys.exception(), ConnectionError):  # a client may abandon a download
                super().handle_error(request, client_address)

    with Server(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield upstream | {"endpoint_url": f"http://127.0.0.1:{server.server_port}"}
        finally:
            server.shutdown()
