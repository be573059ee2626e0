"""No content type or declared encoding makes an interface fail with an internal error."""

import encodings
import json
import pkgutil
from typing import Any
from urllib.parse import urlsplit

import pytest

from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.protocol.other_interfaces import send, webdav

__all__ = ["webdav"]  # a fixture

CHARSETS = ["undefined", "idna", "punycode", "rot13", "hex", "utf-32", "shift_jis", "nonsense", "a" * 100, ".", ""]
ODD_CONTENT_TYPES = [
    *(f"{kind}; charset={name}".encode() for kind in ("text/plain", "application/json") for name in CHARSETS[:5]),
    b"", b";", b"/", b"text", b'text/plain; charset="', b"text/plain; charset", b"text/plain; charset=a; charset=b",
    b"text/plain; charset*=x'y'%ff", "text/plain; charset=ütf-8".encode(), "tëxt/€".encode(), b"text/\xff",
    b"text/plain;\tcharset=utf-8", b"text/<&>", "text/\u0085\u2028\uffff".encode(), b"text/" + b"x" * 2000,
    b"multipart/form-data", b"multipart/form-data; boundary=\xff", b'multipart/form-data; boundary=""',
]  # fmt: skip


@pytest.mark.sample(5)
@pytest.mark.parametrize("content_type", ODD_CONTENT_TYPES, ids=lambda text: repr(text[:40]))
def test_malformed_content_types_cause_no_server_error(
    endpoint: Endpoint, s3: Any, webdav: str, bucket: str, content_type: bytes
) -> None:
    node, path = endpoint.fs.options.endpoints[0], f"/{bucket}/f"
    endpoint.fs.write(path, b"abc")
    link = urlsplit(endpoint.fs.shares.create(f"/{bucket}")).path

    def signed(operation: str) -> str:
        return s3.generate_presigned_url(operation, {"Bucket": bucket, "Key": "f"}).removeprefix(endpoint.url)

    def check(url: str, method: str, target: str, body: bytes = b"", **headers: str | bytes) -> None:
        if url != endpoint.url and not target.startswith("/s/"):
            headers["Authorization"] = f"Bearer {endpoint.fs.options.token}"
        assert send(url, method, target, body, **headers).status < 500, (method, target)

    for url, target in ((node, f"/v1/files{path}"), (webdav, path), (endpoint.url, signed("put_object"))):
        check(url, "PUT", target, b"abc \\x \xff", Content_Type=content_type)
        for read in (f"/v1/files{path}", f"/v1/dirs/{bucket}", f"/v1/history{path}", link, f"{link}/f?view"):
            check(node, "GET", read)
        check(node, "GET", f"/v1/files{path}", Range="bytes=0-1,3-4")
        check(node, "GET", f"{link}/f", Accept="text/html")
        check(webdav, "GET", path)
        check(webdav, "PROPFIND", path, Depth="0")
        check(endpoint.url, "GET", signed("get_object"))
        assert endpoint.fs.read(path).startswith(b"abc")
        endpoint.fs.stat(path)
    for url, method, target in (
        (node, "POST", "/v1/transactions"),
        (node, "PATCH", f"/v1/files{path}"),
        (node, "POST", link),
        (webdav, "PROPFIND", path),
        (endpoint.url, "POST", f"/{bucket}"),
    ):
        check(url, method, target, json.dumps({"if": [{"path": path}]}).encode(), Content_Type=content_type)


def test_share_link_page_renders_with_every_python_codec_as_charset(endpoint: Endpoint, bucket: str) -> None:
    node, link = endpoint.fs.options.endpoints[0], urlsplit(endpoint.fs.shares.create(f"/{bucket}")).path
    for name in [*CHARSETS, *(module.name for module in pkgutil.iter_modules(encodings.__path__))]:
        endpoint.fs.write(f"/{bucket}/f", b"+2AA- \\ud800 \\x \xff", content_type=f"text/plain; charset={name}")
        assert send(node, "GET", f"{link}/f", Accept="text/html").status == 200, name


@pytest.mark.parametrize("name", CHARSETS)
def test_xml_with_an_unusual_declared_encoding_gets_status_400(
    endpoint: Endpoint, s3: Any, webdav: str, bucket: str, name: str
) -> None:
    body = f'<?xml version="1.0" encoding="{name}"?><a/>'.encode()
    token = f"Bearer {endpoint.fs.options.token}"
    for method in ("PROPFIND", "PROPPATCH", "LOCK"):
        assert send(webdav, method, f"/{bucket}", body, Authorization=token, Depth="0").status == 400, method
    target = s3.generate_presigned_url("put_bucket_versioning", {"Bucket": bucket, "VersioningConfiguration": {}})
    assert send(endpoint.url, "PUT", target.removeprefix(endpoint.url), body).status == 400
